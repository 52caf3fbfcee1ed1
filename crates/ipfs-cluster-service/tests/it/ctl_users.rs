//! The commands for users, tenants, the trash and single options.

use crate::peer::{CtlRun, Peer, ctl, look_again, run_by, service, use_own_ports};
use cluster_testkit::OutputInTime as _;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Seek, Write};
use std::process::Command;
use std::time::Instant;

/// The CID of `hello\n`.
const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

/// A peer with the admin `ada` and the tenants `ann` and `bob`.
struct Team {
    peer: Peer,
    _folder: tempfile::TempDir,
}

impl Team {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let mut init = service();
        init.env("CLUSTER_STATESYNCINTERVAL", "1s");
        let init =
            init.arg("--config").arg(folder.path()).args(["init", "--embedded", "--randomports"]).output_in_time();
        assert!(init.expect("init runs").status.success());
        use_own_ports(folder.path());
        let team = Self { peer: Peer::start(folder.path()), _folder: folder };
        let first = team.peer.ctl(&["user", "add", "ada", "--role", "admin", "--password", "pw"]);
        assert!(first.stderr.contains("first user") && first.stderr.contains("CLUSTER_HOST=http://"), "{first:?}");
        team.ok("ada", "user add ann --quota-bytes 1.5GB --password pw");
        assert_eq!(team.run("ada", "user add bob --tenant --password-stdin", "pw\r\n").code, 0);
        team
    }

    /// The password is `pw`, unless `user` has another after a colon.
    fn tool(&self, user: &str) -> Command {
        let (mut tool, password) = (ctl(), if user.contains(':') { "" } else { ":pw" });
        tool.env("CLUSTER_HOST", &self.peer.api).env("CLUSTER_CREDENTIALS", format!("{user}{password}"));
        tool
    }

    fn run(&self, user: &str, line: &str, input: &str) -> CtlRun {
        with_input(self.tool(user).arg("--force-http").args(line.replace("CID", CID).split(' ')), input)
    }

    #[track_caller]
    fn ok(&self, user: &str, line: &str) -> String {
        let run = self.run(user, line, "");
        assert_eq!(run.code, 0, "{line}: {run:?}");
        run.stdout.replace(CID, "CID")
    }

    #[track_caller]
    fn fails(&self, user: &str, line: &str, code: i32, text: &str) {
        let run = self.run(user, line, "");
        assert!(run.code == code && format!("{run:?}").contains(text), "{line}: {run:?}");
    }

    fn pin(&self, user: &str) -> Value {
        self.ok(user, "--enc json pin ls CID").parse().expect("JSON")
    }
}

fn with_input(command: &mut Command, input: &str) -> CtlRun {
    let mut file = tempfile::tempfile().expect("a file");
    file.write_all(input.as_bytes()).and_then(|()| file.rewind()).expect("written");
    CtlRun::of(command.stdin(file))
}

/// A list of inline CIDs.
fn list(pins: u16) -> String {
    (0..pins).map(|number| format!("f01550002{number:04x}")).collect::<Vec<_>>().join("\n")
}

#[test]
fn proc_users_get_exactly_the_rights_and_passwords_that_were_typed() {
    let team = Team::new();
    let ann = "ann | role: pin | tenant: yes | pin quota: 7 | byte quota: 1500000000\n";
    assert_eq!(team.ok("ada", "user set ann --quota-pins 7"), ann);
    for zero in ["--quota-pins 0", "--quota-bytes 0GB"] {
        team.fails("ada", &format!("user set ann {zero}"), 1, "cannot be 0");
    }
    assert!(team.ok("ada", "user ls").contains(ann));
    assert_eq!(team.ok("ada", "user set ann --quota-bytes none"), ann.replace("1500000000", "none"));
    team.fails("ada", "user set ann --password-stdin", 1, "is empty");

    let token = team.ok("ada", "token create ci --user ann");
    let usage = format!("--token {} usage", token.trim());
    assert_eq!(team.ok("", &usage), team.ok("ada", "usage ann"));
    let password = team.ok("ann", "user passwd --new-password");
    team.ok(&format!("ann:{}", password.trim()), "version");
    team.fails("", &usage, 2, "401");
}

#[test]
fn proc_an_owner_limits_a_command_or_is_refused() {
    let team = Team::new();
    for user in ["ann", "bob"] {
        assert_eq!(team.run(user, "add --wait -", "hello\n").code, 0);
    }
    for line in ["status", "explain CID", "cat CID", "pin add --wait CID", "token ls"] {
        team.ok("ann", line);
    }
    for line in ["recover", "verify CID", "ipfs gc", "token create x", "user rm bob"] {
        team.fails("ada", &format!("--owner ann {line}"), 1, "remove --owner");
    }
    assert_eq!(team.ok("ada", "user rm ann"), "removed ann, and kept 1 pin\n");

    assert_eq!(team.run("ada", "--owner ann pin rm -f -", CID).code, 0);
    assert_eq!([team.ok("ada", "--owner ann pin ls --count"), team.ok("bob", "pin ls --count")], ["0\n", "1\n"]);
}

#[test]
fn proc_a_restore_keeps_options_and_reports_what_is_lost() {
    let team = Team::new();
    team.ok("ann", "pin add --no-status --name a\nb --metadata k=v CID");
    let before = team.pin("ann");
    assert_eq!(team.ok("ada", "pin rm --dry-run CID"), "would remove CID\n");
    team.ok("ada", "pin rm CID");
    assert!(team.ok("ann", "pin trash --since 1h").ends_with(" | user: ada | token: - | owner: ann | a\u{fffd}b\n"));
    team.fails("bob", "pin restore CID", 1, "not in the trash");
    team.fails("ada", "pin restore --user bob", 1, "no pin in the trash");
    team.fails("ada", "pin restore --all --dry-run", 1, "CONTENT IS GONE");

    assert_eq!(team.run("bob", "add --wait -", "hello\n").code, 0);
    let restored = team.ok("ada", "pin restore --user ada --since 1h");
    assert_eq!(restored, "restored CID | stored at 1 peer | owner: ann | a\u{fffd}b\n");
    for field in ["name", "metadata", "timestamp"] {
        assert_eq!(team.pin("ann")[field], before[field]);
    }

    team.ok("bob", "pin set --expire-in 3s CID");
    let begun = Instant::now();
    while !team.ok("bob", "pin trash").starts_with("CID | expired: ") {
        look_again(begun, format_args!("the pin does not expire"));
    }
    assert!(team.ok("bob", "pin restore CID").contains("past expiry dropped"));
}

#[test]
fn proc_pin_set_changes_only_the_named_options_of_the_chosen_pins() {
    let team = Team::new();
    team.ok("ada", "pin add --no-status --name site --metadata a=1 --metadata b=2 --expire-in 9h CID");
    let mut expected = team.pin("ada");
    team.ok("ada", "pin set --metadata c=&3 --unset-metadata a --expire-in never CID");
    expected["metadata"] = json!({"b": "2", "c": "&3"});
    expected["expire_at"] = json!("0001-01-01T00:00:00Z");

    assert_eq!(team.run("ada", "pin add --name log -f -", &list(40)).code, 0);
    team.fails("ada", "pin set --name x", 1, "or --all");
    team.fails("ada", "pin set --name x --where-name=", 1, "is empty");
    assert_eq!(team.ok("ada", "pin set --name x --all --dry-run").lines().count(), 41);
    assert_eq!(team.ok("ada", "pin set --name logs --where-name log --where-match prefix").lines().count(), 40);
    assert_eq!(team.ok("ada", "pin ls --name logs --count"), "40\n");
    assert_eq!(team.pin("ada"), expected);
}

#[test]
fn proc_a_dry_run_for_one_pin_fails_where_the_change_would_and_changes_nothing() {
    let team = Team::new();
    team.ok("ada", "user add rex --role read --password pw");
    team.ok("ann", "pin add --no-status CID");
    let before = team.pin("ada");

    for change in ["pin rm --dry-run CID", "pin set --name x --dry-run CID"] {
        team.ok("ann", change);
        for refused in ["bob", "rex"] {
            assert_ne!(team.run(refused, change, "").code, 0, "{refused}: {change}");
        }
    }
    team.fails("ada", "pin set --rmin 3 --rmax 2 --dry-run CID", 1, "larger than max");
    team.fails("ada", "pin set --replication 2 --dry-run CID", 1, "not enough peers");

    assert_eq!(team.pin("ada"), before);
}

#[test]
#[cfg(target_os = "linux")] // `script` of util-linux provides the terminal.
fn proc_a_large_removal_asks_at_the_terminal() {
    let team = Team::new();
    for (pins, flag, answer, left) in [(10, "", "n", 1), (11, "", "n", 11), (11, "", "y", 0), (11, "--yes", "n", 0)] {
        assert_eq!(team.run("ann", "pin add -f -", &list(11)).code, 0);
        let mut script = Command::new("sh");
        script.args(["-c", r#"CTL=$0 exec script -qc 'echo "$LIST" | "$CTL" -f pin rm $FLAG -f -' /dev/null"#]);
        let mut script = run_by(script, team.tool("ann").env("LIST", list(pins)).env("FLAG", flag));
        let shown = with_input(&mut script, &format!("{answer}\n")).stdout;

        assert_eq!(shown.contains("11 pins? [y/N]"), pins == 11 && flag.is_empty(), "{shown}");
        assert_eq!(team.ok("ann", "pin ls --count"), format!("{left}\n"), "{shown}");
        if left < 11 {
            let undo = shown.split_once("To undo this: ipfs-cluster-ctl ").expect("a hint").1;
            team.ok("ann", &undo.trim().replace('"', ""));
        }
        assert_eq!(team.ok("ann", "pin ls --count"), "11\n");
    }
}

#[test]
fn proc_an_older_peer_gets_no_request_that_it_would_misread() {
    for (line, probe, status) in [
        ("pin rm --dry-run -f -", "DELETE /pins?dry-run=true", 200),
        ("--owner ann pin rm -f -", "GET /trash?limit=0", 404),
        ("token create --user ann x", "GET /trash?limit=0", 404),
    ] {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            write_answer(&mut stream, status)
        });
        let run = with_input(ctl().env("CLUSTER_HOST", url).args(line.split(' ')), CID);

        assert!(run.code == 1 && run.stderr.contains("upgrade the peer"), "{run:?}");
        let received = server.join().expect("a request");
        assert!(received.starts_with(probe) && !received.contains(CID), "{received}");
    }
}

/// Answers one request, and returns all that the client has sent.
fn write_answer(stream: &mut std::net::TcpStream, status: u16) -> String {
    let mut lines = BufReader::new(stream.try_clone().expect("a socket")).lines().map_while(Result::ok);
    let head: String = lines.by_ref().take_while(|line| !line.is_empty()).collect();
    write!(stream, "HTTP/1.1 {status} Old\r\nConnection: close\r\nContent-Length: 0\r\n\r\n").expect("sent");
    head + &lines.collect::<String>()
}

#[test]
fn proc_a_change_of_all_pins_of_an_unknown_owner_fails() {
    let (_places, peers) = crate::transfers::cluster(&[&crate::peer::service], |_| {});

    let set = peers[0].ctl(&["--owner", "anne", "pin", "set", "--all", "--expire-in", "never"]);

    assert!(set.code == 1 && set.stderr.contains("is no tenant"), "{set:?}");
}
