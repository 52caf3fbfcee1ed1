//! Fuzzes readers with almost valid bytes. They are refused, or read as a value that can be written again.

mod entries;
mod msgpack;

#[test]
fn fuzz_msgpack() {
    cluster_testkit::mutate::fuzz("the reader of msgpack", &msgpack::samples(), msgpack::check);
}

#[test]
fn fuzz_entries() {
    cluster_testkit::mutate::fuzz("the readers of requests and records", &entries::samples(), entries::check);
}
