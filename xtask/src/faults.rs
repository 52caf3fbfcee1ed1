//! Runs real peers with random faults for a long time: `cargo xtask faults [--consensus raft|crdt] [--peers N]
//! [--minutes N] [--seed N]`. Tests of `ipfs-cluster-service` do the work. They also run for a short time with all
//! other tests.

use crate::ci::cargo;
use anyhow::{Context, Result, bail};

/// The command-line options.
#[derive(Debug, PartialEq, Eq)]
struct Options {
    consensus: String,
    peers: u64,
    minutes: u64,
    seed: u64,
}

impl Options {
    fn parse(mut args: impl Iterator<Item = String>) -> Result<Self> {
        let mut options = Self { consensus: "raft".into(), peers: 5, minutes: 60, seed: 1 };
        while let Some(flag) = args.next() {
            let value = args.next().with_context(|| format!("{flag} requires a value"))?;
            let number = || value.parse::<u64>().with_context(|| format!("{flag} {value}: not a number"));
            match flag.as_str() {
                "--consensus" if ["raft", "crdt"].contains(&value.as_str()) => options.consensus = value,
                "--peers" => options.peers = number()?,
                "--minutes" => options.minutes = number()?,
                "--seed" => options.seed = number()?,
                _ => bail!("{flag} {value}: expected --consensus raft|crdt, --peers, --minutes or --seed"),
            }
        }
        if !(3..=99).contains(&options.peers) {
            bail!("--peers {}: must be from 3 to 99 (a smaller cluster cannot lose a peer)", options.peers);
        }
        Ok(options)
    }
}

/// Runs the faults. Shows what happens, and a summary at the end.
pub(crate) fn faults(args: impl Iterator<Item = String>) -> Result<()> {
    let options = Options::parse(args)?;
    let (peers, minutes, seed) = (options.peers.to_string(), options.minutes.to_string(), options.seed.to_string());
    let variables = [
        ("CLUSTER_FAULTS_PEERS", peers.as_str()),
        ("CLUSTER_FAULTS_MINUTES", &minutes),
        ("CLUSTER_FAULTS_SEED", &seed),
    ];
    let test = format!("faults::proc_{}_peers_survive_random_faults", options.consensus);
    // With one package, its dependencies would get other features than in the checks, and be built again.
    let args = ["test", "--locked", "--workspace", "--test", "it", "--", "--exact", &test, "--nocapture"];
    cargo(&args, &variables)
}

#[test]
fn valid_options_are_parsed_and_invalid_ones_are_rejected() {
    let parse = |text: &str| Options::parse(text.split_whitespace().map(str::to_owned));
    let asked = Options { consensus: "crdt".into(), peers: 3, minutes: 7, seed: 9 };
    assert_eq!(parse("--consensus crdt --peers 3 --minutes 7 --seed 9").expect("read"), asked);
    assert!(parse("--consensus paxos").is_err() && parse("--peers 2").is_err() && parse("--minutes soon").is_err());
}
