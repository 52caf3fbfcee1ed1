//! Asks the user questions.

use std::io::{self, BufRead, IsTerminal, Write};

/// How often a question is asked at most.
const TRIES: usize = 3;

/// Asks a yes/no question. Only `y` and `Y` mean yes. The end of the input means no.
pub(crate) fn confirm(question: &str) -> bool {
    let mut input = io::stdin().lock();
    for _ in 0..TRIES {
        match ask(question, &mut input).as_deref().map(str::trim) {
            Some("y" | "Y") => return true,
            None | Some("" | "n" | "N") => return false,
            Some(_) => println!("Please press either 'y' or 'n'"),
        }
    }
    false
}

/// Asks for a line. `None` at the end of the input.
pub(crate) fn line(question: &str) -> Option<String> {
    ask(question, &mut io::stdin().lock()).map(|text| text.trim().to_owned())
}

/// Asks for a secret without showing it. If no person is there to answer, reads a line of standard input without a
/// question.
pub(crate) fn hidden(question: &str) -> Option<String> {
    let text = if io::stdin().is_terminal() && io::stderr().is_terminal() {
        eprint!("{question}");
        cluster_cli::terminal::read_hidden_line()
    } else {
        cluster_component::text::utf8_reader(io::stdin())
            .and_then(|input| io::BufReader::new(input).lines().next().unwrap_or(Ok(String::new())))
    };
    text.ok().map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
}

fn ask(question: &str, input: &mut impl BufRead) -> Option<String> {
    print!("{question}");
    let _best_effort = io::stdout().flush(); // The answer is read anyway.
    let mut text = String::new();
    match input.read_line(&mut text) {
        Ok(0) | Err(_) => None,
        Ok(_) => Some(text),
    }
}
