//! How a command reports its failure, and its exit code.

use crate::cli::Encoding;
use cluster_client::{ClientError, WaitError};
use std::fmt;
use std::io::IsTerminal;

/// A failed command.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The request to the peer failed. As in the reference, this is printed on standard output, in the chosen encoding.
    Request(ClientError),
    /// The same, where standard output is for content. This is printed on standard error.
    Download(ClientError),
    /// Something on this side failed. This is printed on standard error as `error <doing>: <reason>`.
    Local { doing: &'static str, reason: String },
    /// The timeout has expired.
    Timeout,
    /// The command succeeded, but its output reports a problem, which the exit code reflects.
    Shown(u8),
}

/// The exit code after a timeout. In the reference, it comes from Go's deadline errors.
const TIMEOUT: u8 = 62;

const LOG_IN: &str = "Log in with --basic-auth USER:PASSWORD or --token, or set CLUSTER_CREDENTIALS or CLUSTER_TOKEN. If the \
                      API has no TLS, also pass --force-http, or an http:// URL as --host or CLUSTER_HOST.";

impl Failure {
    pub(crate) fn local(doing: &'static str, reason: impl fmt::Display) -> Self {
        Self::Local { doing, reason: reason.to_string() }
    }

    /// Prints the failure, and returns the exit code.
    pub(crate) fn report(&self, encoding: Encoding) -> u8 {
        match self {
            Self::Request(ClientError::Local(reason) | ClientError::Unsupported(reason)) => {
                eprintln!("error : {}", one_line(reason));
                advise(advice_for(reason));
                1
            }
            Self::Request(error @ ClientError::Answer(_)) => {
                eprintln!("error : {}", one_line(error));
                1
            }
            Self::Request(error @ ClientError::Transport(text)) if let Some(address) = address_without_peer(text) => {
                eprintln!("No peer at {address}. Start one with `ipfs-cluster-service up`, or name one with `--host`.");
                if encoding == Encoding::Json {
                    print_api_error(error, encoding);
                }
                1
            }
            Self::Request(error) => {
                print_api_error(error, encoding);
                advise(if error.code() == 401 { Some(LOG_IN) } else { advice_for(&error.to_string()) });
                if matches!(error, ClientError::Api { .. }) { 2 } else { 1 }
            }
            Self::Download(error) => {
                let code = Self::local("downloading", error).report(encoding);
                if matches!(error, ClientError::Api { .. }) { 2 } else { code }
            }
            Self::Local { doing, reason } => {
                eprintln!("error {doing}: {}", one_line(reason));
                advise(advice_for(reason));
                1
            }
            Self::Timeout => {
                eprintln!("error waiting for pin status: context deadline exceeded");
                advise(Some("The peers continue. `ipfs-cluster-ctl explain CID` shows what they wait for."));
                TIMEOUT
            }
            Self::Shown(code) => *code,
        }
    }
}

/// A message can quote the names of other users.
fn one_line(message: &impl fmt::Display) -> String {
    cluster_cli::terminal::harmless(&message.to_string().trim_end_matches(['\r', '\n']).replace(['\n', '\t'], " "))
}

/// The address in an error of the client, if nothing listens there.
fn address_without_peer(text: &str) -> Option<&str> {
    // A request within the request is the download of a URL that is being added.
    let (_, dial) = text.rsplit_once(": dial ").filter(|(request, _)| !request.contains("\": Get \""))?;
    let (dialed, cause) = dial.split_once(": connect: ")?;
    matches!(cause, "connection refused" | "no such file or directory").then_some(dialed.split_once(' ')?.1)
}

/// Prints advice on a terminal. Scripts get only the reference's text.
fn advise(advice: Option<&str>) {
    if let Some(advice) = advice.filter(|_| std::io::stderr().is_terminal()) {
        eprintln!("{advice}");
    }
}

/// Classifies the errors that arrive only as texts: those of a peer, which can be a Go peer, and of `cluster-client`.
fn advice_for(reason: &str) -> Option<&'static str> {
    let known = [
        ("Recursive option", "Use -r to add a directory."),
        ("replication_factor_min", "Pass both --rmin and --rmax, or --replication for an exact number of copies."),
        ("HTTP request to an HTTPS server", "Pass --https, or use an https:// URL."),
        ("must begin with /", "--host and CLUSTER_HOST take a URL such as http://127.0.0.1:9094, or a multiaddr."),
        (
            "invalid peer certificate",
            "The certificate is not signed by a known authority, or is for another name. Name the authority's file in \
             SSL_CERT_FILE, or pass --no-check-certificate.",
        ),
        (
            "invalid cid",
            "A CID usually begins with Qm or baf. Check that it is complete, or find it with `pin ls --name NAME`.",
        ),
    ];
    known.into_iter().find(|(part, _)| reason.contains(part)).map(|(_, advice)| advice)
}

fn print_api_error(error: &ClientError, encoding: Encoding) {
    match encoding {
        Encoding::Auto | Encoding::Text => {
            // As in the reference, the line end of a plain-text response stays.
            let end = if error.to_string().ends_with('\n') { "\n" } else { "" };
            println!("An error occurred:\n  Code: {}\n  Message: {}{end}", error.code(), one_line(error));
        }
        Encoding::Json => {
            let value = serde_json::json!({ "code": error.code(), "message": error.to_string() });
            print!("{}", crate::format::json(&value));
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::Request(error)
    }
}

impl From<WaitError> for Failure {
    fn from(error: WaitError) -> Self {
        Self::local("waiting for pin status", error)
    }
}

/// Adds to an error what the program was doing.
pub(crate) trait Doing<T> {
    /// Returns the value, or a failure with this description of the operation.
    fn doing(self, doing: &'static str) -> Result<T, Failure>;
}

impl<T, E: fmt::Display> Doing<T> for Result<T, E> {
    fn doing(self, doing: &'static str) -> Result<T, Failure> {
        self.map_err(|reason| Failure::local(doing, reason))
    }
}
