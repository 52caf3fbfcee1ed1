//! Gives the readers of untrusted data input that is almost valid. They must refuse it, or return something consistent.

mod blocks;
mod cars;
mod transfers;

use cluster_testkit::mutate::fuzz;

#[test]
fn fuzz_car_files() {
    fuzz("the reader of CAR files", &cars::samples(), cars::check);
}

#[test]
fn fuzz_blocks_of_dag_pb_and_unixfs() {
    fuzz("the reader of blocks", &blocks::samples(), blocks::check);
}

#[test]
fn fuzz_transfers() {
    fuzz("both sides of a transfer", &transfers::samples(), transfers::check);
}
