//! Fuzzes the reader of journals with almost valid bytes.

mod journals;

#[test]
fn fuzz_journals() {
    cluster_testkit::mutate::fuzz("the reader of journals", &journals::samples(), journals::check);
}
