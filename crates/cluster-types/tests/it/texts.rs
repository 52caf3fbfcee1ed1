//! Tests texts and keys: CIDs, peers, addresses, times, durations, filters, queries.

use crate::values::*;
use cluster_types::pin_query::{options_from_query, options_to_query, parse_query};
use cluster_types::*;
use proptest::prelude::*;

proptest! {
    #[test]
    fn cids_are_read_back_from_texts_bytes_and_keys(one in cid(), other in cid()) {
        prop_assert_eq!(one.to_string().parse(), Ok(one));
        prop_assert_eq!(Cid::from_bytes(&one.to_bytes()), Ok(one));
        prop_assert_eq!(Cid::from_sort_key(&one.sort_key()), Ok(one));
        let mut text = Vec::new();
        one.write_text(&mut text);
        prop_assert_eq!(String::from_utf8(text), Ok(one.0.to_string()));
        let by_text = one.to_key_text().cmp(&other.to_key_text());
        prop_assert_eq!(one.sort_key().cmp(&other.sort_key()), by_text, "keys sort as the reference lists");
    }

    #[test]
    fn peers_and_addresses_are_read_back(peer in peer(), address in address()) {
        prop_assert_eq!(peer_id::parse(&peer.to_string()), Ok(peer));
        let parsed = cluster_types::address::parse(&address.to_string());
        prop_assert_eq!(parsed.map_err(|e| e.to_string()), Ok(address));
    }

    #[test]
    fn times_and_durations_are_read_back(time in time(), nanos in any::<i64>()) {
        prop_assert_eq!(time.to_string().parse(), Ok(time));
        prop_assert_eq!(GoDuration(nanos).to_string().parse(), Ok(GoDuration(nanos)));
    }

    /// All names of statuses. The name of a combined status covers its parts.
    #[test]
    fn filters_are_read_back(status in status()) {
        prop_assert_eq!(TrackerStatus::parse_filter(&status.to_string()), status);
    }

    /// Each origin has a peer ID, and times have no fraction of a second.
    #[test]
    fn options_are_read_back_from_a_query(options in options(), port in 1..60_000_u16, peer in peer()) {
        let origin: Multiaddr = format!("/ip4/10.0.0.1/tcp/{port}/p2p/{peer}").parse().expect("an address");
        // No pairs become an empty list. A pair without a key cannot be written.
        let metadata = Some(options.metadata.iter().flatten().filter(|(key, _)| !key.is_empty()).map(|(k, v)| (k.clone(), v.clone())).collect());
        let asked = PinOptions {
            origins: options.origins.as_ref().map(|_| vec![origin]),
            expire_at: options.expire_at.trunc_secs(),
            user_allocations: options.user_allocations.clone().filter(|peers| !peers.is_empty()),
            metadata,
            ..options
        };
        let read = options_from_query(&parse_query(&options_to_query(&asked)), Timestamp::from_unix(0, 0));
        prop_assert_eq!(read.map_err(|e| e.0), Ok(asked));
    }

    #[test]
    fn any_text_is_read_or_refused(text in text(), bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
        let _either = (text.parse::<Cid>(), text.parse::<Timestamp>(), text.parse::<GoDuration>());
        let _either = (text.parse::<IpfsPath>(), IpfsPath::parse_lenient(&text), peer_id::parse(&text));
        let _either = (cluster_types::address::parse(&text), TrackerStatus::parse_filter(&text));
        let _either = (Cid::from_bytes(&bytes), Cid::from_sort_key(&bytes));
    }

    /// One character of a valid text is changed.
    #[test]
    fn corrupted_text_does_not_cause_a_panic(
        cid in cid(), peer in peer(), address in address(), time in time(), nanos in any::<i64>(),
        at in any::<usize>(), byte in 0x20..0x7f_u8, end in any::<usize>(),
    ) {
        let spoil = |text: String| String::from_utf8_lossy(&spoiled(text.as_bytes(), at, byte, end)).into_owned();
        let _either = (spoil(cid.to_string()).parse::<Cid>(), peer_id::parse(&spoil(peer.to_string())));
        let _either = cluster_types::address::parse(&spoil(address.to_string()));
        let _either = (spoil(time.to_string()).parse::<Timestamp>(), spoil(GoDuration(nanos).to_string()).parse::<GoDuration>());
        let _either = Cid::from_sort_key(&spoiled(&cid.sort_key(), at, byte, end));
        let path = spoil(format!("/ipfs/{cid}/a b/é"));
        if let Ok(read) = path.parse::<IpfsPath>() {
            prop_assert_eq!(read.as_str().parse::<IpfsPath>(), Ok(read));
        }
    }
}
