//! Fuzzes the reader of the datastore's journal.
#![no_main]

#[path = "../../../crates/cluster-datastore/tests/it/fuzz/journals.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
