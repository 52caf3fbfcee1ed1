//! Fuzzes both sides of calls between peers.
#![no_main]

#[path = "../../../crates/cluster-component/tests/it/fuzz/calls.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
