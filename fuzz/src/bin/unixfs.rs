//! Fuzzes the readers of dag-pb and UnixFS.
#![no_main]

#[path = "../../../crates/dag/tests/it/fuzz/blocks.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
