//! Fuzzes the readers of the configuration and the identity.
#![no_main]

use cluster_node::config::fuzzing as reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
