//! Reads a new password from a flag, from standard input, or at the terminal.

use crate::cli::Password;
use crate::failure::{Doing, Failure};
use cluster_cli::terminal::{Prompt, read_hidden_line};
use std::io::{self, IsTerminal, Read};

const DOING: &str = "reading the password";

/// More than peers accept, so a password that was cut is refused.
const INPUT_BYTES_MAX: u64 = 4 << 10;

/// `None` without a flag. An empty password lets the peer choose one.
pub(super) fn read(args: Password) -> Result<Option<String>, Failure> {
    let password = match args.given {
        Some(Some(password)) => not_empty(&password)?,
        Some(None) => ask()?,
        None if args.is_piped && io::stdin().is_terminal() => ask()?,
        None if args.is_piped => {
            let text = io::read_to_string(io::stdin().take(INPUT_BYTES_MAX)).doing(DOING)?;
            not_empty(text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']))?
        }
        None => return Ok(args.is_random.then(String::new)),
    };
    Ok(Some(password))
}

pub(super) fn ask() -> Result<String, Failure> {
    Prompt::open().ok_or("there is no terminal: use --password-stdin or --new-password").doing(DOING)?;
    eprint!("New password: ");
    let password = not_empty(&read_hidden_line().doing(DOING)?)?;
    eprint!("Repeat it: ");
    if read_hidden_line().doing(DOING)? != password {
        return Err(Failure::local(DOING, "the two passwords differ: run the command again"));
    }
    Ok(password)
}

fn not_empty(password: &str) -> Result<String, Failure> {
    match password {
        "" => Err(Failure::local(DOING, "it is empty: give one, or let the peer choose it with --new-password")),
        _ => Ok(password.to_owned()),
    }
}
