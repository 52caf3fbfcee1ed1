//! `init`: creates an identity, and stores the URL of the configuration.

use crate::failure::{Doing, Failure};
use crate::follower::Follower;
use cluster_component::config::{Document, Environment};
use cluster_node::identity::Identity;

pub(crate) fn run(follower: &Follower, url: Option<&str>, gateway: &str) -> Result<(), Failure> {
    let url = url.filter(|url| !url.is_empty()).ok_or_else(|| Failure::new("configuration URL not provided"))?;
    let folder = follower.folder();
    if follower.is_initialized() {
        return Err(Failure::new(format!(
            "Configuration for this cluster already exists.\nPlease delete {} if you wish to re-initialize.",
            folder.path().display()
        )));
    }
    let source = source(url, gateway);
    let identity = new_identity()?;
    let text = Document::pointing_to(&source).to_text();
    folder.create().doing("creating the folder")?;
    folder.write_private(&folder.identity_json(), &identity.to_text()).doing("saving the identity")?;
    println!("Identity written to {}.", folder.identity_json().display());
    folder.write_private(&folder.service_json(), &text).doing("saving the configuration")?;
    println!("Configuration written to {}.", folder.service_json().display());
    let name = follower.name();
    println!("Cluster \"{name}\" follower peer initialized.\n");
    Ok(())
}

/// Prints how to run a follower that was set up but not started.
pub(crate) fn print_next_step(follower: &Follower) {
    println!(
        "You can now use \"ipfs-cluster-follow {} run\" to start a follower peer for this cluster.",
        follower.name()
    );
    println!("(Remember to start your IPFS daemon before)");
}

/// The URL of the configuration. A name without a scheme is resolved by the gateway.
fn source(url: &str, gateway: &str) -> String {
    if url.starts_with("http://") || url.starts_with("https://") {
        return url.to_owned();
    }
    println!("{url} will be assumed to be an DNSLink-powered address: /ipns/{url}.");
    println!("It will be resolved using the local IPFS daemon's gateway ({gateway}).");
    println!("If this is not the case, specify the full url starting with http:// or https://.");
    println!("(You can override the gateway URL by setting IPFS_GATEWAY)\n");
    format!("{gateway}/ipns/{url}")
}

/// Creates an identity, or reads the one in the environment variables.
fn new_identity() -> Result<Identity, Failure> {
    let doing = "error applying environment variables to the identity";
    let environment = Environment::of_process().map_err(|e| e.message).doing(doing)?;
    Identity::given_or_new(&environment).doing(doing)
}
