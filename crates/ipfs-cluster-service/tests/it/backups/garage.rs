//! Starts Garage, a real S3 server, on the loopback interface, and reaches its bucket with rclone. Garage contacts
//! nobody unless its configuration names other nodes or a collector of traces.

use super::Variables;
use crate::peer::{CtlRun, free_port, look_again};
use std::ffi::OsString;
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

const PROGRAMS: [&str; 2] = ["IPFS_CLUSTER_TEST_GARAGE", "IPFS_CLUSTER_TEST_RCLONE"];
const KEY_ID: &str = "GK0123456789abcdef01234567";
pub(super) const SECRET: &str = "6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b";

/// The backup location, for rclone.
pub(super) const REMOTE: &str = ":s3:backups/my cluster";

pub(super) struct Garage {
    server: Child,
    programs: [OsString; 2],
    pub(super) folder: tempfile::TempDir,
    pub(super) port: u16,
}

impl Garage {
    /// Without the programs, this reports that the test is skipped.
    pub(super) fn start() -> Option<Self> {
        let [Some(garage), Some(rclone)] = PROGRAMS.map(std::env::var_os) else {
            cluster_testkit::skip(format!("{} do not name `garage` and `rclone`", PROGRAMS.join(" and ")));
            return None;
        };
        let (folder, port, rpc) = (tempfile::tempdir().expect("a folder"), free_port(), free_port());
        let config = format!(
            "metadata_dir = 'meta'\ndata_dir = 'data'\ndb_engine = 'sqlite'\nreplication_factor = 1\n\
             compression_level = 'none'\nrpc_bind_addr = '127.0.0.1:{rpc}'\nrpc_public_addr = '127.0.0.1:{rpc}'\n\
             rpc_secret = '{}'\n[s3_api]\ns3_region = 'garage'\napi_bind_addr = '127.0.0.1:{port}'\n",
            "5a".repeat(32)
        );
        std::fs::write(folder.path().join("garage.toml"), config).expect("written");
        let command = |line: &str| {
            let mut command = Command::new(&garage);
            command.env_clear().current_dir(folder.path()).args(["-c", "garage.toml"]).args(line.split(' '));
            command
        };
        let server = command("server").stderr(Stdio::null()).spawn().expect("garage runs");
        let this = Self { server, programs: [garage, rclone], folder, port };
        let begun = Instant::now();
        while [port, rpc].into_iter().any(|port| TcpStream::connect(("127.0.0.1", port)).is_err()) {
            look_again(begun, format_args!("garage does not listen"));
        }
        this.create_bucket();
        Some(this)
    }

    fn create_bucket(&self) {
        let run = |line: &str| {
            let mut command = Command::new(&self.programs[0]);
            command.env_clear().current_dir(self.folder.path()).args(["-c", "garage.toml"]).args(line.split(' '));
            super::expect(0, CtlRun::of(&mut command)).stdout
        };
        let id = run("node id -q");
        run(&format!("layout assign -z here -c 100G {}", &id[..16]));
        run("layout apply --version 1");
        run("bucket create backups");
        run(&format!("key import --yes -n test {KEY_ID} {SECRET}"));
        run("bucket allow --read --write backups --key test");
    }

    /// For a peer that reaches the server at this port, with all settings in variables.
    pub(super) fn variables(port: u16) -> Variables {
        vec![
            ("CLUSTER_BACKUP_LOCATION", "s3://backups/my cluster".into()),
            ("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{port}")),
            ("AWS_REGION", "garage".into()),
            ("AWS_ACCESS_KEY_ID", KEY_ID.into()),
            ("AWS_SECRET_ACCESS_KEY", SECRET.into()),
        ]
    }

    /// The same with the files of AWS.
    pub(super) fn files(&self, secret: &str) -> Variables {
        let (home, port) = (self.folder.path(), self.port);
        std::fs::create_dir_all(home.join(".aws")).expect("created");
        for (name, text) in [
            ("credentials", format!("[backup]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {secret}\n")),
            ("config", "[profile backup]\nregion = garage\n".into()),
        ] {
            std::fs::write(home.join(".aws").join(name), text).expect("written");
        }
        vec![
            ("CLUSTER_BACKUP_LOCATION", "s3://backups/my cluster/".into()),
            ("CLUSTER_BACKUP_ENDPOINT", format!("http://127.0.0.1:{port}")),
            ("HOME", home.display().to_string()),
            ("AWS_PROFILE", "backup".into()),
        ]
    }

    /// Runs rclone in the folder of the server, and returns its output.
    #[track_caller]
    pub(super) fn rclone(&self, args: &[&str]) -> String {
        let mut command = Command::new(&self.programs[1]);
        command.env_clear().env("HOME", self.folder.path()).current_dir(self.folder.path()).args(args);
        command.args(["--s3-provider=Other", "--s3-region=garage", "--s3-env-auth=false", "--s3-no-check-bucket"]);
        command.args(["--s3-access-key-id", KEY_ID, "--s3-secret-access-key", SECRET, "--s3-no-head"]);
        super::expect(0, CtlRun::of(command.arg(format!("--s3-endpoint=http://127.0.0.1:{}", self.port)))).stdout
    }

    /// The objects in a folder of the backup location.
    pub(super) fn list(&self, folder: &str) -> Vec<String> {
        let mut names: Vec<_> =
            self.rclone(&["lsf", &format!("{REMOTE}/{folder}")]).lines().map(str::to_owned).collect();
        names.sort();
        names
    }
}

impl Drop for Garage {
    fn drop(&mut self) {
        let _already_gone = self.server.kill();
        let _already_gone = self.server.wait();
    }
}
