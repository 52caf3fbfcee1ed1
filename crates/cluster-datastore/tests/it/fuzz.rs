//! Fuzzes the readers of journals and of lists of files with almost valid bytes.

mod journals;
mod listings;

#[test]
fn fuzz_journals() {
    cluster_testkit::mutate::fuzz("the reader of journals", &journals::samples(), journals::check);
}

#[test]
fn fuzz_listings() {
    cluster_testkit::mutate::fuzz("the reader of lists of files", &listings::samples(), listings::check);
}
