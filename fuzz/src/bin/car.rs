//! Fuzzes the reader of CAR files.
#![no_main]

#[path = "../../../crates/dag/tests/it/fuzz/cars.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
