//! The dashboard in a real Chromium. Scripts in `data/clients` use it as a person would, and can ask their test to
//! start and stop peers. With `CLUSTER_SCREENSHOTS=<folder>`, it saves pictures there.

use super::{lone, port, roles};
use crate::clients::installed;
use crate::crdt_cluster::{ALONE, can_choose, talkative};
use crate::place::Place;
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

#[test]
fn proc_a_person_adds_finds_and_moves_content_in_a_browser() {
    let Some(mut command) = browser("dashboard.mjs") else { return };
    let _alone = ALONE.blocking_lock();
    let places = [1, 2, 3].map(|number| Place::new(&["--embedded"], &format!("127.0.0.{number}")));
    for (number, place) in places.iter().enumerate() {
        place.configure(&places[..number].iter().map(|other| other.address.clone()).collect::<Vec<_>>(), |file| {
            talkative(file);
            file["cluster"]["peername"] = json!(format!("peer{}", number + 1));
            file["cluster"]["monitor_ping_interval"] = json!("3s");
            file["cluster"]["repinning_delay"] = json!("10s");
            file["monitor"]["pubsubmon"]["check_interval"] = json!("1s");
            if number == 0 {
                roles::add_users(file);
            }
        });
    }
    let (mut peers, files) = (places.each_ref().map(Place::start), tempfile::tempdir().unwrap());
    can_choose(&peers[1], 3);

    command.arg(format!("http://127.0.0.1:{}/", port(&peers[0].api))).current_dir(files.path());
    let mut script = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("node runs");
    for line in BufReader::new(script.stdout.take().unwrap()).lines().map_while(Result::ok) {
        match line.split_once(" peer").map(|(verb, number)| (verb, number.parse::<usize>().unwrap() - 1)).unwrap() {
            ("stop", number) => peers[number].kill(),
            (_, number) => peers[number] = places[number].start(),
        }
        writeln!(script.stdin.as_mut().unwrap(), "done").unwrap();
    }
    assert!(script.wait().unwrap().success(), "see the output of the script above");
}

#[test]
fn proc_a_tenant_uploads_restores_and_downloads_in_a_browser() {
    let Some(mut command) = browser("dashboard_users.mjs") else { return };
    let _alone = ALONE.blocking_lock();
    let (_place, peer) = lone(&["--embedded"], |file| {
        file["api"]["restapi"]["pinning_url"] = json!("https://pins.example.org");
        file["api"]["ipfsproxy"]["login"] = json!("section");
    });
    let files = tempfile::tempdir().unwrap();
    command.arg(format!("http://127.0.0.1:{}/", port(&peer.api))).current_dir(files.path());
    assert!(command.status().expect("node runs").success(), "see the output of the script above");
}

/// The command that runs a script, without the URL. `None` if the test is skipped.
fn browser(script: &str) -> Option<Command> {
    let playwright = installed("js/node_modules/playwright-core")?;
    let folders: Vec<_> = std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).collect();
    let mut programs = folders.iter().flat_map(|folder| ["chromium", "chromium-browser"].map(|name| folder.join(name)));
    let Some(chromium) = programs.find(|path| path.exists()) else {
        cluster_testkit::skip("chromium is not installed");
        return None;
    };
    let mut command = crate::clients::node();
    command.arg(format!("{}/tests/data/clients/{script}", env!("CARGO_MANIFEST_DIR"))).args([playwright, chromium]);
    Some(command)
}
