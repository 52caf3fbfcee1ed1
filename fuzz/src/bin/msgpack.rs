//! Fuzzes the readers of our types in msgpack.
#![no_main]

#[path = "../../../crates/cluster-types/tests/it/fuzz/msgpack.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
