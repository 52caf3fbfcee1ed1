//! Fuzzes the readers of the datastore's lists of files.
#![no_main]

#[path = "../../../crates/cluster-datastore/tests/it/fuzz/listings.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
