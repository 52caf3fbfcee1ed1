//! Takes the numbered steps of docs/operations/production.md from that page, and runs them.

use super::deploy::shell_with_programs;
use super::{Host, Terminal, eventually, repository};
use crate::machines::Machines;
use crate::peer::CtlRun;
use std::collections::BTreeMap;
use std::process::Command;

#[derive(Default)]
struct Operator {
    certificate: String,
    login: Option<String>,
    /// What the last step has printed.
    printed: String,
    peers: BTreeMap<String, Terminal>,
    steps: usize,
}

impl Operator {
    fn shell(&self, host: &Host, line: &str) -> Command {
        let [pem, backups] = ["tls.pem", "backups"].map(|name| host.home.path().join(name));
        let mut shell = shell_with_programs();
        shell.env("PEM", &pem).env("SSL_CERT_FILE", pem).env("BACKUPS", backups);
        shell.env("ALERTS", r#"[{"url": "http://127.0.0.1:9/", "secret": "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3", "events": ["pin.failed"]}]"#);
        if let Some(login) = &self.login {
            shell.env("CLUSTER_CREDENTIALS", login).env("CLUSTER_HOST", "https://127.0.0.1:9094");
        }
        shell.args(["-c", &format!("exec env {line}")]);
        shell
    }

    fn run(&self, host: &Host, line: &str) -> CtlRun {
        host.run(self.shell(host, line), &[])
    }

    fn until_ok(&self, host: &Host, arguments: &str) -> String {
        eventually(|| match self.run(host, &format!("ipfs-cluster-ctl {arguments}")) {
            run if run.code == 0 => Ok(run.stdout.trim().to_owned()),
            run => Err(format!("{run:?}")),
        })
    }

    fn take(&mut self, hosts: &[Host], step: &str) {
        self.steps += 1;
        let host = hosts.iter().find(|host| step.contains(&format!("At {},", host.name))).expect(step);
        let line = step.split('`').nth(1).expect(step).replace("COMMAND", self.printed.trim());
        if line == "$PEM" {
            std::fs::write(host.home.path().join("tls.pem"), &self.certificate).expect("written");
        } else if line.contains("ipfs-cluster-service up") {
            self.peers.remove(&host.name);
            self.peers.insert(host.name.clone(), host.start(self.shell(host, &line), &[], "").until_up());
        } else {
            let run = self.run(host, &line.replace("ctl user add", "ctl --enc json user add"));
            assert_eq!(run.code, 0, "{step}: {run:?}");
            let user = serde_json::from_str::<serde_json::Value>(&run.stdout).unwrap_or_default();
            self.login = user["password"].as_str().map(|password| format!("ada:{password}")).or(self.login.take());
            self.printed = run.stdout;
        }
    }
}

#[test]
fn proc_the_production_guide_takes_twelve_steps_and_its_cluster_outlives_a_machine() {
    let Some(machines) = Machines::new() else { return };
    let hosts = [1, 2, 3, 4].map(|number| Host::new(&machines, number));
    std::fs::create_dir(hosts[0].home.path().join("backups")).expect("made");
    let page = std::fs::read_to_string(repository("docs/operations/production.md")).expect("read");
    let steps = Vec::from_iter(page.lines().filter(|line| line.contains(". At m")));
    let join = |operator: &mut Operator, name| {
        steps[6..].iter().for_each(|step| operator.take(&hosts, &step.replace("m2", name)))
    };
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let mut operator =
        Operator { certificate: made.cert.pem() + &made.signing_key.serialize_pem(), ..Operator::default() };

    steps.iter().for_each(|step| operator.take(&hosts, step));
    join(&mut operator, "m3");

    assert_eq!(operator.steps, 12);
    assert!(operator.run(&hosts[2], "CLUSTER_CREDENTIALS= ipfs-cluster-ctl pin ls").stdout.contains("401"));
    let [file, later] = ["LICENSE-MIT", "README.md"].map(|name| repository(name).display().to_string());
    let cid = operator.until_ok(&hosts[2], &format!("add -Q --wait --allocations m2,m3 {file}"));
    assert!(operator.until_ok(&hosts[0], "backup create").contains("1 saved"));

    join(&mut operator, "m4");
    operator.until_ok(&hosts[3], "peers rm m2");
    operator.until_ok(&hosts[2], "config set replication_factor_min 3 replication_factor_max 3");

    let later = operator.until_ok(&hosts[3], &format!("add -Q --wait {later}"));
    assert!(operator.until_ok(&hosts[0], &format!("verify {later}")).contains("3 whole"));
    operator.until_ok(&hosts[3], "health");
    operator.peers.remove("m3");
    assert_eq!(
        operator.until_ok(&hosts[3], &format!("cat {cid}")),
        std::fs::read_to_string(file).expect("read").trim()
    );
}
