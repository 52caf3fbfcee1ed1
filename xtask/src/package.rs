//! Builds a tarball and a `.deb` with the programs, their manual pages and completions, and the systemd unit:
//! `cargo xtask package [--from FOLDER]`.

use crate::ci::{cargo, target_folder};
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The variable by which tests find the folder of the packages.
pub(crate) const VARIABLE: &str = "IPFS_CLUSTER_TEST_PACKAGES";

const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// Each program, and what precedes its words `man` and `completions`.
const PROGRAMS: [(&str, &str); 3] =
    [("ipfs-cluster-service", ""), ("ipfs-cluster-ctl", ""), ("ipfs-cluster-follow", "--")];

/// Packages an optimized build, or the programs in a given folder.
pub(crate) fn package(args: impl Iterator<Item = String>) -> Result<()> {
    let programs = match &args.collect::<Vec<_>>()[..] {
        [] => cargo(&["dist"], &[]).map(|()| target_folder().join("dist"))?,
        [flag, folder] if flag == "--from" => PathBuf::from(folder),
        _ => bail!("usage: cargo xtask package [--from FOLDER]"),
    };
    write_packages(&programs, &target_folder().join("package"))
}

/// Writes both packages to `out`. Without `dpkg-deb`, only the tarball.
pub(crate) fn write_packages(programs: &Path, out: &Path) -> Result<()> {
    let _missing = fs::remove_dir_all(out);
    fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    let (stage, name) =
        (tempfile::tempdir_in(out)?, format!("ipfs-cluster-{RELEASE}-linux-{}", std::env::consts::ARCH));
    let prefix = stage.path().join(&name);
    install(programs, &prefix)?;
    let tarball = out.join(format!("{name}.tar.gz"));
    run(Command::new("tar")
        .args(["--owner=0", "--group=0", "-czf"])
        .arg(&tarball)
        .arg("-C")
        .arg(stage.path())
        .arg(&name))?;
    println!("{}", tarball.display());
    match run(Command::new("dpkg").arg("--print-architecture")) {
        Ok(architecture) => {
            println!("{}", write_deb(&prefix, &stage.path().join("deb"), architecture.trim(), out)?.display())
        }
        Err(error) => println!("no .deb was built: {error:#}"),
    }
    Ok(())
}

/// Writes manual pages and completions of the programs in a folder to `folder`: below `man1` and `completions`.
pub(crate) fn write_pages(programs: &Path, folder: &Path) -> Result<()> {
    write_pages_to(programs, &folder.join("man1"), |program, shell| {
        folder.join(format!("completions/{program}.{shell}"))
    })
}

fn write_pages_to(programs: &Path, manual: &Path, completions: impl Fn(&str, &str) -> PathBuf) -> Result<()> {
    for (program, dashes) in PROGRAMS {
        let call = |word: &str, argument: &Path| {
            run(Command::new(programs.join(program)).arg(format!("{dashes}{word}")).arg(argument))
        };
        call("man", manual)?;
        for shell in ["bash", "fish", "zsh"] {
            write(&completions(program, shell), call("completions", Path::new(shell))?, 0o644)?;
        }
    }
    Ok(())
}

/// Fills a folder that is laid out like `/usr`.
fn install(programs: &Path, prefix: &Path) -> Result<()> {
    for (program, _) in PROGRAMS {
        let installed = prefix.join("bin").join(program);
        copy(programs.join(program), &installed, 0o755)?;
        run(Command::new("strip").arg("--strip-debug").arg(installed))?;
    }
    let share = prefix.join("share");
    write_pages_to(programs, &share.join("man/man1"), |program, shell| {
        share.join(match shell {
            "bash" => format!("bash-completion/completions/{program}"),
            "fish" => format!("fish/vendor_completions.d/{program}.fish"),
            _ => format!("zsh/vendor-completions/_{program}"),
        })
    })?;
    run(Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(share.join("man")))?;
    let pages = files_below(Path::new("docs"))?;
    let others = ["README.md", "CHANGELOG.md", "LICENSE-APACHE", "LICENSE-MIT", "deploy/README.md"].map(PathBuf::from);
    for page in pages.into_iter().chain(others) {
        copy(&page, &share.join("doc/ipfs-cluster").join(&page), 0o644)?;
    }
    copy("deploy/systemd/ipfs-cluster.service", &prefix.join("lib/systemd/system/ipfs-cluster.service"), 0o644)?;
    // Folders and pages got their modes from the umask.
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(prefix)).map(drop)
}

fn files_below(path: &Path) -> Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        files.extend(files_below(&entry?.path())?);
    }
    Ok(files)
}

fn write_deb(prefix: &Path, root: &Path, architecture: &str, out: &Path) -> Result<PathBuf> {
    for script in ["postinst", "prerm", "postrm"] {
        copy(Path::new("deploy/debian").join(script), &root.join("DEBIAN").join(script), 0o755)?;
    }
    copy("deploy/systemd/ipfs-cluster.default", &root.join("etc/default/ipfs-cluster"), 0o644)?;
    write(&root.join("DEBIAN/conffiles"), "/etc/default/ipfs-cluster\n", 0o644)?;
    fs::rename(prefix, root.join("usr"))?;
    // The programs need the C library that they were linked with, or a later one.
    let libc = run(Command::new("getconf").arg("GNU_LIBC_VERSION"))?;
    let size = run(Command::new("du").arg("-sk").arg(root))?;
    let control = fs::read_to_string("deploy/debian/control")?
        .replace("@RELEASE@", RELEASE)
        .replace("@ARCHITECTURE@", architecture)
        .replace("@LIBC@", libc.trim().trim_start_matches("glibc "))
        .replace("@SIZE@", size.split_whitespace().next().unwrap_or("0"));
    write(&root.join("DEBIAN/control"), control, 0o644)?;
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(root))?;
    let deb = out.join(format!("ipfs-cluster_{RELEASE}_{architecture}.deb"));
    run(Command::new("dpkg-deb").args(["--root-owner-group", "-Zgzip", "-z6", "--build"]).arg(root).arg(&deb))?;
    Ok(deb)
}

fn copy(from: impl AsRef<Path>, to: &Path, mode: u32) -> Result<()> {
    write(to, fs::read(&from).with_context(|| format!("cannot read {}", from.as_ref().display()))?, mode)
}

fn write(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> Result<()> {
    fs::create_dir_all(path.parent().context("a file has a folder")?)?;
    fs::write(path, content).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(mode))?)
}

/// Runs a command, and returns its output.
fn run(command: &mut Command) -> Result<String> {
    let name = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot run {name}"))?;
    ensure!(output.status.success(), "{name} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
