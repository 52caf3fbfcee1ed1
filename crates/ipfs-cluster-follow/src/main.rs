//! `ipfs-cluster-follow`: runs peers that follow other people's clusters. Each peer pins its part of a pinset, and
//! cannot change the pinset.

mod args;
mod cmd;
mod failure;
mod follower;
mod help;
mod shell;

use args::Order;
use std::process::ExitCode;

fn main() -> ExitCode {
    cluster_cli::pipe::end_without_readers();
    cluster_node::limits::raise_open_files();
    let args = std::env::args_os().skip(1).map(|arg| arg.to_string_lossy().into_owned());
    let order = match args::read(args, std::env::var_os("IPFS_CLUSTER_PATH")) {
        Ok(order) => order,
        Err(misuse) => {
            // As in the reference: a usage error is printed on standard output, and the exit code is 0.
            println!("Incorrect Usage: {misuse}\n\n{}", help::program());
            return ExitCode::SUCCESS;
        }
    };
    let done = match order {
        Order::Help(text) => {
            println!("{text}");
            Ok(())
        }
        Order::Version => {
            println!("ipfs-cluster-follow version {}\nrelease {}", cluster_node::VERSION, cluster_node::RELEASE);
            Ok(())
        }
        Order::Completions(shell) => shell::completions(&shell),
        Order::Man(folder) => shell::manual(&folder),
        Order::Clusters(folder) => cmd::clusters::run(&folder),
        Order::Info(follower) => cmd::info::run(&follower),
        Order::Init { follower, url, gateway } => {
            cmd::init::run(&follower, url.as_deref(), &gateway).map(|()| cmd::init::print_next_step(&follower))
        }
        Order::Run { follower, init, gateway, embedded } => {
            cmd::run::run(&follower, init.as_deref(), &gateway, embedded.as_deref())
        }
        Order::List(follower) => cmd::list::run(&follower),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}
