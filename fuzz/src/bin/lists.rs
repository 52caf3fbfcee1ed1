//! Fuzzes the reader of lists of CIDs.
#![no_main]

use cluster_api::restapi::pin_list;

const SAMPLES: [&str; 3] = [
    "# x\nbafkqaaa\n",
    "sep=;\r\ncid;name;meta-k\r\nbafkqaaa;\"a\nb\";c\r\n",
    r#"{"cid":"bafkqaaa","metadata":{"k":[1]}}"#,
];

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&SAMPLES.map(Vec::from)), |bytes: &[u8]| {
    assert!(pin_list::read(bytes, true).into_iter().flatten().map(|line| line.number).is_sorted_by(|a, b| a < b));
});
