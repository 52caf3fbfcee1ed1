//! Fuzzes the readers of raft's messages, log and snapshots.
#![no_main]

use cluster_raft::fuzzing as reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
