//! `backup`: has the peer work on its backup location, and shows its reports.

use super::{Context, jobs, options};
use crate::cli::{Backup, BackupRestore, Encoding};
use crate::failure::Failure;
use crate::format::{Progress, human, json};
use cluster_cli::terminal::harmless;
use cluster_types::backup::{self, BackupReport, BackupState, BackupTotals};
use cluster_types::job::JobKind;
use futures::TryStreamExt;

/// The exit code if content is lacking or damaged. 1 and 2 stand for errors of the request.
const NOT_WHOLE: u8 = 3;

pub(super) async fn run(context: &Context, command: Backup) -> Result<(), Failure> {
    let client = &context.client;
    let mut reports = match &command {
        Backup::Create { take_over: false, forget_node: None } => client.create_backup().await?,
        Backup::Create { take_over, forget_node } => {
            client.create_backup_with(&creation(*take_over, forget_node.clone())).await?
        }
        Backup::Ls => client.backups().await?,
        Backup::Verify => client.verify_backups().await?,
        Backup::Restore(args) => client.restore_backup(&parameters(args)?).await?,
        Backup::Prune { keep, dry_run } => client.prune_backups(*keep, *dry_run).await?,
    };
    let mut progress = Progress::without_end();
    let mut counts_pins = false;
    let mut latest = None;
    let mut done = None;
    while let Some(report) = reports.try_next().await.inspect_err(|_| progress.done())? {
        match &report {
            BackupReport::Expected { pins } => {
                std::mem::replace(&mut progress, Progress::of_items(*pins)).done();
                counts_pins = true;
            }
            BackupReport::Progress(totals) if counts_pins => {
                progress.say(format!("pins, {}", human::bytes(totals.bytes)));
                progress.reach(totals.pins_done());
            }
            BackupReport::Progress(totals) => progress.reach(totals.bytes),
            BackupReport::Backup(backup) => latest = Some(backup.state),
            BackupReport::Done(totals) => done = Some(*totals),
            _ => {}
        }
        match text(&command, &report) {
            Some(_) if context.encoding == Encoding::Json => progress.aside(|| print!("{}", json(&report))),
            Some(line) => progress.aside(|| println!("{}", harmless(&line))),
            None => {}
        }
    }
    progress.done();
    let totals =
        done.ok_or_else(|| Failure::local("waiting for the peer", "its answer ended early: see its log, and retry"))?;
    if matches!(&command, Backup::Restore(args) if args.lost) {
        eprintln!(
            "note: this covers only the losses that the peers have noticed (`ipfs-cluster-ctl verify --all` finds others)"
        );
    }
    let lacks = matches!(command, Backup::Verify) && latest != Some(BackupState::Complete);
    if lacks || totals.pins_failed + totals.objects_damaged > 0 { Err(Failure::Shown(NOT_WHOLE)) } else { Ok(()) }
}

pub(super) async fn detach(context: &Context, command: Backup) -> Result<(), Failure> {
    let (kind, pairs) = match command {
        Backup::Create { take_over, forget_node } => (JobKind::Backup, creation(take_over, forget_node)),
        Backup::Verify => (JobKind::BackupVerify, Vec::new()),
        Backup::Restore(args) if !args.dry_run => (JobKind::Restore, parameters(&args)?),
        Backup::Prune { keep, dry_run: false } => {
            (JobKind::Prune, Vec::from_iter(keep.map(|keep| ("keep".into(), keep.to_string()))))
        }
        _ => return Err(Failure::local("reading --detach", "a list and a dry run only print: remove the flag")),
    };
    jobs::start(context, kind, &pairs).await
}

fn creation(take_over: bool, forget_node: Option<String>) -> Vec<(String, String)> {
    let take_over = take_over.then(|| ("take-over".into(), "true".into()));
    take_over.into_iter().chain(forget_node.map(|peer| ("forget-node".into(), peer))).collect()
}

fn parameters(args: &BackupRestore) -> Result<Vec<(String, String)>, Failure> {
    let flags = [
        ("backup", &args.backup),
        ("at", &args.at),
        ("name", &args.name),
        ("match", &args.how),
        ("created-after", &args.created_after),
        ("created-before", &args.created_before),
        ("user", &args.user),
        ("replication", &args.replication.map(|copies| copies.to_string())),
        ("users", &Some(args.users.to_string())),
        ("dry-run", &args.dry_run.then(|| "true".into())),
        // Earlier versions refuse these three.
        ("node", &args.node),
        ("lost", &args.lost.then(|| "true".into())),
        ("settings", &args.settings.then(|| "true".into())),
    ];
    let mut pairs: Vec<_> =
        flags.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))).collect();
    pairs.extend(args.cids.iter().map(|cid| ("cid".to_owned(), cid.to_string())));
    pairs.extend(
        options::metadata(&args.metadata)?.into_iter().flatten().map(|(key, value)| (format!("meta-{key}"), value)),
    );
    Ok(pairs)
}

/// `None`: the report is not shown.
fn text(command: &Backup, report: &BackupReport) -> Option<String> {
    let verb = match command {
        Backup::Prune { dry_run: true, .. } => "would remove ",
        Backup::Prune { .. } => "removed ",
        Backup::Restore(_) => "from ",
        _ => "",
    };
    let restored = if matches!(command, Backup::Restore(args) if args.dry_run) { "would restore" } else { "restored" };
    Some(match report {
        BackupReport::Backup(backup) => format!("{verb}{}", line(backup)),
        BackupReport::Pin { cid, name, error } if error.is_empty() => format!("{restored} {cid} | {name}"),
        BackupReport::Pin { cid, name, error } => format!("FAILED {cid} | {error} | {name}"),
        BackupReport::Object { name, error } => format!("{name} {error}"),
        BackupReport::Note { text } => format!("note: {text}"),
        BackupReport::Done(totals) => summary(command, totals)?,
        _ => return None,
    })
}

fn line(backup: &backup::Backup) -> String {
    let state = match backup.state {
        BackupState::Complete => "complete".to_owned(),
        BackupState::Incomplete if backup.pins_incomplete == 0 => {
            "INCOMPLETE: lacks keys or files of a peer".to_owned()
        }
        BackupState::Incomplete => {
            format!("INCOMPLETE: lacks content of {}", human::count(backup.pins_incomplete, "pin"))
        }
        BackupState::Unfinished => return format!("{} | unfinished", backup.id),
        BackupState::Damaged => "DAMAGED".to_owned(),
    };
    format!(
        "{} | {state} | {} | {} new",
        backup.id,
        human::count(backup.pins, "pin"),
        human::bytes(backup.uploaded_bytes)
    )
}

fn summary(command: &Backup, totals: &BackupTotals) -> Option<String> {
    let BackupTotals { pins, pins_failed, pins_unchanged, pins_expired, users, objects_damaged, .. } = totals;
    let (bytes, removed) = (human::bytes(totals.bytes), human::bytes(totals.removed_bytes));
    let dry = |is_dry_run: bool| if is_dry_run { "Dry run: nothing was changed. " } else { "" };
    Some(match command {
        Backup::Ls => return None,
        Backup::Create { .. } => format!("Uploaded {bytes}. Pins: {pins} saved, {pins_failed} lacking content."),
        Backup::Verify => format!(
            "Read {bytes}. Objects: {objects_damaged} damaged or missing. Pins: {pins} whole, {pins_failed} damaged."
        ),
        Backup::Prune { dry_run: true, .. } => {
            format!("{}A prune would remove {removed} of CAR files, after copying {bytes} from them.", dry(true))
        }
        Backup::Prune { .. } => format!("Removed {removed} of CAR files, after copying {bytes} from them."),
        Backup::Restore(args) if args.node.is_some() => {
            format!("{}Read {bytes}. Failures: {}.", dry(args.dry_run), pins_failed + objects_damaged)
        }
        Backup::Restore(args) => format!(
            "{}Read {bytes}. Pins: {pins} restored, {pins_unchanged} unchanged, {pins_expired} expired, {pins_failed} failed. \
             Users: {users} restored.",
            dry(args.dry_run)
        ),
    })
}
