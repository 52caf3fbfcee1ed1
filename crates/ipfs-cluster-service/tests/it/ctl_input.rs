//! What people give to the command-line tool: URLs, empty variables, other forms of a CID, and odd names.

use crate::peer::{CtlRun, Peer, ctl};
use crate::place::Place;
use cluster_types::Cid;
use std::io::{BufRead, BufReader, Write};

const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

/// The peer and its only pin have this name.
fn peer_with_a_pin(name: &str) -> (Place, Peer) {
    let place = Place::new(&[], "127.0.0.1");
    place.configure(&[], |file| file["cluster"]["peername"] = name.into());
    let (peer, file) = (place.start(), place.path().join("file"));
    std::fs::write(&file, "hello\n").expect("written");
    assert_eq!(peer.ctl(&["add", "--wait", "--name", name, file.to_str().expect("a path")]).code, 0);
    (place, peer)
}

#[test]
fn proc_names_cannot_forge_lines() {
    let (_place, peer) = peer_with_a_pin("a\nforged\u{1b}[2J\u{9b}\u{202e}");
    let commands = [
        "id",
        "peers ls",
        "pin ls",
        "status",
        "explain CID",
        "health",
        "health graph",
        "health graph --svg",
        "ipfs gc",
    ];
    for (command, encoding) in commands.iter().flat_map(|command| [(command, "text"), (command, "json")]) {
        let line = format!("--enc {encoding} {}", command.replace("CID", CID));
        let out = peer.ctl(&line.split(' ').collect::<Vec<_>>()).stdout;
        let is_escaped = !out.contains("\nforged") && !out.contains(['\u{1b}', '\u{9b}', '\u{202e}']);
        assert!(out.contains("forged") && is_escaped, "{line}: {out:?}");
    }
}

#[test]
fn proc_the_pinned_form_of_a_cid_is_named() {
    let (_place, peer) = peer_with_a_pin("site");
    let long = CID.parse::<Cid>().expect("a CID").0.into_v1().expect("version 1").to_string();
    for (pinned, given) in [(CID, long.as_str()), (&long, CID)] {
        for (command, code) in
            [(&["status"][..], 0), (&["explain"], 0), (&["pin", "ls"], 2), (&["pin", "rm"], 2), (&["cat"], 2)]
        {
            let run = peer.ctl(&[command, &[given]].concat());
            assert!(run.code == code && format!("{run:?}").contains(&format!("is pinned as {pinned}")), "{run:?}");
        }
        assert_eq!(peer.ctl(&["pin", "add", given]).stderr, "");
        peer.ctl(&["pin", "rm", pinned]);
    }
}

#[tokio::test]
async fn proc_an_empty_condition_does_not_select_all_pins() {
    let (_place, peer) = peer_with_a_pin("site");
    for flag in ["--name", "--created-before", "--status"] {
        let run = peer.ctl(&["pin", "ls", flag, ""]);
        assert_eq!((run.code, run.stdout.as_str()), (1, ""), "{flag}");
    }
    assert_eq!(peer.client().count(&[("name".into(), String::new())]).await.map_err(|error| error.code()), Err(400));
}

#[test]
fn proc_a_url_keeps_its_prefix_and_warnings_are_printed() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/cluster/", listener.local_addr().expect("bound"));
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a client");
        let head: Vec<_> =
            BufReader::new(&stream).lines().map_while(Result::ok).take_while(|l| !l.is_empty()).collect();
        write!(stream, "HTTP/1.1 204 No Content\r\nWarning: 299 - \"column \\\"x\\\" is ignored\"\r\n\r\n")
            .expect("sent");
        head
    });

    let run = CtlRun::of(ctl().env("CLUSTER_HOST", url).args(["--token", "t", "pin", "add", "-f", "/dev/null"]));

    assert!(run.stderr.starts_with("warning: column \"x\" is ignored\n"), "{run:?}");
    assert!(server.join().expect("a request")[0].starts_with("POST /cluster/pins?"));
}

#[test]
fn proc_a_name_stands_for_its_pin_only_if_it_is_unique_and_no_cid() {
    let (places, peers) = crate::transfers::cluster(&[&crate::peer::service], |_| {});
    let [first, second] = [b"first!", b"second"].map(|content| crate::transfers::add_at(&peers[0], &places, content));
    let run = |line: &str| peers[0].ctl(&Vec::from_iter(line.split(' ')));
    run(&format!("pin set --name demo {first} {second}"));
    assert!(run("pin rm demo").stderr.contains("several pins"));

    run(&format!("pin set --name {first} {second}"));

    assert_eq!([run("cat demo").stdout, run(&format!("cat {first}")).stdout], ["first!"; 2]);
    for command in ["status", "explain", "verify", "recover", "pin ls", "pin set --metadata a=b", "pin rm"] {
        let [other, exact] = ["dem", "demo"].map(|name| run(&format!("{command} {name}")));
        assert!(other.code == 1 && exact.code == 0 && !exact.stdout.contains(&second), "{other:?} {exact:?}");
    }
    assert!(run("pin ls").stdout.starts_with(&second));
    assert_eq!(["dem", "demo"].map(|name| run(&format!("pin restore {name}")).code), [1, 0]);
    run(&format!("pin set --name demo {second}"));
    assert!([&first, &second].map(|cid| run(&format!("pin rm {cid}")).code) == [0; 2]);
    assert!(run("pin restore demo").stderr.contains("can mean") && run("pin ls").stdout.is_empty());
}
