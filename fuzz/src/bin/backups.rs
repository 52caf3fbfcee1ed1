//! Fuzzes the readers of backups.
#![no_main]

use cluster_backup::fuzzing as reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
