//! Fuzzes the reader of lists of pins.
#![no_main]

use cluster_api::restapi::pin_list::fuzzing as reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
