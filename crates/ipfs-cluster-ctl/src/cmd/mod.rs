//! The commands, one file for each group.

mod add;
mod backup;
mod bulk;
mod config;
mod content;
mod deny;
mod dry_run;
mod gc;
mod health;
mod jobs;
mod options;
mod password;
mod peers;
mod pin;
mod pin_import;
mod pin_names;
mod pin_set;
mod search;
mod status;
mod token;
mod trash;
mod unpack;
mod unpin;
mod user;
mod verify;
mod wait;
mod watch;

use crate::cli::{self, Cli, Command, Encoding, Ipfs, State};
use crate::failure::{Doing, Failure};
use crate::format::Show;
use clap::{CommandFactory, Parser};
use cluster_cli::terminal;
use cluster_client::{Client, ClientBuilder, ClientError, Host};
use futures::Stream;
use futures::StreamExt;
use std::collections::HashSet;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

/// The name of this program in the list of commands.
const PROGRAM: &str = "ipfs-cluster-ctl";

/// The context passed to every command.
pub(super) struct Context {
    pub(super) client: Client,
    pub(super) encoding: Encoding,
    /// The first host, in a form that needs no other flags for a login.
    pub(super) address: String,
}

/// Runs the command and returns its exit code.
pub(crate) async fn run(cli: Cli) -> ExitCode {
    let encoding = cli.encoding;
    let done = match cli.command {
        Command::Completions { shell } => {
            cluster_cli::pages::completions(shell, Cli::command());
            Ok(())
        }
        Command::Commands => {
            list_commands(&Cli::command(), "");
            Ok(())
        }
        Command::H { command } => {
            let help = Cli::try_parse_from([PROGRAM.to_owned(), "help".to_owned()].into_iter().chain(command));
            return help.map_or_else(|shown| cli::refuse(&shown), |_| ExitCode::SUCCESS);
        }
        Command::Man { ref folder } => cluster_cli::pages::manual(folder, Cli::command()).doing("writing manual pages"),
        _ => match client(&cli) {
            Ok(client) => command(&Context { client, encoding, address: address(&cli) }, cli.command).await,
            Err(failure) => Err(failure),
        },
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => ExitCode::from(failure.report(encoding)),
    }
}

/// Lists the commands as the reference does: one per line, each below the command that contains it.
fn list_commands(command: &clap::Command, above: &str) {
    for command in command.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{above} {}", command.get_name());
        println!("{PROGRAM}{path}");
        list_commands(command, &path);
    }
}

async fn command(context: &Context, mut command: Command) -> Result<(), Failure> {
    let Context { client, encoding, .. } = context;
    let named = pin_names::resolve(client, &mut command).await?;
    match command {
        Command::Id => client.id().await?.show(*encoding),
        Command::Version => client.version().await?.show(*encoding),
        Command::Peers(args) => peers::run(context, args).await?,
        Command::Add(args) => add::run(context, args).await?,
        Command::Get(args) => content::get(context, args).await?,
        Command::Cat(args) => content::cat(context, args).await?,
        Command::Ls(args) => content::ls(context, args).await?,
        Command::Pin(args) => pin::run(context, args, &named).await?,
        Command::Status(args) => status::status(context, args).await?,
        Command::Recover(args) => status::recover(context, args).await?,
        Command::Verify { cid, all: _, detach } => verify::run(context, cid, detach).await?,
        Command::Watch(args) => watch::run(context, args).await?,
        Command::Token(args) => token::run(context, args).await?,
        Command::User(args) => user::run(context, args).await?,
        Command::Backup { command, detach: false } => backup::run(context, command).await?,
        Command::Backup { command, detach: true } => backup::detach(context, command).await?,
        Command::Jobs(args) => jobs::run(context, args).await?,
        Command::Deny(args) => deny::run(context, args).await?,
        Command::Config(args) => config::run(context, args).await?,
        Command::Du => client.space_report().await?.show(*encoding),
        Command::Usage { name } => user::usage(context, name).await?,
        Command::Health { command: None } => health::cluster(context).await?,
        Command::Health { command: Some(command) } => health::run(context, command).await?,
        Command::Explain { cid } => {
            client.explain_with_checks(&cid.parse().doing("parsing CID")?).await?.show(*encoding)
        }
        Command::State { command: None } => health::state(client).await?.show(*encoding),
        Command::State { command: Some(State::Digest) } => client.state_digest().await?.show(*encoding),
        Command::Completions { .. } | Command::Commands | Command::H { .. } | Command::Man { .. } => {} // Done by `run`: they need no peer.
        Command::Ipfs(Ipfs::Gc { local }) => gc::run(context, local).await?,
    }
    Ok(())
}

/// Shows each item as it arrives. An error ends the list.
pub(super) async fn show_all<T: Show>(
    mut items: impl Stream<Item = Result<T, ClientError>> + Unpin,
    encoding: Encoding,
) -> Result<(), Failure> {
    let columns = terminal::columns();
    while let Some(item) = items.next().await {
        item?.show_row(encoding, columns);
    }
    Ok(())
}

/// Reads a secret in hexadecimal.
fn secret(text: &str) -> Result<[u8; 32], Failure> {
    let bytes = hex::decode(text).doing("parsing secret")?;
    bytes
        .try_into()
        .map_err(|_| "length of ProtectorKey should be 32: give 64 hexadecimal digits")
        .doing("creating API client")
}

/// Creates the client from the global flags.
fn client(cli: &Cli) -> Result<Client, Failure> {
    let [credentials, token] =
        [&cli.basic_auth, &cli.token].map(|text| text.as_deref().filter(|text| !text.is_empty()));
    let credentials = credentials.filter(|_| token.is_none() || cli.prefers_password);
    let mut builder = Client::builder().on_warning(warning_printer());
    if let Some(text) = cli.secret.as_deref().filter(|text| !text.is_empty()) {
        builder = builder.secret(secret(text)?);
    }
    for text in cli.host.split(',') {
        builder = with_host(builder, text, cli.https, uses_tls(cli))?;
    }
    if let Some(text) = credentials {
        let (user, password) = text.split_once(':').unwrap_or((text, ""));
        builder = builder.basic_auth(user, password);
    } else if let Some(token) = token {
        builder = builder.token(token.trim());
    }
    if cli.timeout > 0 {
        builder = builder.timeout(Duration::from_secs(cli.timeout));
    }
    if cli.no_check_certificate {
        builder = builder.accept_any_certificate();
    }
    cli.owner.as_deref().map(cluster_types::user::check_name).transpose().doing("reading --owner")?;
    Ok(builder.build().doing("creating API client")?.for_owner(cli.owner.as_deref()))
}

/// A login is sent only over HTTPS, unless the user allows plain HTTP.
fn uses_tls(cli: &Cli) -> bool {
    let has_login = cli.basic_auth.iter().chain(&cli.token).any(|text| !text.is_empty());
    cli.https || (has_login && !cli.force_http)
}

fn address(cli: &Cli) -> String {
    let first = cli.host.split(',').next().unwrap_or_default();
    match Host::parse(first, uses_tls(cli)) {
        Ok(host @ Host::Tcp { .. }) => host.base_url(),
        _ => first.trim().to_owned(),
    }
}

/// Adds a multiaddr, for which `tls` decides, or a URL, for which its scheme does.
fn with_host(builder: ClientBuilder, text: &str, https_flag: bool, tls: bool) -> Result<ClientBuilder, Failure> {
    let doing = "reading --host or CLUSTER_HOST";
    match text.trim().split_once("://") {
        Some((scheme, _)) if https_flag && scheme.eq_ignore_ascii_case("http") => {
            Err(Failure::local(doing, "an http:// URL contradicts --https: use https://, or remove the flag"))
        }
        Some(_) => builder.url(text).doing(doing),
        None => Ok(builder.host(Host::parse(text, tls).doing("parsing host multiaddress")?)),
    }
}

/// Prints each warning of the API once, also if a command polls.
fn warning_printer() -> impl Fn(&str) + Send + Sync {
    let printed = Mutex::new(HashSet::new());
    move |text: &str| {
        if printed.lock().is_ok_and(|mut printed| printed.insert(text.to_owned())) {
            eprintln!("warning: {}", terminal::harmless(text));
        }
    }
}
