//! `state`: works on the pinset of a peer that is not running.

use super::daemon::{load, load_identity};
use super::output::{Output, not_opened};
use crate::cli::{Crdt, Import, State};
use crate::failure::{Doing, Failure};
use crate::prompt;
use cluster_cli::progress::Progress;
use cluster_node::folder::Folder;
use cluster_node::state::{Offline, Overrides};
use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::path::Path;

pub(crate) fn run(folder: &Folder, command: State, forced: bool) -> Result<(), Failure> {
    match command {
        State::Crdt(command) => crdt(folder, command),
        State::Export { file, running: true, .. } => super::running::export(folder, file.as_deref()),
        State::Export { file, .. } => export(folder, file.as_deref()),
        State::Import(args) => import(folder, &args, forced || args.force),
        State::Cleanup { force } => cleanup(folder, forced || force),
    }
}

fn open(folder: &Folder, doing: &'static str) -> Result<Offline, Failure> {
    let configuration = load(folder)?;
    load_identity(folder)?;
    Offline::open(&configuration, folder).doing(doing)
}

fn export(folder: &Folder, file: Option<&Path>) -> Result<(), Failure> {
    let doing = "exporting state";
    let locked = folder.lock().map_err(|error| match error.is_running() {
        true => format!("{error} To export the pinset of a running peer, add --running."),
        false => error.to_string(),
    });
    let _lock = locked.doing("obtaining execution lock")?;
    let configuration = load(folder)?;
    load_identity(folder)?;
    let (mut out, progress) = (Output::open(file)?, export_bar(file));
    let state = Offline::open(&configuration, folder).doing(doing)?;
    let exported = state.export(&mut progress.watch(&mut out)).doing(doing);
    let exported = exported.and_then(|pins| {
        let can_lack_pins =
            pins == 0 && state.is_new_or_cleaned().doing(doing)? || state.awaits_pinset().doing(doing)?;
        if can_lack_pins && has_content(file) {
            return Err(Failure::new(doing, NOT_REPLACED));
        }
        if can_lack_pins {
            tracing::warn!("the peer may lack its pinset, so this export can be incomplete");
        }
        out.finish().doing(doing)
    });
    progress.done();
    exported?;
    tracing::info!("state successfully exported");
    Ok(())
}

/// Why an export does not replace an earlier one.
pub(super) const NOT_REPLACED: &str = "the peer may only lack its pinset: the file was not replaced (see \
                                       `ipfs-cluster-ctl health`, or remove the file first)";

pub(super) fn has_content(file: Option<&Path>) -> bool {
    file.is_some_and(|path| path.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() > 0))
}

/// Shows progress while the export is written, unless it is written to the same terminal.
pub(super) fn export_bar(file: Option<&Path>) -> Progress {
    if file.is_none() && io::stdout().is_terminal() { Progress::new(0, false) } else { Progress::without_end() }
}

fn crdt(folder: &Folder, command: Crdt) -> Result<(), Failure> {
    let _lock = folder.lock().doing("obtaining execution lock")?;
    let configuration = load(folder)?;
    load_identity(folder)?;
    if configuration.raft.is_some() {
        return Err(Failure::new("", "crdt subcommands can only be run on peers initialized with crdt consensus"));
    }
    let open = || Offline::open(&configuration, folder).doing("creating crdt node");
    match command {
        Crdt::Info => {
            let info = open()?.crdt_info().doing("creating crdt node")?;
            let heads: Vec<String> = info.heads.iter().map(ToString::to_string).collect();
            print!("Number of heads: {}. Current max-height: {}. ", heads.len(), info.max_height);
            print!("Dirty: {}\nHeads: [{}]", info.dirty, heads.join(" "));
            io::stdout().flush().doing("creating crdt node")
        }
        Crdt::Dot { file } => {
            let mut out = Output::open(file.as_deref())?;
            open()?.crdt_draw(&mut out).doing("generating graph")?;
            out.finish().doing("generating graph")
        }
        Crdt::MarkDirty | Crdt::MarkClean => {
            let dirty = matches!(command, Crdt::MarkDirty);
            open()?.crdt_mark(dirty).doing("creating crdt node")?;
            println!("Datastore marked '{}'", if dirty { "dirty" } else { "clean" });
            Ok(())
        }
    }
}

fn import(folder: &Folder, args: &Import, force: bool) -> Result<(), Failure> {
    let question = "The pinset (state) of this peer will be replaced. Continue? [y/n]: ";
    if !force && !prompt::confirm(question) {
        tracing::warn!("nothing was changed (--force skips the question)");
        return Ok(());
    }
    let doing = "importing state";
    let _lock = folder.lock().doing("obtaining execution lock")?;
    let (input, reading): (Box<dyn Read>, _) = match &args.file {
        Some(path) => {
            let file = File::open(path).map_err(|e| not_opened(path, &e)).doing("reading import file")?;
            let bytes = file.metadata().map_or(0, |metadata| metadata.len());
            (Box::new(file), Progress::new(bytes, bytes > 0))
        }
        None => {
            println!("reading from stdin, Ctrl-D to finish");
            (Box::new(io::stdin().lock()), Progress::new(0, false))
        }
    };
    let configuration = load(folder)?;
    for text in args.allocations.iter().filter(|text| cluster_types::peer_id::parse(text).is_err()) {
        tracing::warn!("{text:?} in --allocations is ignored, because it is not the ID of a peer");
    }
    if args.replication_min.min(args.replication_max) < 0 {
        tracing::warn!("a replication factor below 1 is ignored (after the import, use `ipfs-cluster-ctl pin set`)");
    }
    let overrides = Overrides::new(args.replication_min, args.replication_max, &args.allocations)
        .with_defaults(configuration.cluster.default_factors());
    let me = load_identity(folder)?.id();
    // As in the reference: with raft, the new cluster consists of this peer and those in the peerstore.
    let known = folder.peers_in(&configuration.cluster.peerstore_file);
    let members = known.into_iter().filter(|_| !args.alone).chain([me]).collect();
    let mut state = Offline::open(&configuration, folder).doing(doing)?;
    let mut writing = None;
    let mut written = |done, all| {
        reading.done();
        writing.get_or_insert_with(|| Progress::of_items(all)).reach(done);
    };
    let imported = state.import(&mut reading.watch(input), &overrides, &members, &mut written).doing(doing);
    [Some(reading), writing].iter().flatten().for_each(Progress::done);
    let count = imported?;
    tracing::info!(pins = count, "state successfully imported.  Make sure all peers have consistent states");
    Ok(())
}

fn cleanup(folder: &Folder, force: bool) -> Result<(), Failure> {
    let question = "The peer state will be removed.  Existing pins may be lost. Continue? [y/n]: ";
    if !force && !prompt::confirm(question) {
        tracing::warn!("nothing was changed (--force skips the question)");
        return Ok(());
    }
    let doing = "cleaning state";
    let _lock = folder.lock().doing("obtaining execution lock")?;
    open(folder, doing)?.clean().doing(doing)?;
    tracing::info!("data correctly cleaned up");
    Ok(())
}
