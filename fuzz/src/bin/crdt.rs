//! Fuzzes a replica of the pinset.
#![no_main]

#[path = "../../../crates/cluster-core/tests/it/fuzz/deltas.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
