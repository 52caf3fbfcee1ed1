//! Tests replicas together: at random against an oracle that forgets nothing, against another implementation of the
//! set, and in chosen cases.

mod bridge;
mod conflicts;
mod earlier;
mod guards;
mod oracle;
mod orswot;
pub(crate) mod peer;
mod plain;
mod set;
mod world;

#[test]
fn replicas_have_exactly_the_additions_that_nobody_removed() {
    let first = std::env::var("CLUSTER_SIM_FIRST").ok().and_then(|text| text.parse().ok()).unwrap_or(0);
    for seed in first..first + crate::seeds(100) {
        let result = std::panic::catch_unwind(|| world::run(seed));
        assert!(result.is_ok(), "replay with CLUSTER_SIM_FIRST={seed} CLUSTER_SIM_SEEDS=1 CLUSTER_SIM_LOG=1");
    }
}
