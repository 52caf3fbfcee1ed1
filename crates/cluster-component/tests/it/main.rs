//! Tests the interfaces as other crates use them.

mod fuzz;
mod workers;
