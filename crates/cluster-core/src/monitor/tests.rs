//! Tests metrics that arrive, expire, or come from a wrong clock.

use super::*;
use cluster_types::Timestamp;

/// The time of our clock after this many seconds of real time.
fn at(secs: f64) -> Time {
    Time { mono: Duration::from_secs_f64(secs), wall: wall(secs) }
}

fn wall(secs: f64) -> Timestamp {
    Timestamp::from_unix_nanos(1_000_000_000_000_000 + (secs * 1e9) as i64)
}

fn metric(peer: PeerId, expire: Timestamp) -> Metric {
    Metric {
        name: "ping".into(),
        peer,
        value: String::new(),
        expire,
        valid: true,
        weight: 0,
        partitionable: false,
        received_at: Timestamp::ZERO,
    }
}

/// A ping that is valid for 30 s. It is sent at `sent` by a clock that is `ahead` seconds ahead.
fn ping(peer: PeerId, sent: f64, ahead: f64) -> Metric {
    metric(peer, wall(1_000.0 + sent + ahead + 30.0))
}

/// Like [`ping`], but with the send time, which this program includes.
fn clock_metric(peer: PeerId, sent: f64, ahead: f64) -> Metric {
    Metric { received_at: wall(1_000.0 + sent + ahead), ..ping(peer, sent, ahead) }
}

/// Sends a ping every 15 s, beginning at 0. Each arrives at once.
fn pings(metrics: &mut Metrics, peer: PeerId, count: u32, ahead: f64) {
    for number in 0..count {
        let sent = f64::from(number) * 15.0;
        metrics.add(ping(peer, sent, ahead), ClockOf::Sender, at(1_000.0 + sent));
    }
}

#[test]
fn a_silent_peer_is_reported_once_per_outage() {
    let (peer, mut metrics) = (PeerId::random(), Metrics::default());
    pings(&mut metrics, peer, 4, 0.0);

    assert_eq!(metrics.latest("ping", at(1_074.9)).len(), 1);
    assert_eq!(metrics.expired(at(1_074.9)).len(), 0);
    assert_eq!(metrics.expired(at(1_075.1)).len(), 1);
    assert_eq!(metrics.expired(at(1_076.0)).len(), 0);
    assert_eq!(metrics.latest("ping", at(1_076.0)).len(), 0);

    metrics.add(ping(peer, 80.0, 0.0), ClockOf::Sender, at(1_080.0));
    assert_eq!(metrics.latest("ping", at(1_081.0)).len(), 1);
    assert_eq!(metrics.expired(at(1_120.0)).len(), 1);
    assert!(metrics.latest_for("ping", &peer).is_some());
}

/// Whatever its clock shows, a peer is a member while it sends pings, and no longer 30 s after its last one.
#[test]
fn a_wrong_clock_neither_drops_a_peer_nor_keeps_it() {
    for ahead in [-86_400.0, -300.0, -40.0, -10.0, 0.0, 10.0, 40.0, 300.0, 86_400.0] {
        let (peer, mut metrics) = (PeerId::random(), Metrics::default());
        for number in 0..8_u32 {
            let sent = f64::from(number) * 15.0;
            metrics.add(ping(peer, sent, ahead), ClockOf::Sender, at(1_000.0 + sent));
            assert_eq!(metrics.latest("ping", at(1_000.0 + sent + 14.9)).len(), 1, "{ahead} s, ping {number}");
            assert_eq!(metrics.expired(at(1_000.0 + sent + 14.9)).len(), 0, "{ahead} s, ping {number}");
        }
        let last = 1_000.0 + 7.0 * 15.0;
        let alive = |after: f64| metrics.latest("ping", at(last + after)).len();
        // A small difference is tolerated, because the metric is renewed in time anyway.
        let lifetime = if (-10.0..=7.5).contains(&ahead) { 30.0 + ahead } else { 30.0 };
        assert_eq!((alive(lifetime - 0.1), alive(lifetime + 0.1)), (1, 0), "{ahead} s");
    }
}

#[test]
fn clock_skew_is_reported_once_and_listed_while_it_lasts() {
    let (peer, mut metrics) = (PeerId::random(), Metrics::default());
    let mut news = Vec::new();
    for number in 0..8_u32 {
        let sent = f64::from(number) * 15.0;
        news.extend(metrics.add(ping(peer, sent, 300.0), ClockOf::Sender, at(1_000.0 + sent)));
    }

    let ahead = |skew: &Skew| skew.ahead_nanos / 1_000_000_000;
    assert_eq!(news.iter().map(ahead).collect::<Vec<_>>(), [300]);
    assert_eq!(metrics.skews(at(1_110.0)).get(&peer).map(ahead), Some(300));
    assert!(metrics.skews(at(1_140.0)).is_empty(), "a peer that is gone has no clock");

    // The clock is corrected, which sets it back by five minutes.
    for number in 0..8_u32 {
        let sent = 150.0 + f64::from(number) * 15.0;
        metrics.add(ping(peer, sent, 0.0), ClockOf::Sender, at(1_000.0 + sent));
    }
    assert!(metrics.skews(at(1_256.0)).is_empty());
    assert_eq!(metrics.latest("ping", at(1_256.0)).len(), 1);
}

/// Peers that start one after the other greet each other, and so renew their pings early. That must not look like clock
/// skew, or drop peers with a long ping lifetime from the members.
#[test]
fn the_lifetime_of_a_metric_with_a_send_time_does_not_depend_on_renewals() {
    for (ahead, lifetime) in [(0.0, 120.0), (-300.0, 120.0), (300.0, 1_800.0)] {
        let (peer, mut metrics) = (PeerId::random(), Metrics::default());
        let mut news = Vec::new();
        let sent = [0.0, 7.0, 14.0, 21.0, 28.0, 35.0, 42.0, 60.0];
        for sent in sent {
            let clock_metric = clock_metric(peer, sent, ahead);
            let ping = Metric {
                expire: clock_metric.received_at.saturating_add(Duration::from_secs_f64(lifetime)),
                ..clock_metric
            };
            news.extend(metrics.add(ping, ClockOf::Sender, at(1_000.0 + sent)));
            let alive = |after: f64| metrics.latest("ping", at(1_000.0 + sent + after)).len();
            assert_eq!((alive(lifetime - 0.1), alive(lifetime + 0.1)), (1, 0), "{ahead} s, after {sent} s");
        }
        assert_eq!(news.len(), usize::from(ahead != 0.0), "{news:?}");
    }
}

/// One message that was on its way for long says nothing about its sender's clock.
#[test]
fn a_delay_is_not_mistaken_for_clock_skew() {
    let (peer, mut metrics) = (PeerId::random(), Metrics::default());
    for (sent, delay) in [(0.0, 5.0), (15.0, 5.0), (30.0, 0.1), (45.0, 9.0), (60.0, 9.0)] {
        let news = metrics.add(clock_metric(peer, sent, 0.0), ClockOf::Sender, at(1_000.0 + sent + delay));
        assert!(news.is_none(), "{news:?}");
    }
}

/// A new member is recorded before its first ping, by our clock. If its clock is behind, its pings look older than that
/// record. They must still count, or it would be dropped after 30 s.
#[test]
fn a_new_member_whose_clock_is_behind_stays_a_member() {
    let (peer, mut metrics) = (PeerId::random(), Metrics::default());
    metrics.add(ping(peer, 0.0, 0.0), ClockOf::Ours, at(1_000.0));
    for number in 1..8_u32 {
        let sent = f64::from(number) * 15.0;
        metrics.add(ping(peer, sent, -120.0), ClockOf::Sender, at(1_000.0 + sent));
        assert_eq!(metrics.latest("ping", at(1_000.0 + sent + 14.9)).len(), 1, "ping {number}");
    }
}

#[test]
fn a_peer_whose_clock_is_set_back_stays_a_member() {
    let (peer, mut metrics) = (PeerId::random(), Metrics::default());
    for number in 0..16_u32 {
        let (sent, ahead) = (f64::from(number) * 15.0, if number < 8 { 0.0 } else { -3_900.0 });
        metrics.add(clock_metric(peer, sent, ahead), ClockOf::Sender, at(1_000.0 + sent));
        assert_eq!(metrics.latest("ping", at(1_000.0 + sent + 29.9)).len(), 1, "ping {number}");
    }
}

/// A daemon that answers slowly must not make a clock look wrong.
#[test]
fn clocks_are_read_from_pings_alone() {
    let (peer, mut metrics) = (PeerId::random(), Metrics::default());
    for number in 0..8_u32 {
        let sent = f64::from(number) * 25.0;
        let slow = Metric { name: "freespace".into(), ..ping(peer, sent, 0.0) };
        assert_eq!(metrics.add(slow, ClockOf::Sender, at(1_000.0 + sent)).map(|skew| skew.ahead_nanos), None);
    }
    assert!(metrics.skews(at(1_180.0)).is_empty());
}

/// A peer that starts, or meets others, sends several pings in a row. That does not mean that they have a short
/// lifetime.
#[test]
fn early_renewals_do_not_shorten_the_lifetime() {
    for ahead in [0.0, 100.0, -100.0] {
        let (peer, mut metrics) = (PeerId::random(), Metrics::default());
        let sent: Vec<f64> = [0.0, 1.0, 2.0, 3.0, 4.0, 5.0, 20.0, 21.0, 22.0, 37.0, 52.0].into();
        for sent in &sent {
            metrics.add(ping(peer, *sent, ahead), ClockOf::Sender, at(1_000.0 + sent));
        }
        let alive = |after: f64| metrics.latest("ping", at(1_052.0 + after)).len();
        assert_eq!((alive(29.9), alive(30.1)), (1, 0), "{ahead} s");
    }
}

/// A peer that starts also greets others between its pings. The intervals of these greetings must not be mistaken for
/// those of pings.
#[test]
fn greetings_are_not_mistaken_for_clock_skew() {
    let (peer, mut metrics) = (PeerId::random(), Metrics::default());
    for sent in [0.0, 0.9, 1.8, 3.8, 5.8, 7.8] {
        let ping = metric(peer, wall(1_000.0 + sent + 4.0));
        let news = metrics.add(ping, ClockOf::Sender, at(1_000.0 + sent));
        assert!(news.is_none(), "after {sent} s: {news:?}");
    }
}

#[test]
fn late_and_duplicate_metrics_are_ignored() {
    let (peer, mut metrics) = (PeerId::random(), Metrics::default());
    metrics.add(ping(peer, 0.0, 0.0), ClockOf::Sender, at(1_000.0));
    metrics.add(Metric { value: "new".into(), ..ping(peer, 15.0, 0.0) }, ClockOf::Sender, at(1_015.0));

    metrics.add(Metric { value: "old".into(), ..ping(peer, 10.0, 0.0) }, ClockOf::Sender, at(1_016.0));
    metrics.add(Metric { value: "again".into(), ..ping(peer, 15.0, 0.0) }, ClockOf::Sender, at(1_040.0));

    assert_eq!(metrics.latest_for("ping", &peer).map(|m| m.value.as_str()), Some("new"));
    assert_eq!(metrics.latest("ping", at(1_046.0)).len(), 0, "a message that is sent again keeps nobody alive");
}

#[test]
fn changing_the_local_wall_clock_does_not_affect_membership() {
    let (peer, mut metrics) = (PeerId::random(), Metrics::default());
    pings(&mut metrics, peer, 4, 0.0);
    let set = Time { wall: at(90_000.0).wall, ..at(1_050.0) };

    assert_eq!(metrics.latest("ping", set).len(), 1);
}

#[test]
fn a_local_metric_is_valid_until_its_own_expiry_time() {
    let (peer, mut metrics) = (PeerId::random(), Metrics::default());
    metrics.add(metric(peer, at(1_005.0).wall), ClockOf::Ours, at(1_000.0));

    assert_eq!(metrics.latest("ping", at(1_004.9)).len(), 1);
    assert_eq!(metrics.latest("ping", at(1_005.1)).len(), 0);
}

#[test]
fn windows_names_and_memory_are_bounded() {
    let (mut peer, mut metrics) = (PeerId::random(), Metrics::default());
    for number in 0..3_000_u32 {
        let now = at(1_000.0 + f64::from(number));
        metrics.add(ping(peer, f64::from(number), 0.0), ClockOf::Sender, now);
        let name = format!("name {number}");
        metrics.add(Metric { name, ..ping(peer, f64::from(number), 0.0) }, ClockOf::Sender, now);
        if number == 1_000 {
            assert_eq!(metrics.names().len(), NAMES_OF_PEER_MAX, "one peer leaves room for others");
            assert_eq!(metrics.windows["ping"][&peer].arrivals.len(), WINDOW);
        }
        if number > 1_000 {
            peer = PeerId::random();
        }
    }
    assert_eq!(metrics.names().len(), NAMES_MAX);

    metrics.expired(at(100_000.0));
    assert!(metrics.windows.is_empty() && metrics.missed.is_empty());
}
