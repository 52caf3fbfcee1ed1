//! Checks that hold for requests and records in protobuf and JSON, whatever bytes are read. The programs in `fuzz/` use
//! this file too.

use cluster_types::follow::Followed;
use cluster_types::request::pin_part;
use cluster_types::{Owner, Pin, PinOptions, Requests, StateEntry};

/// Each kind of entry, in both forms.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let mut pin =
        Pin::new("bafkqaaa".parse().expect("a CID"), PinOptions { name: "n".into(), ..PinOptions::default() });
    let mut requests = Requests::shared(pin.clone());
    Followed::default().set(&mut pin.options, "/ipns/a");
    requests.by_owner.insert(Owner::followed("/ipns/a"), pin.clone());
    let forms = |entry: StateEntry| {
        let mut line = Vec::new();
        entry.write_line(&mut line);
        [line, entry.to_proto()]
    };
    [pin.into(), requests.into(), StateEntry::Record("key".into(), vec![1, 2])].map(forms).concat()
}

/// Panics if an entry is read that cannot be stored and read again.
pub(crate) fn check(bytes: &[u8]) {
    let read =
        [StateEntry::from_proto(bytes).ok(), serde_json::from_slice(bytes).ok(), StateEntry::record_from_json(bytes)];
    for entry in read.into_iter().flatten() {
        // Storing cuts times to seconds.
        let entry = StateEntry::from_proto(&entry.to_proto()).expect("it reads what it wrote");
        let stored = entry.to_proto();
        assert_eq!(StateEntry::from_proto(&stored).map(|read| read.to_proto()).as_ref(), Ok(&stored));
        assert!(entry.into_pin().is_none_or(|pin| pin.to_proto() == pin_part(&stored)));
    }
}
