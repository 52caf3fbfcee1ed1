//! Human-readable numbers and times, as in the reference (`go-humanize`).

use cluster_types::Timestamp;
use cluster_types::access::Actor;
use cluster_types::request::Owner;

/// A number of bytes with decimal units: `364 B`, `8.1 kB`, `10 GB`.
pub(crate) fn bytes(count: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    if count < 10 {
        return format!("{count} B");
    }
    let (mut value, mut unit) = (count as f64, 0);
    while value >= 1000.0 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    let rounded = (value * 10.0 + 0.5).floor() / 10.0;
    if rounded < 10.0 { format!("{rounded:.1} {}", UNITS[unit]) } else { format!("{rounded:.0} {}", UNITS[unit]) }
}

/// A number of things: `1 pin`, `3 pins`.
pub(crate) fn count(number: u64, thing: &str) -> String {
    if number == 1 { format!("1 {thing}") } else { format!("{number} {thing}s") }
}

/// The name of a peer among others, or its ID. Cloned machines have the same name; IDs differ at their ends.
pub(crate) fn peer<'a>(id: &str, name: &str, all_names: impl Iterator<Item = &'a str>) -> String {
    match name {
        "" => id.to_owned(),
        _ if all_names.filter(|other| *other == name).count() > 1 => {
            format!("{name} …{}", &id[id.len().saturating_sub(6)..])
        }
        _ => name.to_owned(),
    }
}

/// A length of time: `3 seconds`, `2 minutes`.
pub(crate) fn span(secs: u64) -> String {
    const MINUTE: u64 = 60;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;
    const WEEK: u64 = 7 * DAY;
    const MONTH: u64 = 30 * DAY;
    const YEAR: u64 = 12 * MONTH;
    let (number, unit) = match secs {
        1 => (1, "second"),
        _ if secs < MINUTE => (secs, "seconds"),
        _ if secs < 2 * MINUTE => (1, "minute"),
        _ if secs < HOUR => (secs / MINUTE, "minutes"),
        _ if secs < 2 * HOUR => (1, "hour"),
        _ if secs < DAY => (secs / HOUR, "hours"),
        _ if secs < 2 * DAY => (1, "day"),
        _ if secs < WEEK => (secs / DAY, "days"),
        _ if secs < 2 * WEEK => (1, "week"),
        _ if secs < MONTH => (secs / WEEK, "weeks"),
        _ if secs < 2 * MONTH => (1, "month"),
        _ if secs < YEAR => (secs / MONTH, "months"),
        _ if secs < 18 * MONTH => (1, "year"),
        _ if secs < 2 * YEAR => (2, "years"),
        _ if secs < 37 * YEAR => (secs / YEAR, "years"),
        _ => return "a long while".to_owned(),
    };
    format!("{number} {unit}")
}

/// The distance between two times: `3 seconds ago`, `2 minutes from now`.
pub(crate) fn relative(moment: Timestamp, now: Timestamp) -> String {
    let (label, distance) =
        if moment > now { ("from now", moment.saturating_since(now)) } else { ("ago", now.saturating_since(moment)) };
    match distance.as_secs() {
        0 => "now".to_owned(),
        secs => format!("{} {label}", span(secs)),
    }
}

/// Text such as `3 pins (1.2 GB)`. A size of 0 is not known.
pub(crate) fn pins(pins: u64, size_bytes: u64) -> String {
    match size_bytes {
        0 => count(pins, "pin"),
        size => format!("{} ({})", count(pins, "pin"), bytes(size)),
    }
}

/// The name of a tenant, as `--owner` takes it. Other owners keep their stored form, such as `upload:ann`.
pub(crate) fn owner(owner: &Owner) -> &str {
    owner.user_name().filter(|_| owner.is_user()).unwrap_or(owner.as_str())
}

/// Who has changed whose pin, as far as it is known: `user: ada`, `token: 1f…`, `owner: ann`.
pub(crate) fn people(by: &Actor, of: Option<&Owner>) -> Vec<String> {
    let parts = [("user", by.user.as_str()), ("token", &by.token), ("owner", of.map_or("", owner))];
    parts.iter().filter(|(_, text)| !text.is_empty()).map(|(label, text)| format!("{label}: {text}")).collect()
}

/// Why a drain waits, with the pins that this concerns.
pub(crate) fn waiting(waiting: &cluster_types::Waiting) -> String {
    match waiting.pins {
        0 => waiting.reason.clone(),
        pins => format!("{} (such as {}): {}", count(pins, "pin"), waiting.example, waiting.reason),
    }
}

/// What a drain that has ended has left at the daemon of its peer, or can have.
pub(crate) fn left_behind(progress: &cluster_types::DrainProgress) -> Option<String> {
    if progress.only_copies == 0 {
        return progress.waiting.last().filter(|it| it.pins + progress.pins_left == 0).map(waiting);
    }
    Some(format!(
        "its IPFS daemon has {} that the pinset lacks, and that no other peer has copied: see `ipfs pin ls` there before you \
         delete its data",
        count(progress.only_copies, "pin")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_rounded_as_the_reference_rounds_them() {
        let shown: Vec<String> = [0, 9, 10, 364, 8_100, 15_960, 9_996_441_285].map(bytes).to_vec();
        assert_eq!(shown, ["0 B", "9 B", "10 B", "364 B", "8.1 kB", "16 kB", "10 GB"]);
    }

    #[test]
    fn times_are_relative() {
        let at = |secs: i64| Timestamp::from_unix(1_000_000 + secs, 0);
        assert_eq!(relative(at(0), at(0)), "now");
        assert_eq!(relative(at(2), at(0)), "2 seconds from now");
        assert_eq!(relative(at(0), at(90)), "1 minute ago");
        assert_eq!(relative(at(0), at(86_400 * 3)), "3 days ago");
    }
}
