//! Fuzzes the reader of bitswap messages.
#![no_main]

#[path = "../../../crates/bitswap/tests/it/fuzz/messages.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
