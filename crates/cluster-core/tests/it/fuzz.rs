//! Fuzzes deltas and announcements with almost valid bytes. They are refused, or merged so that the replica stays
//! consistent.

mod deltas;
mod rows;

#[test]
fn fuzz_deltas() {
    cluster_testkit::mutate::fuzz("the reader of deltas", &deltas::samples(), deltas::check);
}

#[test]
fn fuzz_rows() {
    cluster_testkit::mutate::fuzz("the readers of rows", &rows::samples(), rows::check);
}
