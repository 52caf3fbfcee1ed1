//! `peers`: lists, adds, drains and removes members.

use super::{Context, show_all};
use crate::cli::{Encoding, Peers};
use crate::failure::{Doing, Failure};
use crate::format::{Progress, Show, human};
use cluster_cli::terminal;
use cluster_client::{Client, ClientError};
use cluster_types::health::MemberHealth;
use cluster_types::{DrainProgress, DrainState, Metric, PeerId, PeerInfo, PingNotes, PingValue, StateInfo};
use futures::TryStreamExt;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

/// For a removal whose end the command has not seen.
const UNREPORTED: &str = "pins and imports of its IPFS daemon that the pinset lacks do not move: keep its disk if it can have any (its log warns of them)";

/// How many followers a removal names.
const FOLLOWERS_NAMED_MAX: usize = 10;

/// How often the progress of a drain is polled.
const POLL: Duration = Duration::from_secs(1);

/// The same when nothing is left. A peer of an earlier version stops half a second after it has left.
const POLL_AT_END: Duration = Duration::from_millis(100);

/// How often progress is printed if standard error is not a terminal.
const PRINTED_EVERY: Duration = Duration::from_secs(15);

/// How long a peer can fail to report its progress before it counts as gone.
const SILENT_MAX: Duration = Duration::from_secs(60);

/// A peer leaves, and only then reports that it was drained. That report arrives within this time, also if it waits twice for a member
/// that hangs.
pub(super) const REPORTED_WITHIN: Duration = Duration::from_secs(30);

pub(super) async fn run(context: &Context, command: Peers) -> Result<(), Failure> {
    let Context { client, encoding, .. } = context;
    match command {
        Peers::Ls if *encoding == Encoding::Auto && terminal::columns().is_some() => list_with_releases(client).await?,
        Peers::Ls => show_all(client.peers().await?, *encoding).await?,
        Peers::Invite { lifetime } => {
            let invitation = client.invite(&lifetime).await?;
            eprintln!(
                "Run this at the new machine. It works once, until {} or a restart of this peer:",
                invitation.expires_at
            );
            invitation.show(*encoding);
        }
        Peers::Add { peer } => client.peer_add(&find(client, &peer).await?).await?.show(*encoding),
        Peers::Rm { peer, no_wait, force } => remove(client, &peer, no_wait, force).await?,
        Peers::Rebalance { dry_run: true, .. } => client.rebalance(true).await?.show(*encoding),
        Peers::Rebalance { stop: true, .. } => client.rebalance_stop().await?.show(*encoding),
        Peers::Rebalance { status: true, .. } => client.rebalance_progress().await?.show(*encoding),
        Peers::Rebalance { detach: true, .. } => client.rebalance(false).await?.show(*encoding),
        Peers::Rebalance { .. } => rebalance(client, *encoding).await?,
        Peers::Drain { peer: None, .. } => {
            let peers = draining(client).await?;
            if peers.is_empty() {
                eprintln!("no peer is draining");
            }
            for peer in peers {
                client.peer_drain_progress(&peer).await?.show(*encoding);
            }
        }
        Peers::Drain { peer: Some(peer), cancel, status, wait, detach: _ } => {
            let peer = find(client, &peer).await?;
            let progress = match (cancel, status) {
                (true, _) => client.peer_drain_cancel(&peer).await?,
                (_, true) => client.peer_drain_progress(&peer).await?,
                _ => client.peer_drain(&peer).await?,
            };
            let progress = if wait && !cancel { wait_until_drained(client, &peer, false).await? } else { progress };
            progress.show(*encoding);
        }
    }
    Ok(())
}

/// Scripts get the text of the reference, which has no releases. Nor does a peer of the reference report any.
async fn list_with_releases(client: &Client) -> Result<(), Failure> {
    let mut peers = client.peers().await?;
    let releases = client.releases().await.unwrap_or_default();
    while let Some(peer) = peers.try_next().await? {
        peer.show(Encoding::Text);
        match peer.id.and_then(|id| releases.get(&id)).map(String::as_str) {
            Some("") => println!("  > Release: Go IPFS Cluster, or an early build"),
            Some(release) => println!("  > Release: {}", terminal::harmless(release)),
            None => {}
        }
    }
    Ok(())
}

/// Moves copies, and waits until that is done. Fails if some have not moved.
async fn rebalance(client: &Client, encoding: Encoding) -> Result<(), Failure> {
    let (mut report, mut printed) = (client.rebalance(false).await?, None::<Instant>);
    let bar = Progress::of_a_wait();
    let mut seen = Instant::now();
    while report.running && seen.elapsed() < SILENT_MAX {
        let text = format!(
            "{} of {} copies moved ({} of {})",
            report.pins_done,
            report.pins,
            human::bytes(report.bytes_done),
            human::bytes(report.bytes)
        );
        if std::io::stderr().is_terminal() {
            bar.say(text);
        } else if printed.is_none_or(|printed| printed.elapsed() >= PRINTED_EVERY) {
            eprintln!("{text}");
            printed = Some(Instant::now());
        }
        tokio::time::sleep(POLL).await;
        // While its peer is silent, or after its restart, the answer is about another rebalance.
        let latest = client.rebalance_progress().await?;
        if latest.started_at == report.started_at {
            report = latest;
            seen = Instant::now();
        }
    }
    bar.done();
    report.show(encoding);
    if !report.has_succeeded() {
        return Err(Failure::local("rebalancing", "not all copies have moved: see `ipfs-cluster-ctl jobs`, and retry"));
    }
    Ok(())
}

/// The ID of a peer that is given by its ID or by its name.
pub(super) async fn find(client: &Client, text: &str) -> Result<PeerId, Failure> {
    find_among(client, text, false).await
}

/// `counts_missing`: a name is ambiguous also if a missing member has it, as after a machine was replaced.
async fn find_among(client: &Client, text: &str, counts_missing: bool) -> Result<PeerId, Failure> {
    if let Ok(peer) = cluster_types::peer_id::parse(text) {
        return Ok(peer);
    }
    let client = client.for_owner(None);
    let pings = client.metrics("ping").await.map_err(|error| match error.code() {
        403 => {
            let message = format!("this login cannot look up the peer {text:?} by its name: use its ID");
            cluster_client::ClientError::Api { code: 403, message }
        }
        _ => error,
    })?;
    let is_named = |value: &str| serde_json::from_str::<PingValue>(value).is_ok_and(|ping| ping.peer_name == text);
    let mut named: Vec<PeerId> = pings.iter().filter(|ping| is_named(&ping.value)).map(|ping| ping.peer).collect();
    if named.is_empty() || counts_missing {
        // A missing peer sends no pings. The reference has no such report.
        let members = match client.cluster_health().await {
            Ok(health) => health.peers,
            Err(error) if counts_missing && error.code() != 404 => return Err(error.into()),
            Err(_) => Vec::new(),
        };
        named.extend(members.iter().filter(|member| member.peername == text).filter_map(|member| member.peer));
        named.sort_unstable();
        named.dedup();
    }
    match &named[..] {
        [peer] => Ok(*peer),
        [] => {
            let reason = format!("no peer has the ID or the name {text:?} (`ipfs-cluster-ctl health` lists the peers)");
            Err(Failure::local("parsing peer ID", reason))
        }
        several => {
            let is_up = |peer: &PeerId| pings.iter().any(|ping| ping.peer == *peer);
            let describe = |peer: &PeerId| if is_up(peer) { peer.to_string() } else { format!("{peer} (missing)") };
            let ids: Vec<String> = several.iter().map(describe).collect();
            Err(Failure::local("finding the peer", format!("several peers have the name {text:?}: {}", ids.join(", "))))
        }
    }
}

/// The members that are draining.
async fn draining(client: &Client) -> Result<Vec<PeerId>, Failure> {
    let pings = client.metrics("ping").await?;
    Ok(pings.iter().filter(|ping| PingNotes::of(&ping.value).draining).map(|ping| ping.peer).collect())
}

/// Removes a peer, and returns once it has left.
async fn remove(client: &Client, name: &str, no_wait: bool, force: bool) -> Result<(), Failure> {
    let peer = &find_among(client, name, true).await?;
    let before = client.peer_drain_progress(peer).await;
    // Peers of the reference and earlier versions do not support draining. They remove a peer immediately.
    let cannot_drain = matches!(&before, Err(ClientError::Api { code: 404 | 405, .. }));
    let before = match before {
        Err(error) if !cannot_drain && !force => return Err(error.into()),
        before => before,
    };
    if let Ok(gone @ DrainProgress { answers: false, .. }) = &before {
        let has_left = gone.state == DrainState::Drained;
        let is_unlisted = (has_left || loss(gone).is_none()) && is_unlisted(client, peer).await;
        if loss(gone).is_none() && is_unlisted {
            if gone.unknown && !force {
                let reason = format!(
                    "no known peer has the ID {peer} (`ipfs-cluster-ctl health` lists the peers). \
                     If only other members have met it, pass --force"
                );
                return Err(Failure::local("removing the peer", reason));
            }
            eprintln!("warning: {peer} is not a member: it is stopped and has no pins, or it was already removed");
        } else if let Some(loss) = loss(gone).filter(|_| (is_unlisted || gone.removes) && !force) {
            let reason = format!(
                "{name} is not a member, but its data can still be needed: {loss}. Start it with `up --join ADDRESS`, or if its \
                 data is lost, pass --force"
            );
            return Err(Failure::local("removing the peer", reason));
        } else if !confirm(name, gone, force)? {
            return Err(Failure::local("removing the peer", "nothing was changed"));
        }
    }
    // Afterwards, the peer that is asked can have left.
    let unreached_before = unreached(client, peer).await;
    let with_own_trust = with_own_trust(client, peer).await;
    client.peer_rm(peer).await?;
    for title in with_own_trust {
        eprintln!(
            "warning: peer {} is a Go peer, an earlier build or a follower, and accepts the changes of {name} while its \
             trusted_peers have {peer} or \"*\": change them, and restart it",
            terminal::harmless(&title)
        );
    }
    if no_wait && !cannot_drain {
        eprintln!("note: {UNREPORTED}");
    }
    if no_wait || cannot_drain {
        warn_of_unreached(unreached_before, name);
        return Ok(());
    }
    let last = wait_until_drained(client, peer, true).await?;
    match (human::left_behind(&last), before) {
        (Some(left), _) => eprintln!("warning: {name} has left the cluster, but {left}"),
        (None, _) if last.answers => {
            eprintln!("{name} has left the cluster: its machine can be switched off");
            eprintln!(
                "note: keys of IPNS names, the mutable file system of its node and a folder with backups do not move: if it has any, keep its disk, or a copy of them"
            );
        }
        (None, Ok(DrainProgress { answers: true, .. })) => {
            eprintln!("{name} has left the cluster without a report of its drain: keep its data until `health` is ok");
        }
        _ => eprintln!("{name} is not a member any more\nnote: {UNREPORTED}"),
    }
    warn_of_unreached(unreached(client, peer).await.or(unreached_before), name);
    Ok(())
}

/// The names of the crdt members that miss a removal. With raft, a removed peer cannot change anything. `None`: it is not known.
async fn unreached(client: &Client, removed: &PeerId) -> Option<Vec<String>> {
    match client.state_info().await {
        Ok(state) if state.history.is_some() => {}
        // The reference has no such route, and ends no trust.
        Ok(_) | Err(ClientError::Api { code: 404 | 405, .. }) => return Some(Vec::new()),
        Err(_) => return None,
    }
    let mut members = client.cluster_health().await.ok()?.peers;
    // One that has just gone down still counts as present, by its last ping.
    let asked: Vec<PeerInfo> = client.peers().await.ok()?.try_collect().await.ok()?;
    let has_answered = |member: &MemberHealth| asked.iter().any(|it| it.id == member.peer && it.error.is_empty());
    members.retain(|member| member.peer != Some(*removed) && !has_answered(member));
    let title = |member: MemberHealth| {
        member.peer.filter(|_| member.peername.is_empty()).map_or(member.peername, |it| it.to_string())
    };
    Some(members.into_iter().map(title).collect())
}

/// The names of the crdt peers that use only their own files. A published cluster has many followers, so only some are named.
async fn with_own_trust(client: &Client, removed: &PeerId) -> Vec<String> {
    let Ok(state @ StateInfo { history: Some(_), .. }) = client.state_info().await else { return Vec::new() };
    let of_reference =
        Vec::from_iter(state.history.into_iter().flat_map(|history| history.waits_for).map(|wait| wait.peer));
    let pings = client.metrics("ping").await.unwrap_or_default();
    let value_of = |ping: &Metric| serde_json::from_str::<serde_json::Value>(&ping.value).unwrap_or_default();
    let followers =
        pings.iter().filter(|ping| ping.peer != *removed).map(value_of).filter(|value| value["follower"] == true);
    let mut titles = Vec::from_iter(
        followers.take(FOLLOWERS_NAMED_MAX).filter_map(|it| it["peer_name"].as_str().map(str::to_owned)),
    );
    let mut others = client.settings(None).await.map(|report| report.unanswered).unwrap_or_default();
    others.retain(|member| member.peer != *removed);
    if !others.is_empty() {
        let asked: Vec<PeerInfo> = async { client.peers().await?.try_collect().await }.await.unwrap_or_default();
        let answers = |peer: PeerId| asked.iter().any(|it| it.id == Some(peer) && it.error.is_empty());
        titles.extend(
            others.into_iter().filter(|it| answers(it.peer) || of_reference.contains(&it.peer)).map(|it| it.peername),
        );
    }
    titles
}

fn warn_of_unreached(titles: Option<Vec<String>>, name: &str) {
    let Some(titles) = titles else {
        return eprintln!(
            "warning: it is not known whether all members have the removal: with crdt, one that is down accepts the changes of \
             {name} until it reaches another (see `ipfs-cluster-ctl health`)"
        );
    };
    for title in &titles {
        eprintln!(
            "warning: peer {} does not answer, and accepts the changes of {name} until it reaches another member, or as a follower while its \
             trusted_peers have that peer",
            terminal::harmless(title)
        );
    }
}

/// Whether no report lists a peer. It must still be removed: a stopped follower without pins is listed only
/// until the peer that is asked restarts.
async fn is_unlisted(client: &Client, peer: &PeerId) -> bool {
    let (Ok(health), Ok(state)) = (client.cluster_health().await, client.state_info().await) else { return false };
    let awaited = state.history.into_iter().flat_map(|history| history.waits_for).map(|wait| wait.peer);
    !health.peers.iter().filter_map(|member| member.peer).chain(awaited).any(|known| known == *peer)
}

/// What the removal of an unreachable peer can cost. `None`: nothing.
fn loss(gone: &DrainProgress) -> Option<String> {
    let counted =
        (gone.only_copies > 0).then(|| format!("{} would have no copy left", human::count(gone.only_copies, "pin")));
    counted.into_iter().chain(gone.waiting.iter().map(human::waiting)).reduce(|all, more| format!("{all}, and {more}"))
}

/// Prints the [loss]. On a terminal, asks for confirmation.
fn confirm(peer: &str, gone: &DrainProgress, force: bool) -> Result<bool, Failure> {
    let text = match loss(gone) {
        None => "every pin that it is known to hold has another copy".into(),
        Some(loss) if gone.only_copies == 0 => format!("no pin is known to lose its last copy, but {loss}"),
        Some(loss) => loss,
    };
    eprintln!("{peer} does not answer: {}", terminal::harmless(&text));
    if force || loss(gone).is_none() || !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        return Ok(true);
    }
    eprint!(
        "What only it has is lost, unless it joins again: with `up --join`, or if it was invited, under a new identity. Remove the peer? [y/N] "
    );
    std::io::stderr().flush().doing("asking")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).doing("reading the answer")?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

/// Prints progress: continuously on a terminal, and otherwise from time to time.
struct Printer {
    bar: Progress,
    printed: Option<Instant>,
}

impl Printer {
    fn new() -> Self {
        Self { bar: Progress::of_a_wait(), printed: None }
    }

    fn say(&mut self, progress: &DrainProgress) {
        let text = so_far(progress);
        if std::io::stderr().is_terminal() {
            self.bar.say(text);
        } else if self.printed.is_none_or(|printed| printed.elapsed() >= PRINTED_EVERY) {
            eprintln!("{text}");
            self.printed = Some(Instant::now());
        }
    }
}

/// Text such as `3 pins (1.2 GB) left, 5 pins (2.0 GB) handed over, 10 MB/s, about 2 minutes`.
pub(super) fn so_far(progress: &DrainProgress) -> String {
    let mut text = format!(
        "{} left, {} handed over",
        human::pins(progress.pins_left, progress.bytes_left),
        human::pins(progress.pins_done, progress.bytes_done)
    );
    if progress.bytes_per_second > 0 {
        text += &format!(", {}/s", human::bytes(progress.bytes_per_second));
    }
    if let Some(seconds) = progress.seconds_left.filter(|seconds| *seconds > 0) {
        text += &format!(", about {} to go", human::span(seconds));
    }
    if progress.pins_left == 0 && progress.waiting.is_empty() {
        text += "; looking for more, and waiting until no client uploads to this peer";
    }
    for waiting in &progress.waiting {
        text += &format!("; {}", human::waiting(waiting));
    }
    cluster_cli::terminal::harmless(&text)
}

/// Whether a peer has left, and nothing shows yet that its drain had ended.
pub(super) fn is_cut_short(progress: &DrainProgress) -> bool {
    !progress.answers && progress.state == DrainState::Drained && progress.pins_left + progress.only_copies > 0
}

/// Waits until a peer is drained, and has left if it `is_removed`. Returns the last progress that it has reported itself.
async fn wait_until_drained(client: &Client, peer: &PeerId, is_removed: bool) -> Result<DrainProgress, Failure> {
    let failure =
        |reason: String| Failure::local(if is_removed { "removing the peer" } else { "draining the peer" }, reason);
    let mut printer = Printer::new();
    let mut last = DrainProgress { removes: is_removed, ..DrainProgress::default() };
    let mut silent_since = None::<Instant>;
    let mut left_since = None::<Instant>;
    let outcome = loop {
        match client.peer_drain_progress(peer).await {
            Ok(DrainProgress { answers: true, state: DrainState::None, .. }) => {
                break Err(failure(format!(
                    "the {} was cancelled, or has not begun",
                    if is_removed { "removal" } else { "drain" }
                )));
            }
            Ok(progress @ DrainProgress { answers: true, state: DrainState::Drained, .. }) if !is_removed => {
                break Ok(progress);
            }
            Ok(progress) if progress.answers => {
                silent_since = None;
                printer.say(&progress);
                last = progress;
            }
            // It has left. Somebody who could not reach it can also have removed it.
            Ok(gone @ DrainProgress { state: DrainState::Drained, .. }) => {
                let is_in_doubt = last.answers && last.state != DrainState::Drained && is_cut_short(&gone);
                if last.removes && !is_in_doubt && (silent_since.is_none() || last.pins_left == 0) {
                    break Ok(DrainProgress { state: DrainState::Drained, ..last });
                }
                if !is_in_doubt || left_since.get_or_insert_with(Instant::now).elapsed() >= REPORTED_WITHIN {
                    break Err(failure(format!("{peer} has left before it was drained: keep its data")));
                }
            }
            _ => match client.id().await {
                // The contacted peer is the one that has left, and has stopped.
                Err(_) if last.state == DrainState::Drained => break Ok(last),
                Err(error) => break Err(error.into()),
                Ok(_) if silent_since.get_or_insert_with(Instant::now).elapsed() >= SILENT_MAX => {
                    break Err(failure(format!(
                        "{peer} stopped answering before it was drained. See `ipfs-cluster-ctl peers ls`"
                    )));
                }
                Ok(_) => {}
            },
        }
        tokio::time::sleep(if last.answers && last.pins_left == 0 && silent_since.is_none() {
            POLL_AT_END
        } else {
            POLL
        })
        .await;
    };
    printer.bar.done();
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_shows_remaining_pins_speed_and_time() {
        let progress = DrainProgress {
            pins_left: 3,
            bytes_left: 1_200_000_000,
            pins_done: 5,
            bytes_per_second: 10_000_000,
            seconds_left: Some(120),
            ..DrainProgress::default()
        };
        assert_eq!(so_far(&progress), "3 pins (1.2 GB) left, 5 pins handed over, 10 MB/s, about 2 minutes to go");
    }
}
