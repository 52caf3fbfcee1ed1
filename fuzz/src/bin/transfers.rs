//! Fuzzes both sides of a transfer of DAGs.
#![no_main]

#[path = "../../../crates/dag/tests/it/fuzz/transfers.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
