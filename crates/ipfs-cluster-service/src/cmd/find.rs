//! `find`: completes the addresses of members with their peer IDs, for scripts that know only the names of machines.

use super::secret::{self, OF_VARIABLES};
use crate::cli::Find;
use crate::failure::{Doing, Failure};
use cluster_component::config::Environment;
use cluster_node::config::Configuration;
use cluster_node::folder::Folder;
use cluster_node::probe;
use cluster_types::Multiaddr;
use futures::StreamExt;

const FINDING: &str = "finding members";

/// How many addresses are tried at the same time. Each needs a connection.
const AT_ONCE: usize = 64;

pub(crate) fn run(folder: &Folder, args: &Find) -> Result<(), Failure> {
    let environment = secret::with_flags(Environment::of_process().doing(OF_VARIABLES)?, &args.secret)?;
    secret::refuse_empty(&environment, &args.secret)?;
    let secret = match secret::given(&environment) {
        Some(secret) => secret?,
        None => Configuration::load(folder, &environment).doing("reading the secret")?.cluster.secret,
    };
    let parse =
        |text: &String| cluster_types::address::parse(text).map_err(|e| Failure::of(format!("parsing {text}"), e));
    let addresses = args.addresses.iter().map(parse).collect::<Result<Vec<Multiaddr>, _>>()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().doing(FINDING)?;
    let asked = futures::stream::iter(&addresses).map(|address| probe::member_at(address, &secret));
    let answers: Vec<_> = runtime.block_on(asked.buffered(AT_ONCE).collect());
    for (address, answer) in addresses.iter().zip(&answers) {
        match answer {
            Ok(member) => println!("{member}"),
            Err(error) => eprintln!("no member at {address}: {error}"),
        }
    }
    if answers.iter().any(Result::is_ok) { Ok(()) } else { Err(Failure::new(FINDING, "no member has answered")) }
}
