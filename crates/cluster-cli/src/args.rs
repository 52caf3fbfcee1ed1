//! Accepts arguments in the form that users of the reference know: any name can have one dash or two, and flags can
//! have the value `=true` or `=false`.

use clap::Command;
use std::collections::BTreeSet;
use std::ffi::OsString;

/// Converts arguments to the form that the definition expects: `-wl` becomes `--wl`, and `--w` becomes `-w`. If `wait`
/// is a flag without a value, `--wait=true` becomes `--wait`, and `--wait=false` is removed. Values of options stay
/// unchanged, and so does everything after a `--`, and any argument with no name after its dashes.
pub fn as_defined(definition: &Command, args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let (flags, options) = names(definition);
    let (mut ended, mut is_value) = (false, false);
    let read = |arg: OsString| {
        if std::mem::take(&mut is_value) {
            return Some(arg);
        }
        ended |= arg == "--";
        let Some(text) = arg.to_str().filter(|_| !ended) else { return Some(arg) };
        let text = with_its_dashes(text);
        is_value = text.strip_prefix('-').is_some_and(|name| options.contains(name.trim_start_matches('-')));
        match text.split_once('=').filter(|_| text.starts_with('-')) {
            Some((flag, value)) if flags.contains(flag.trim_start_matches('-')) => match truth(value) {
                Some(true) => Some(flag.into()),
                Some(false) => None,
                None => Some(text.into()),
            },
            _ => Some(text.into()),
        }
    };
    args.into_iter().filter_map(read).collect()
}

/// As Go's `strconv.ParseBool`.
fn truth(word: &str) -> Option<bool> {
    match word {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// The names of flags (without a value) and of options (with one). A name that is a flag of one command and an option
/// of another is in neither set.
fn names(definition: &Command) -> (BTreeSet<String>, BTreeSet<String>) {
    let (mut flags, mut options) = (BTreeSet::new(), BTreeSet::new());
    let mut commands = vec![definition];
    while let Some(command) = commands.pop() {
        for arg in command.get_arguments() {
            let into = if arg.get_action().takes_values() { &mut options } else { &mut flags };
            into.extend(arg.get_long_and_visible_aliases().unwrap_or_default().into_iter().map(str::to_owned));
            into.extend(arg.get_short().map(String::from));
        }
        commands.extend(command.get_subcommands());
    }
    (&flags - &options, &options - &flags)
}

/// Writes two dashes before a name, or one if the name is a single letter. Anything else stays unchanged.
fn with_its_dashes(text: &str) -> String {
    let Some(rest) = text.strip_prefix("--").or_else(|| text.strip_prefix('-')) else { return text.to_owned() };
    let name = rest.split('=').next().unwrap_or("");
    match name.len() {
        _ if !name.starts_with(|c: char| c.is_ascii_alphabetic()) => text.to_owned(),
        1 => format!("-{rest}"),
        _ => format!("--{rest}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Arg, ArgAction};

    #[test]
    fn the_flag_syntax_of_the_reference_is_accepted() {
        let flag = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
        let below = Command::new("add").args([flag("wl"), flag("wait").short('w'), flag("both")]);
        let named = Arg::new("name").long("name").short('n');
        let definition =
            Command::new("ctl").args([Arg::new("encoding").long("encoding"), Arg::new("both").long("both"), named]);
        let definition = definition.subcommand(below);
        let given = [
            "ctl",
            "-encoding=json",
            "-r",
            "--wait",
            "--wait=false",
            "-wl=T",
            "-w=false",
            "--w=true",
            "--wait=x",
            "--both=true",
            "-",
            "-5s",
            "--n",
            "-draft",
            "--",
            "-wl",
            "--wait=true",
        ];

        let read = as_defined(&definition, given.map(OsString::from));

        let expected = [
            "ctl",
            "--encoding=json",
            "-r",
            "--wait",
            "--wl",
            "-w",
            "--wait=x",
            "--both=true",
            "-",
            "-5s",
            "-n",
            "-draft",
            "--",
            "-wl",
            "--wait=true",
        ];
        assert_eq!(read, expected);
    }
}
