//! docs/operations/joining.md, on machines with the default ports.

use super::{Host, Terminal, eventually};
use crate::machines::Machines;
use crate::peer::{CtlRun, ctl, service};

/// The admin of a cluster.
struct Admin(String);

impl Admin {
    /// Sets up the first machine, which trusts only the peers that it invites.
    fn found(first: &Host, consensus: &str) -> (Self, Terminal) {
        let mut program = service();
        program.env("CLUSTER_CRDT_TRUSTEDPEERS", "[]");
        let up = first.start(program, &["up", "--consensus", consensus], "").until_up();
        first.until(&["health"], "ok\n", 1);
        let added = first.run(ctl(), &["--enc", "json", "user", "add", "ada", "--role", "admin"]);
        let user: serde_json::Value = serde_json::from_str(&added.stdout).expect(&added.stderr);
        (Self(format!("ada:{}", user["password"].as_str().expect("a password"))), up)
    }

    fn run(&self, host: &Host, line: &str) -> CtlRun {
        let mut program = ctl();
        program.env("CLUSTER_CREDENTIALS", &self.0).env("CLUSTER_HOST", "http://127.0.0.1:9094");
        host.run(program, &Vec::from_iter(line.split(' ')))
    }

    fn ok(&self, host: &Host, line: &str) -> String {
        let run = self.run(host, line);
        assert_eq!(run.code, 0, "{line}: {run:?}");
        run.stdout.trim().to_owned()
    }

    fn until_ok(&self, host: &Host, line: &str) -> String {
        eventually(|| match self.run(host, line) {
            run if run.code == 0 => Ok(run.stdout.trim().to_owned()),
            run => Err(format!("{run:?}")),
        })
    }

    fn add(&self, host: &Host) -> String {
        let file = host.home.path().join("file");
        std::fs::write(&file, "only copy").expect("written");
        self.until_ok(host, &format!("add -Q --wait {}", file.display()))
    }
}

fn start(host: &Host, command: &str) -> Terminal {
    host.start(service(), &Vec::from_iter(command.split(' ').skip(1)), "")
}

#[test]
fn proc_invited_machines_get_users_settings_and_trust_and_replace_the_first_for_good() {
    let Some(machines) = Machines::new() else { return };
    for (number, consensus) in [(1, "crdt"), (4, "raft")] {
        let [first, second, third] = [0, 1, 2].map(|next| Host::new(&machines, number + next));
        let (admin, founder) = Admin::found(&first, consensus);
        admin.ok(&first, "config set replication_factor_min 2 replication_factor_max 2");
        let [used, _still_open] = [(); 2].map(|()| admin.ok(&first, "peers invite"));
        assert!(!used.contains(first.secret().trim()));

        let mut trusting = service();
        trusting.env("CLUSTER_CRDT_TRUSTEDPEERS", "*");
        let refusal = second.start(trusting, &Vec::from_iter(used.split(' ').skip(1)), "").failure();
        assert!(refusal.contains("unset CLUSTER_CRDT_TRUSTEDPEERS"), "{refusal}");

        let other = start(&second, &used).until_up();
        assert_ne!(second.run(ctl(), &["pin", "ls"]).code, 0, "it needs a login from the start");
        assert!(start(&third, &used).failure().contains("was used") && !third.service_json().exists());
        let cid = admin.add(&second);
        assert!(admin.ok(&first, &format!("pin ls {cid}")).contains("2--2"));
        let command = admin.ok(&second, "peers invite");
        let joined = start(&third, &command).until_up();
        admin.until_ok(&third, "health");
        drop(joined);
        let _third = start(&third, &command).until_up();
        admin.until_ok(&third, &format!("peers rm {}", first.name));
        drop(founder);

        assert!(admin.until_ok(&third, &format!("verify {cid}")).contains("2 whole"));
        assert!(start(&first, &admin.ok(&second, "peers invite")).failure().contains("removed for good"));
        if consensus == "raft" {
            let member = other.invitation().into_iter().find(|word| word.contains("/p2p/")).expect("an address");
            let again = first.start(service(), &["daemon", "--bootstrap", &member], "");
            eventually(|| if again.text().contains("removed for good") { Ok(()) } else { Err(again.text()) });
        }
    }
}

#[test]
fn proc_a_machine_that_joins_without_trust_says_so_and_serves_nothing_until_it_is_invited() {
    let Some(machines) = Machines::new() else { return };
    let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
    let (admin, founder) = Admin::found(&first, "crdt");
    let cid = admin.add(&first);

    for args in [founder.invitation(), vec!["up".into()]] {
        let up = second.up(&Vec::from_iter(args.iter().map(String::as_str)), &first.secret());

        assert_ne!(second.run(ctl(), &["pin", "ls"]).code, 0);
        assert!(format!("{:?}", admin.run(&second, "pin ls")).contains("do not trust"));
        eventually(|| if up.text().contains("peers invite` at a member") { Ok(()) } else { Err(up.text()) });
    }

    let _up = start(&second, &admin.ok(&first, "peers invite")).until_up();
    admin.until_ok(&second, &format!("pin rm --no-status {cid}"));
    eventually(|| Some(admin.ok(&first, "pin ls")).filter(|pins| !pins.is_empty()).map_or(Ok(()), Err));
}

#[test]
fn proc_an_invited_machine_is_closed_although_it_has_never_met_a_member() {
    let Some(machines) = Machines::new() else { return };
    let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
    let (admin, founder) = Admin::found(&first, "crdt");
    let in_the_way = second.up(&["--config", second.home.path().join("other").to_str().expect("a path"), "up"], "");
    start(&second, &admin.ok(&first, "peers invite")).failure();
    drop((founder, in_the_way));

    let _up = second.up(&["up"], "");

    assert!(format!("{:?}", second.run(ctl(), &["user", "add", "eve", "--role", "admin"])).contains("unauthorized"));
}

fn keep_only_settings(host: &Host) {
    let folder = host.service_json().parent().expect("a folder").to_owned();
    for path in std::fs::read_dir(&folder).expect("listed").map(|entry| entry.expect("a file").path()) {
        if !["service.json", "identity.json", "peerstore"].iter().any(|name| path.ends_with(name)) {
            std::fs::remove_dir_all(&path).or_else(|_| std::fs::remove_file(&path)).expect("removed");
        }
    }
}

fn until_peerstore_has(host: &Host, part: &str) {
    eventually(|| {
        let text = std::fs::read_to_string(host.service_json().with_file_name("peerstore")).unwrap_or_default();
        if text.contains(part) { Ok(()) } else { Err(text) }
    });
}

fn until_refused(host: &Host, args: &[&str], reason: &str) {
    eventually(|| {
        let run = host.run(ctl(), args);
        assert_ne!(run.code, 0, "{args:?}");
        let text = format!("{run:?}");
        if text.contains(reason) { Ok(()) } else { Err(text) }
    });
}

const ADD_ADMIN: &[&str] = &["user", "add", "eve", "--role", "admin"];

#[test]
fn proc_a_member_that_is_restored_while_the_others_are_down_is_closed() {
    let Some(machines) = Machines::new() else { return };
    let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
    let (admin, founder) = Admin::found(&first, "crdt");
    let joined = start(&second, &admin.ok(&first, "peers invite")).until_up();
    admin.until_ok(&second, "health");
    let command = founder.invitation();
    for host in [&first, &second] {
        ["/p2p/", "has-users"].iter().for_each(|part| until_peerstore_has(host, part));
    }
    drop((joined, founder));
    [&first, &second].into_iter().for_each(keep_only_settings);

    second.start(service(), &Vec::from_iter(command.iter().map(String::as_str)), "").failure();

    for host in [&first, &second] {
        let _daemon = host.start(service(), &["daemon"], "");
        [&["pin", "ls"], ADD_ADMIN].iter().for_each(|args| until_refused(host, args, "unauthorized"));
    }
}

#[test]
fn proc_peers_that_join_a_restored_member_are_closed_while_the_one_with_the_users_is_down() {
    let Some(machines) = Machines::new() else { return };
    let hosts = [1, 2, 3, 4].map(|number| Host::new(&machines, number));
    let founder = hosts[0].start(service(), &["up"], "").until_up();
    let (command, secret) = (founder.invitation(), hosts[0].secret());
    let join = |host: &Host| host.start(service(), &Vec::from_iter(command.iter().map(String::as_str)), &secret);
    let members = [join(&hosts[1]).until_up(), join(&hosts[2]).until_up()];
    hosts[0].until(&["peers", "ls"], "Sees 2 other peers", 3);
    assert_eq!(hosts[0].run(ctl(), ADD_ADMIN).code, 0);
    hosts[..2].iter().for_each(|host| until_peerstore_has(host, "has-users"));
    drop((founder, members));
    hosts[..2].iter().for_each(keep_only_settings);
    let _restored = hosts[0].start(service(), &["up"], "").until_up();

    for host in [&hosts[1], &hosts[3]] {
        let _joined = join(host).until_up();
        until_refused(host, &["pin", "ls"], "unauthorized");
    }
}

#[test]
fn proc_a_peer_that_joins_one_that_has_pins_and_has_lost_its_users_is_closed() {
    for consensus in ["crdt", "raft"] {
        let Some(machines) = Machines::new() else { return };
        let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
        let founder = first.up(&["up", "--consensus", consensus], "");
        first.until(&["health"], "ok\n", 1);
        assert_eq!(first.run(ctl(), &["pin", "add", "--wait", "bafkqablimvwgy3y"]).code, 0);
        drop(founder);
        std::fs::write(first.service_json().with_file_name("has-users"), "").expect("written");
        let command = first.up(&["up"], "");

        let _joined = second.up(&Vec::from_iter(command.invitation().iter().map(String::as_str)), &first.secret());

        until_refused(&second, &["pin", "ls"], "unauthorized");
    }
}

#[test]
fn proc_a_folder_from_a_cluster_with_users_does_not_close_the_peer_that_it_joins() {
    let Some(machines) = Machines::new() else { return };
    let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
    let founder = first.up(&["up"], "");
    let command = founder.invitation();
    std::fs::create_dir(second.service_json().parent().expect("a folder")).expect("created");
    std::fs::write(second.service_json().with_file_name("has-users"), "").expect("written");

    let _joined = second.up(&Vec::from_iter(command.iter().map(String::as_str)), &first.secret());

    first.until(&["peers", "ls"], "Sees 1 other peer", 2);
    assert_eq!(first.run(ctl(), &["pin", "add", "--wait", "bafkqablimvwgy3y"]).code, 0);
    first.until(&["health"], "ok\n", 1);
    until_refused(&second, &["pin", "ls"], "unauthorized");
}

/// A founder without users, which trusts only the peers that it invites.
fn found_without_users(first: &Host, consensus: &str) -> Terminal {
    let mut program = service();
    program.env("CLUSTER_CRDT_TRUSTEDPEERS", "[]");
    let founder = first.start(program, &["up", "--consensus", consensus], "").until_up();
    first.until(&["health"], "ok\n", 1);
    founder
}

fn invited(by: &Host, host: &Host) -> Terminal {
    start(host, by.run(ctl(), &["peers", "invite"]).stdout.trim()).until_up()
}

/// Returns the ID of the member that the peer waits for.
fn until_it_awaits_a_member(host: &Host) -> String {
    eventually(|| {
        let health = host.run(ctl(), &["health"]).stdout;
        let awaited = health.split_once("peers rm` (").and_then(|(_, rest)| rest.split_once(')'));
        awaited.filter(|_| health.contains("no member that has the pinset")).map(|(id, _)| id.to_owned()).ok_or(health)
    })
}

#[test]
fn proc_a_founder_that_has_lost_its_trust_in_the_members_waits_for_their_pinset() {
    for consensus in ["crdt", "raft"] {
        let Some(machines) = Machines::new() else { return };
        let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
        let founder = found_without_users(&first, consensus);
        let joined = invited(&first, &second);
        until_peerstore_has(&first, "# member");
        drop((joined, founder));
        keep_only_settings(&first);
        let export = first.home.path().join("pins.json");
        std::fs::write(&export, "earlier").expect("written");

        first.start(service(), &["state", "export", "-f", export.to_str().expect("text")], "").failure();
        let _restored = first.start(service(), &["daemon"], "");

        assert_eq!(std::fs::read(&export).expect("read"), b"earlier");
        let member = until_it_awaits_a_member(&first);
        assert_eq!(first.run(ctl(), &["peers", "rm", "--force", &member]).code, 0);
        first.until(&["health"], "ok\n", 1);
    }
}

#[test]
fn proc_a_founder_with_users_that_has_lost_its_trust_in_the_members_waits_for_their_pinset() {
    let Some(machines) = Machines::new() else { return };
    let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
    let (admin, founder) = Admin::found(&first, "crdt");
    let joined = start(&second, &admin.ok(&first, "peers invite")).until_up();
    ["# member", "has-users"].iter().for_each(|part| until_peerstore_has(&first, part));
    drop((joined, founder));
    keep_only_settings(&first);
    let mut program = service();
    program.env("CLUSTER_RESTAPI_BASICAUTHCREDENTIALS", "root:a-long-password");

    let _restored = first.start(program, &["daemon"], "");

    eventually(|| {
        let health = Admin("root:a-long-password".into()).run(&first, "health").stdout;
        if health.contains("no member that has the pinset") { Ok(()) } else { Err(health) }
    });
}

#[test]
fn proc_a_member_that_has_missed_an_invitation_does_not_prove_the_pinset() {
    let Some(machines) = Machines::new() else { return };
    let [first, second, third] = [1, 2, 3].map(|number| Host::new(&machines, number));
    let founder = found_without_users(&first, "crdt");
    let command = founder.invitation();
    let member = invited(&first, &second);
    assert_eq!(first.run(ctl(), &["pin", "add", "--wait", "bafkqablimvwgy3y"]).code, 0);
    drop(founder);
    let later = invited(&second, &third);
    let id = third.run(ctl(), &["id"]).stdout.split(' ').next().expect("an ID").to_owned();
    until_peerstore_has(&second, &format!("# member {id}"));
    drop((later, member));
    keep_only_settings(&second);

    let _behind = first.start(service(), &["up"], "").until_up();
    let _restored = second.start(service(), &Vec::from_iter(command.iter().map(String::as_str)), "").until_up();

    second.until(&["pin", "ls"], "bafkqablimvwgy3y", 1);
    assert_eq!(until_it_awaits_a_member(&second), id);
}

#[test]
fn proc_a_removal_outlives_the_datastore() {
    let Some(machines) = Machines::new() else { return };
    let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
    let founder = found_without_users(&first, "crdt");
    let joined = invited(&first, &second);
    let id = second.run(ctl(), &["id"]).stdout.split(' ').next().expect("an ID").to_owned();
    drop(joined);
    assert_eq!(first.run(ctl(), &["peers", "rm", "--force", &id]).code, 0);
    until_peerstore_has(&first, &format!("# removed {id}"));
    drop(founder);
    keep_only_settings(&first);

    let _restored = first.start(service(), &["daemon"], "");
    first.until(&["health"], "ok\n", 1);

    until_refused(&first, &["peers", "add", &id], "for good");
}

#[test]
fn proc_a_peer_that_has_removed_a_member_is_invited_only_without_that_removal() {
    let Some(machines) = Machines::new() else { return };
    let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
    let founder = found_without_users(&first, "crdt");
    let joined = invited(&first, &second);
    let id = first.run(ctl(), &["id"]).stdout.split(' ').next().expect("an ID").to_owned();
    until_peerstore_has(&second, &format!("# member {id}"));
    drop(founder);
    assert_eq!(second.run(ctl(), &["peers", "rm", "--force", &id]).code, 0);
    let note = format!("# removed {id}");
    until_peerstore_has(&second, &note);
    drop(joined);
    let _founder = first.start(service(), &["up"], "").until_up();
    let command = first.run(ctl(), &["peers", "invite"]).stdout;
    let command = Vec::from_iter(command.split_whitespace().skip(1));
    let is_refused = || second.run(service(), &command).stderr.contains("which is a member there");
    let peerstore = second.service_json().with_file_name("peerstore");
    let noted = std::fs::read_to_string(&peerstore).expect("read");
    let write = |text: &str| std::fs::write(&peerstore, text).expect("written");

    write(&noted.replace(&note, ""));
    assert!(is_refused(), "by the record");
    assert_eq!(second.run(service(), &["state", "cleanup", "--force"]).code, 0);
    write(&noted);
    assert!(is_refused(), "by the note");
    write(&noted.replace(&note, ""));
    let _joined = second.start(service(), &command, "").until_up();

    first.until(&["health"], "ok\n", 1);
}

#[test]
fn proc_the_peerstore_notes_the_first_user_before_its_answer() {
    let Some(machines) = Machines::new() else { return };
    let host = Host::new(&machines, 1);

    let _founder = Admin::found(&host, "crdt");

    let peerstore = std::fs::read_to_string(host.service_json().with_file_name("peerstore")).expect("read");
    assert_eq!(peerstore, "# has-users\n");
}

#[test]
fn proc_a_new_peer_that_has_reached_no_member_gets_no_admin_of_its_own_also_with_pins() {
    let Some(machines) = Machines::new() else { return };
    let host = Host::new(&machines, 1);
    let member = format!("/ip4/127.0.0.1/tcp/1/p2p/{}", cluster_types::PeerId::random());
    let daemon = host.start(service(), &["up"], "").until_up();
    drop(daemon);
    keep_only_settings(&host);
    std::fs::write(host.service_json().with_file_name("peerstore"), member).expect("written");

    for number in 0..2 {
        let _daemon = host.start(service(), &["daemon"], "");
        let cid = crate::pins::cid(number).to_string();
        eventually(|| match host.run(ctl(), &["pin", "add", "--no-status", &cid]) {
            run if run.code == 0 => Ok(()),
            run => Err(format!("{run:?}")),
        });

        until_refused(&host, ADD_ADMIN, "which can have users");
    }
}

#[test]
fn proc_a_member_that_has_only_its_settings_left_is_closed_until_it_joins_again() {
    let Some(machines) = Machines::new() else { return };
    let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
    let (admin, founder) = Admin::found(&first, "crdt");
    let _second = start(&second, &admin.ok(&first, "peers invite")).until_up();
    admin.until_ok(&second, "health");
    until_peerstore_has(&first, "/p2p/");
    drop(founder);
    keep_only_settings(&first);

    let up = first.start(service(), &["daemon"], "");

    eventually(|| if up.text().contains("has lost the records") { Ok(()) } else { Err(up.text()) });
    assert_ne!(first.run(ctl(), &["pin", "ls"]).code, 0);
}

#[test]
fn proc_an_invited_machine_is_closed_if_the_member_has_only_users_of_its_file() {
    let Some(machines) = Machines::new() else { return };
    let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
    let mut program = service();
    program.env("CLUSTER_RESTAPI_BASICAUTHCREDENTIALS", "root:a-long-password");
    let _founder = first.start(program, &["up"], "").until_up();
    let root = Admin("root:a-long-password".into());

    let _up = start(&second, &root.until_ok(&first, "peers invite")).until_up();

    assert!(format!("{:?}", second.run(ctl(), &["user", "add", "eve", "--role", "admin"])).contains("unauthorized"));
    let ada: serde_json::Value =
        serde_json::from_str(&root.until_ok(&first, "--enc json user add ada --role admin")).expect("a user");
    Admin(format!("ada:{}", ada["password"].as_str().expect("a password"))).until_ok(&second, "pin ls");
}

#[test]
fn proc_an_invitation_ends_with_its_admin() {
    let Some(machines) = Machines::new() else { return };
    let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
    let (admin, _founder) = Admin::found(&first, "crdt");
    let command = admin.ok(&first, "peers invite");

    ["user add bob --role admin", "user rm ada"].iter().for_each(|line| drop(admin.ok(&first, line)));

    assert!(start(&second, &command).failure().contains("has expired"));
}

#[test]
fn proc_an_invitation_ends_with_the_token_of_a_user_of_the_file() {
    let Some(machines) = Machines::new() else { return };
    let [first, second] = [1, 2].map(|number| Host::new(&machines, number));
    let mut program = service();
    program.env("CLUSTER_RESTAPI_BASICAUTHCREDENTIALS", "root:a-long-password");
    let _founder = first.start(program, &["up"], "").until_up();
    let root = Admin("root:a-long-password".into());
    let json = |text: &str| serde_json::from_str::<serde_json::Value>(text).expect("JSON");
    let token = json(&root.until_ok(&first, "--enc json token create joining --lifetime 10m"));
    let mut program = ctl();
    program
        .env("CLUSTER_TOKEN", token["token"].as_str().expect("a token"))
        .env("CLUSTER_HOST", "http://127.0.0.1:9094");
    let invitation = json(&first.run(program, &["--enc", "json", "peers", "invite"]).stdout);
    assert!(invitation["expires_at"].as_str().expect("a time") <= token["expires_at"].as_str().expect("a time"));

    root.ok(&first, &format!("token rm {}", token["id"].as_str().expect("an ID")));

    assert!(start(&second, invitation["command"].as_str().expect("a command")).failure().contains("has expired"));
}

#[test]
fn proc_an_invited_trial_brings_neither_its_settings_nor_its_trust_in_everybody() {
    let Some(machines) = Machines::new() else { return };
    let [first, trial] = [1, 2].map(|number| Host::new(&machines, number));
    let (admin, _founder) = Admin::found(&first, "crdt");
    let alone = trial.up(&["up"], "");
    assert_eq!(trial.run(ctl(), &["config", "set", "trash_retention", "7s"]).code, 0);
    drop(alone);
    let command = admin.ok(&first, "peers invite");

    assert!(start(&trial, &command).failure().contains("settings or invitations of its own"));

    assert_eq!(trial.run(service(), &["state", "cleanup", "--force"]).code, 0);
    let _up = start(&trial, &command).until_up();
    assert!(!admin.until_ok(&trial, "config get trash_retention").contains("7s"));
    let file: serde_json::Value =
        serde_json::from_slice(&std::fs::read(trial.service_json()).expect("read")).expect("JSON");
    assert!(!file["consensus"]["crdt"]["trusted_peers"].to_string().contains('*'));
}
