//! Lists for people at a terminal: usual values are left out, columns are aligned, and lines are not longer than the
//! terminal is wide. Programs get the reference's texts instead.

use super::human;
use super::text::{date, progress, status_word};
use cluster_cli::terminal::{cell, cut, harmless};
use cluster_types::copies::{self, Counting, PeerCopy};
use cluster_types::{GlobalPinInfo, Pin, PinInfoShort, PinMode, PinType, Timestamp};

/// Width of a CID of version 1, in columns.
const CID: usize = 59;

/// Width of the allocations column: `2 of 2--3`, `everywhere`.
const HOLDERS: usize = 10;

/// Width of a size: `999 MB`.
const SIZE: usize = 6;

/// Width of a date.
const DAY: usize = 10;

/// A name is shown only if it has at least this many columns.
const NAME: usize = 12;

/// Shows a pin in one line. The CID comes first and is never cut, because people copy it. Which other columns there are
/// depends only on the width of the terminal, so that all lines are aligned.
pub(super) fn pin(pin: &Pin, size: Option<String>, columns: usize) -> String {
    let mut line = cell(&pin.cid.to_string(), CID);
    let mut left = columns.saturating_sub(CID);
    for (width, text) in
        size.map(|size| (SIZE, size)).into_iter().chain([(HOLDERS, holders(pin)), (DAY, day(pin.timestamp))])
    {
        if left >= width + 2 + NAME + 2 {
            line.push_str("  ");
            line.push_str(&cell(&text, width));
            left -= width + 2;
        }
    }
    if left > NAME + 2 {
        line.push_str("  ");
        line.push_str(&cut(&name(pin), left - 2));
    }
    format!("{}\n", line.trim_end())
}

fn day(moment: Timestamp) -> String {
    date(moment, "-").split(' ').next().unwrap_or_default().to_owned()
}

fn holders(pin: &Pin) -> String {
    let options = &pin.options;
    match pin.is_everywhere() {
        true => "everywhere".into(),
        false => format!(
            "{} of {}--{}",
            pin.allocations.len(),
            options.replication_factor_min,
            options.replication_factor_max
        ),
    }
}

/// The name. If something about the pin is unusual, that comes first.
fn name(pin: &Pin) -> String {
    let mut unusual = Vec::new();
    if pin.kind != PinType::Data {
        unusual.push(pin.kind.as_str().to_owned());
    } else if pin.options.mode == PinMode::Direct {
        unusual.push("direct".into());
    }
    if !pin.options.expire_at.is_zero() {
        unusual.push(format!("until {}", day(pin.options.expire_at)));
    }
    match unusual.is_empty() {
        true => pin.options.name.clone(),
        false => format!("({}) {}", unusual.join(", "), pin.options.name),
    }
}

/// The status of a pin: one line for each peer, and one for each error. Errors are never cut.
pub(super) fn status(info: &GlobalPinInfo, columns: usize) -> String {
    let cid = info.cid.map_or_else(|| "b".to_owned(), |cid| cid.to_string());
    let mut out = match info.name.as_str() {
        "" => format!("{cid}:\n"),
        name => format!("{cid} | {}:\n", cut(name, columns.saturating_sub(cid.len() + 4).max(NAME))),
    };
    // If the pin is allocated to certain peers, some of which do not hold it, the count says so. A follower, and
    // `--local`, report only one peer.
    let allocations =
        info.allocations.as_ref().filter(|peers| peers.iter().all(|peer| info.peer_map.contains_key(peer)));
    let pinned = copies::count(&PeerCopy::all(info), Counting::Staying);
    if let Some(wanted) = allocations.map(Vec::len).filter(|wanted| pinned < *wanted) {
        out.push_str(&format!("    {pinned} of {wanted} copies\n"));
    }
    let mut peers: Vec<_> = info.peer_map.iter().map(|(peer, info)| (peer.to_string(), info)).collect();
    peers.sort_by(|a, b| a.0.cmp(&b.0));
    let all_names = || peers.iter().map(|(_, info)| &*info.peername);
    let name = |(peer, info): &(String, &PinInfoShort)| human::peer(peer, &info.peername, all_names());
    let widest = |texts: &mut dyn Iterator<Item = usize>| texts.max().unwrap_or(0);
    let names = widest(&mut peers.iter().map(|peer| name(peer).chars().count())).min(columns / 3);
    let words = widest(&mut peers.iter().map(|(_, info)| status_word(info.status).len()));
    for peer in &peers {
        let info = peer.1;
        let (name, word) = (cell(&name(peer), names), cell(&status_word(info.status), words));
        let more = info.progress.map(progress).unwrap_or_default();
        let tried = if info.attempt_count > 1 { format!(", {} attempts", info.attempt_count) } else { String::new() };
        out.push_str(&format!("    > {name}  {word}  {}{tried}{more}\n", date(info.timestamp, "-")));
        if !info.error.is_empty() {
            out.push_str(&format!("      {}\n", harmless(&info.error)));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{PinOptions, TrackerStatus};

    const CID_0: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

    #[test]
    fn a_pin_takes_one_line_of_any_terminal() {
        let options = PinOptions {
            name: "a name that is long enough for every terminal, or so it seems".into(),
            ..PinOptions::default()
        };
        let mut one = Pin::new(CID_0.parse().expect("a CID"), options);
        one.timestamp = Timestamp::from_unix(1_795_337_809, 5);
        one.options.replication_factor_min = 1;
        one.options.replication_factor_max = 2;

        for columns in [60, 80, 100, 120] {
            let line = pin(&one, None, columns);
            assert!(line.starts_with(CID_0) && line.trim_end().chars().count() <= columns, "{columns}: {line}");
        }
        assert_eq!(
            pin(&one, None, 120),
            format!("{CID_0}               0 of 1--2   2026-11-22  a name that is long enough for eve…\n")
        );
        assert!(pin(&one, None, 80).ends_with("  a name that is lon…\n"));
    }

    #[test]
    fn errors_are_shown_in_full_and_usual_values_are_omitted() {
        let error = "a long text ".repeat(20);
        let peer = |name: &str, status, error: &str| {
            let short = PinInfoShort { peername: name.into(), status, error: error.into(), ..PinInfoShort::default() };
            (cluster_types::PeerId::random(), short)
        };
        let peers = [peer("peer0", TrackerStatus::PINNED, ""), peer("p", TrackerStatus::PIN_ERROR, &error)];
        let allocations = Some(peers.iter().map(|(id, _)| *id).collect());
        let mut info = GlobalPinInfo { peer_map: peers.into(), allocations, ..GlobalPinInfo::default() };
        let text = status(&info, 80);

        assert!(text.contains("    1 of 2 copies\n"), "{text}");
        assert!(text.contains("    > peer0  PINNED     -\n") && text.contains("    > p      PIN_ERROR  -\n"), "{text}");
        assert!(text.contains(&error));

        info.peer_map.pop_first();
        assert!(!status(&info, 80).contains("copies"), "the other peer was not asked");
    }

    #[test]
    fn peers_with_the_same_name_get_the_ends_of_their_ids() {
        let peers = [(); 2].map(|()| {
            (cluster_types::PeerId::random(), PinInfoShort { peername: "vm".into(), ..PinInfoShort::default() })
        });
        let text = status(&GlobalPinInfo { peer_map: peers.clone().into(), ..GlobalPinInfo::default() }, 80);

        for id in peers.map(|(id, _)| id.to_string()) {
            assert!(text.contains(&format!("> vm …{}", &id[id.len() - 6..])), "{text}");
        }
    }
}
