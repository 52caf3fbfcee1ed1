//! Tests the state machines with recorded histories and in simulations.

mod derived;
mod forms;
mod fuzz;
mod owners;
mod replication;
mod trace;
mod tracker;

/// The number of seeds for a simulation: `CLUSTER_SIM_SEEDS`, or this default.
fn seeds(default: u64) -> u64 {
    std::env::var("CLUSTER_SIM_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}
