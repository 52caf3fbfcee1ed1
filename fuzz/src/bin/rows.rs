//! Fuzzes the readers of stored pins, statuses and keys.
#![no_main]

#[path = "../../../crates/cluster-core/tests/it/fuzz/rows.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
