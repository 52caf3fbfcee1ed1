//! Fuzzes the readers of notes about members, and of promised changes.
#![no_main]

use cluster_crdt::fuzzing as reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
