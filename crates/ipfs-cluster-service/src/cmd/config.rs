//! `config`: checks, shows and changes the configuration.

use crate::cli::Config;
use crate::failure::{Doing, Failure};
use cluster_component::config::Environment;
use cluster_node::folder::Folder;
use cluster_node::inspect::{self, Grade};

pub(crate) fn run(folder: &Folder, command: &Config) -> Result<(), Failure> {
    let doing = "reading the configuration";
    let environment = Environment::of_process().doing(doing)?;
    match command {
        Config::Check => check(folder, &environment).map_err(|e| Failure::new(doing, e)),
        Config::Reference => {
            print!("{}", inspect::page());
            Ok(())
        }
        Config::Openapi => {
            print!("{}", cluster_node::openapi());
            Ok(())
        }
        Config::Secret => {
            let secret = super::daemon::load(folder)?.cluster.secret;
            secret.bytes().ok_or("this cluster has no secret: join it with --no-secret").doing(doing)?;
            println!("{}", secret.to_text());
            Ok(())
        }
        Config::Set { pairs } => {
            let pairs = cluster_cli::pairs::read(pairs).doing("reading the keys")?;
            let keys =
                cluster_node::edit::set(folder, &environment, &pairs).doing("changing the configuration")?.join(", ");
            println!("changed {keys}: restart the peer to apply it (settings of the cluster win over this file)");
            Ok(())
        }
        Config::Show { secrets } => {
            let rows = inspect::values(folder, &environment, *secrets).map_err(|e| Failure::new(doing, e))?;
            for row in rows {
                println!("{} = {}  # {}", row.key, row.value, row.from);
            }
            Ok(())
        }
    }
}

fn check(folder: &Folder, environment: &Environment) -> Result<(), String> {
    let findings = inspect::findings(folder, environment)?;
    for finding in &findings {
        println!("{finding}");
    }
    for warning in cluster_node::config::unknown_variables(folder, environment) {
        println!("notice: {warning}");
    }
    match findings.iter().filter(|finding| finding.grade == Grade::Mistake).count() {
        0 => {
            println!("{} is valid", folder.service_json().display());
            Ok(())
        }
        1 => Err("found 1 error, see above".into()),
        count => Err(format!("found {count} errors, see above")),
    }
}
