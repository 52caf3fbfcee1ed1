//! Tests JSON, msgpack and protocol buffers.

use crate::values::*;
use cluster_types::json::to_go_json;
use cluster_types::msgpack::{Pack, Unpack};
use cluster_types::*;
use proptest::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;

/// Writes a value as JSON and reads it again.
fn json<T: Serialize + DeserializeOwned>(value: &T) -> Result<T, String> {
    let bytes = to_go_json(value);
    serde_json::from_slice(&bytes).map_err(|error| format!("{error}: {}", String::from_utf8_lossy(&bytes)))
}

/// Reads bytes that are almost a value. If they are accepted, the value can be written again.
fn reads_json<T: Serialize + DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) {
    if let Ok(value) = serde_json::from_slice::<T>(bytes) {
        let _written = to_go_json(&value);
    }
}

fn reads_msgpack<T: Pack + Unpack + PartialEq + Debug>(bytes: &[u8]) {
    if let Ok(value) = T::from_msgpack(bytes) {
        let _written = value.to_msgpack();
    }
}

/// The pin without the parts that the stored form leaves out.
fn as_stored(pin: Pin) -> Pin {
    let options = pin.options;
    let secs = |time: Timestamp| if time.unix_secs() > 0 { time.trunc_secs() } else { Timestamp::ZERO };
    Pin {
        options: PinOptions {
            user_allocations: None,
            mode: PinMode::from_max_depth(pin.max_depth),
            expire_at: secs(options.expire_at),
            origins: Some(options.origins.unwrap_or_default()),
            metadata: options.metadata.filter(|metadata| !metadata.is_empty()),
            ..options
        },
        timestamp: secs(pin.timestamp),
        ..pin
    }
}

proptest! {
    #[test]
    fn pins_are_read_back_from_every_form(pin in pin()) {
        prop_assert_eq!(json(&pin), Ok(pin.clone()));
        prop_assert_eq!(packed(&pin), Ok(pin.clone()));
        prop_assert_eq!(Pin::from_proto(&pin.to_proto(), None), Ok(as_stored(pin.clone())));
        prop_assert_eq!(as_stored(pin.clone()).to_proto(), pin.to_proto());
    }

    /// Peers send `retry_at` to each other, but lists for clients do not contain it.
    #[test]
    fn statuses_are_read_back_from_every_form(info in pin_info()) {
        prop_assert_eq!(packed(&info), Ok(info.clone()));
        let mut global = GlobalPinInfo::default();
        global.add(PinInfo { status: PinInfoShort { retry_at: None, ..info.status.clone() }, ..info.clone() });
        prop_assert_eq!(json(&global), Ok(global.clone()));
        let mut line = Vec::new();
        info.write_global_json(&mut line);
        prop_assert_eq!(serde_json::from_slice::<GlobalPinInfo>(&line).map_err(|e| e.to_string()), Ok(global));
    }

    #[test]
    fn peer_reports_round_trip(info in peer_info(), gc in repo_gc(), size in any::<(u64, u64)>()) {
        prop_assert_eq!(json(&info), Ok(info.clone()));
        prop_assert_eq!(packed(&info), Ok(info.clone()));
        prop_assert_eq!(json(&gc), Ok(gc.clone()));
        prop_assert_eq!(packed(&gc), Ok(gc.clone()));
        let stat = RepoStat { repo_size: size.0, storage_max: size.1 };
        prop_assert_eq!((json(&stat), packed(&stat)), (Ok(stat), Ok(stat)));
        let all = GlobalRepoGc { peer_map: [(gc.peer, gc)].into() };
        prop_assert_eq!(json(&all), Ok(all.clone()));
    }

    #[test]
    fn metrics_alerts_and_graphs_are_read_back(metric in metric(), triggered_at in time(), graph in graph()) {
        prop_assert_eq!(json(&metric), Ok(metric.clone()));
        prop_assert_eq!(packed(&metric), Ok(metric.clone()));
        let alert = Alert { metric, triggered_at };
        prop_assert_eq!(json(&alert), Ok(alert.clone()));
        prop_assert_eq!(json(&graph), Ok(graph.clone()));
    }

    #[test]
    fn corrupted_values_do_not_cause_a_panic(
        pin in pin(), info in pin_info(), peer in peer_info(), gc in repo_gc(), metric in metric(),
        at in any::<usize>(), byte in any::<u8>(), end in any::<usize>(),
    ) {
        let spoil = |bytes: Vec<u8>| spoiled(&bytes, at, byte, end);
        let _either = Pin::from_proto(&spoil(pin.to_proto()), None);
        reads_json::<Pin>(&spoil(to_go_json(&pin)));
        reads_msgpack::<Pin>(&spoil(pin.to_msgpack()));
        let mut line = Vec::new();
        info.write_global_json(&mut line);
        reads_json::<GlobalPinInfo>(&spoil(line));
        reads_msgpack::<PinInfo>(&spoil(info.to_msgpack()));
        reads_json::<PeerInfo>(&spoil(to_go_json(&peer)));
        reads_msgpack::<PeerInfo>(&spoil(peer.to_msgpack()));
        reads_json::<RepoGc>(&spoil(to_go_json(&gc)));
        reads_msgpack::<RepoGc>(&spoil(gc.to_msgpack()));
        reads_json::<Metric>(&spoil(to_go_json(&metric)));
        reads_msgpack::<Metric>(&spoil(metric.to_msgpack()));
    }
}
