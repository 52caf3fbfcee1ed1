//! Prepares the pins of an import, before any existing data is changed: reads and checks them, and sorts them into the
//! listing order.
//!
//! The sorting makes the import fast, because a sorted store writes rows fastest in their order. The pins are sorted in
//! parts ("runs"), which are written to a temporary file one after the other, and merged when they are read back. If
//! all pins fit into one run, they keep their own order: the DAG is then the same as after an import by the reference.

pub(crate) mod overrides;
pub(crate) mod reader;

use self::reader::PinReader;
use crate::ports::SystemClock;
use crate::state::{OfflineError, Overrides};
use cluster_component::ports::Clock;
use cluster_core::pinset::requests;
use cluster_types::cid::CidError;
use cluster_types::{Cid, Pin, Requests, StateEntry, Timestamp};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, mpsc};

/// The size of a run, in bytes.
const RUN_BYTES: usize = 16 << 20;

/// How many bytes of each run are read at a time. An import of 100 million pins has some 2,000 runs.
const READ_AHEAD: usize = 32 << 10;

/// How many parts of the pins can wait for the next thread, and how many rows a sorted part has.
const PARTS_AHEAD: usize = 4;
const PART_ROWS: usize = 1_000;

/// The valid pins of an import. Each CID comes only once: if the input has several pins of it, they are [`combined`].
#[derive(Debug)]
pub(crate) struct Checked {
    file: File,
    /// Where each run ends.
    ends: Vec<u64>,
    /// How many pins were read, including several pins of the same CID.
    pub(crate) count: u64,
    /// The records, which only a backup of raft has.
    pub(crate) records: Vec<StateEntry>,
}

/// The pins with a request whose expiry has passed. It can have been renewed since the export.
#[derive(Default)]
struct Expired {
    pins: u64,
    example: Option<Cid>,
}

impl Expired {
    fn note(&mut self, entry: &StateEntry, now: Timestamp) {
        let has_ended = |pin: &Pin| !pin.kind.is_part() && pin.is_expired(now);
        let counts = match entry {
            StateEntry::Pin(pin) => has_ended(pin),
            StateEntry::Requests(requests) => requests.by_owner.values().any(has_ended),
            StateEntry::Record(..) => false,
        };
        if counts {
            self.pins += 1;
            self.example = self.example.or(entry.cid());
        }
    }

    fn warn(&self) {
        let Some(example) = self.example else { return };
        tracing::warn!(
            pins = self.pins,
            %example,
            "the import has expired requests, which the peer removes after its start: if they were renewed since the \
             export, restore them with `ipfs-cluster-ctl pin restore` before the next garbage collection"
        );
    }
}

impl Checked {
    /// Reads all pins of the input. Another thread sorts and writes them meanwhile.
    pub(crate) fn read(input: &mut dyn Read, overrides: &Overrides) -> Result<Self, OfflineError> {
        let mut values = PinReader::new(cluster_component::text::utf8_reader(input)?);
        std::thread::scope(|scope| {
            let (read, pins) = mpsc::sync_channel(PARTS_AHEAD);
            let writing = scope.spawn(move || write_runs(pins, overrides));
            let (mut more, mut records) = (true, Vec::new());
            let now = SystemClock::new().now().wall;
            let mut expired = Expired::default();
            while more {
                let mut part = Vec::new();
                more = values.next_pins(&mut |entry| match entry {
                    StateEntry::Record(..) => records.push(entry),
                    pin => part.push(pin),
                })?;
                part.iter().for_each(|entry| expired.note(entry, now));
                if read.send(part).is_err() {
                    break; // It could not be written. The result says why.
                }
            }
            drop(read);
            expired.warn();
            let written = writing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            written.map(|(file, ends)| Self { file, ends, count: values.pins(), records })
        })
    }

    /// Whether the pins come in the order of their sort keys. Few pins keep their own order.
    pub(crate) fn is_sorted(&self) -> bool {
        self.ends.len() > 1
    }

    /// Returns the pins in the form in which they are stored.
    pub(crate) fn into_rows(self) -> Result<impl Iterator<Item = Result<(Cid, Vec<u8>), OfflineError>>, OfflineError> {
        let (file, mut begin) = (Arc::new(self.file), 0);
        let mut merged = Merged { runs: Vec::with_capacity(self.ends.len()), heads: BinaryHeap::new() };
        for (number, end) in self.ends.into_iter().enumerate() {
            let run = Run { file: Arc::clone(&file), at: begin, end };
            merged.runs.push(BufReader::with_capacity(READ_AHEAD, run));
            merged.take_up(number)?;
            begin = end;
        }
        let mut rows = merged.map(|row| {
            let (key, pin) = row?;
            let damaged = |e: CidError| io::Error::other(format!("a row of the sorted import is damaged: {e}"));
            Ok((Cid::from_sort_key(&key).map_err(damaged)?, pin))
        });
        // They are merged in a thread of its own, which ends with the iterator.
        let (merged, parts) = mpsc::sync_channel(PARTS_AHEAD);
        let mut merging = Some(std::thread::spawn(move || {
            loop {
                let part: Vec<_> = rows.by_ref().take(PART_ROWS).collect();
                if part.is_empty() || merged.send(part).is_err() {
                    return;
                }
            }
        }));
        // A panic there must not look like the end of the pins.
        let end = std::iter::from_fn(move || {
            merging.take()?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            None
        });
        Ok(parts.into_iter().flatten().chain(end))
    }
}

/// Sorts the pins into runs, and writes these to a temporary file. Returns the file, and where each run ends.
fn write_runs(parts: mpsc::Receiver<Vec<StateEntry>>, overrides: &Overrides) -> Result<(File, Vec<u64>), OfflineError> {
    let (mut rows, mut bytes) = (Vec::new(), 0);
    let (mut out, mut ends) = (BufWriter::with_capacity(256 << 10, tempfile::tempfile()?), Vec::new());
    for mut pin in parts.into_iter().flatten() {
        if bytes >= RUN_BYTES {
            write_run(&sorted(std::mem::take(&mut rows)), &mut out)?;
            ends.push(out.stream_position()?);
            bytes = 0;
        }
        overrides.apply(&mut pin);
        let Some(cid) = pin.cid() else { continue };
        let row = (cid.sort_key(), pin.to_proto());
        bytes += row.0.len() + row.1.len() + size_of_val(&row);
        rows.push(row);
    }
    write_run(&if ends.is_empty() { as_they_came(rows) } else { sorted(rows) }, &mut out)?;
    ends.push(out.stream_position()?);
    Ok((out.into_inner().map_err(io::IntoInnerError::into_error)?, ends))
}

/// The sort key of a pin, and the pin in its stored form.
type Row = (Vec<u8>, Vec<u8>);

/// The stored form of two pins of one CID.
fn combined(earlier: &[u8], later: Vec<u8>) -> Vec<u8> {
    match [earlier, &later].map(|stored| Requests::from_proto(stored, None)) {
        [Ok(of_earlier), Ok(of_later)] => requests::joined(of_earlier, of_later).to_proto().unwrap_or(later),
        _ => later,
    }
}

/// Sorts the pins by their keys. Several pins of one CID become one.
fn sorted(mut rows: Vec<Row>) -> Vec<Row> {
    // The sort is stable, so pins of the same CID keep their order.
    rows.sort_by(|a, b| a.0.cmp(&b.0));
    rows.dedup_by(|later, earlier| {
        let same = later.0 == earlier.0;
        if same {
            earlier.1 = combined(&earlier.1, std::mem::take(&mut later.1));
        }
        same
    });
    rows
}

/// Keeps the pins in their order. Several pins of one CID become one, in the place of the first.
fn as_they_came(rows: Vec<Row>) -> Vec<Row> {
    let mut places = BTreeMap::<Vec<u8>, usize>::new();
    let mut kept: Vec<Row> = Vec::with_capacity(rows.len());
    for row in rows {
        match places.get(&row.0) {
            Some(place) => kept[*place].1 = combined(&kept[*place].1, row.1),
            None => {
                places.insert(row.0.clone(), kept.len());
                kept.push(row);
            }
        }
    }
    kept
}

fn write_run(rows: &[Row], out: &mut impl Write) -> io::Result<()> {
    for (key, pin) in rows {
        for part in [key, pin] {
            let length = u32::try_from(part.len()).map_err(io::Error::other)?;
            out.write_all(&length.to_be_bytes())?;
            out.write_all(part)?;
        }
    }
    Ok(())
}

/// One run in the temporary file.
struct Run {
    file: Arc<File>,
    at: u64,
    end: u64,
}

impl Read for Run {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.end - self.at).unwrap_or(usize::MAX).min(into.len());
        let read = self.file.read_at(&mut into[..left], self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}

fn read_part(run: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    run.read_exact(&mut length)?;
    let mut part = vec![0; u32::from_be_bytes(length) as usize];
    run.read_exact(&mut part)?;
    Ok(part)
}

/// The next row of a run. The smallest key comes first; of equal keys, the one in the earliest run.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    key: Vec<u8>,
    run: usize,
    pin: Vec<u8>,
}

/// Merges all runs.
struct Merged {
    runs: Vec<BufReader<Run>>,
    heads: BinaryHeap<Reverse<Head>>,
}

impl Merged {
    /// Reads the next row of a run, if there is one.
    fn take_up(&mut self, number: usize) -> io::Result<()> {
        let run = &mut self.runs[number];
        if !run.fill_buf()?.is_empty() {
            let head = Head { key: read_part(run)?, run: number, pin: read_part(run)? };
            self.heads.push(Reverse(head));
        }
        Ok(())
    }
}

impl Iterator for Merged {
    type Item = io::Result<Row>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut row: Option<Row> = None;
        while self.heads.peek().is_some_and(|next| row.as_ref().is_none_or(|row| row.0 == next.0.key)) {
            let Reverse(Head { key, run, pin }) = self.heads.pop()?;
            if let Err(error) = self.take_up(run) {
                return Some(Err(error));
            }
            row = Some(match row {
                Some((_, earlier)) => (key, combined(&earlier, pin)),
                None => (key, pin),
            });
        }
        row.map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::reader::{INPUT_BYTES, PIN_BYTES_MAX};
    use super::*;
    use cluster_types::{Owner, PinMode, PinOptions, PinType};
    use proptest::prelude::*;

    fn rows(input: &(impl AsRef<[u8]> + ?Sized)) -> Result<Vec<(Cid, Pin)>, OfflineError> {
        let checked = Checked::read(&mut input.as_ref(), &Overrides::default())?;
        let rows =
            checked.into_rows()?.map(|row| row.map(|(cid, pin)| (cid, Pin::from_proto(&pin, None).expect("pin"))));
        rows.collect()
    }

    fn cid(number: u32) -> Cid {
        let digest: Vec<u8> =
            (0..8).flat_map(|i| number.wrapping_mul(0x9e37_79b9).rotate_left(i).to_be_bytes()).collect();
        Cid::from_bytes(&[&[0x01, 0x55, 0x12, 0x20], digest.as_slice()].concat()).expect("a CID")
    }

    fn json(number: u32, name: &str) -> String {
        format!("{{\"cid\":\"{}\",\"name\":\"{name}\"}}\n", cid(number))
    }

    #[test]
    fn a_small_import_keeps_its_order_regardless_of_formatting() {
        let input = [json(7, "a"), json(2, "b").replace(',', ",\n  "), json(5, "c").replace('\n', " "), json(2, "d")];

        let found = rows(&input.concat()).expect("read").into_iter().map(|(cid, pin)| (cid, pin.options.name));

        assert_eq!(found.collect::<Vec<_>>(), [(cid(7), "a".into()), (cid(2), "d".into()), (cid(5), "c".into())]);
    }

    /// There is more than one run. The last pin of a CID is in another run than the first one, or in the same run.
    #[test]
    fn the_last_pin_of_a_cid_wins() {
        let long = "n".repeat(1 << 20);
        let many = (0..40).map(|number| json(number, &format!("{number} {long}")));
        let input: String = many.chain([json(3, "first"), json(3, "last"), json(39, "late")]).collect();

        let found = rows(&input).expect("read");
        assert!(found.is_sorted_by_key(|(cid, _)| cid.sort_key()));
        let found: BTreeMap<Cid, String> = found.into_iter().map(|(cid, pin)| (cid, pin.options.name)).collect();

        assert_eq!(found.len(), 40);
        assert_eq!(found[&cid(3)], "last");
        assert_eq!(found[&cid(39)], "late");
        assert!(found[&cid(4)].starts_with("4 n"));
    }

    #[test]
    fn several_lines_for_a_cid_keep_the_last_request_of_each_owner() {
        let line = |owner: &str, name| {
            let request = format!(r#","requests":[{{"owner":"user:{owner}","pin":{}}}]}}"#, json(0, name));
            json(0, name).replace('}', &request)
        };
        // With 20, there are two runs.
        for others in [0, 20] {
            let others = (1..=others).map(|number| json(number, &"n".repeat(1 << 20))).collect();
            let input = [line("ann", "hers"), line("bob", "old"), others, line("bob", "his")].concat();

            let rows = Checked::read(&mut input.as_bytes(), &Overrides::default()).and_then(Checked::into_rows);

            let stored = rows.expect("read").map(|row| row.expect("a row")).filter(|row| row.0 == cid(0));
            let requests = stored.flat_map(|row| Requests::from_proto(&row.1, None).expect("requests").by_owner);
            assert_eq!(Vec::from_iter(requests.map(|(_, pin)| pin.options.name)), ["hers", "his"]);
        }
    }

    #[test]
    fn a_later_line_decides_the_form_and_an_earlier_root_keeps_its_life() {
        let lasting = Pin::new(cid(0), PinOptions::default());
        let root = Pin { kind: PinType::Meta, max_depth: 0, reference: Some(cid(1)), ..lasting.clone() };
        let upload = Pin::new(cid(0), PinOptions { expire_at: Timestamp::from_unix(9, 0), ..PinOptions::default() });
        let upload = Requests { by_owner: [(Owner::from_text("user:ann"), upload)].into(), allocations: Vec::new() };

        let both = combined(&root.to_proto(), upload.to_proto().expect("a request"));

        assert_eq!(Pin::from_proto(&both, None).expect("a pin").to_proto(), lasting.to_proto());
    }

    #[test]
    fn a_line_with_few_keys_gives_the_pin_that_a_pin_add_would() {
        let overrides = Overrides::default().with_defaults(cluster_core::pinset::DefaultFactors { min: 2, max: 3 });
        for (keys, max_depth) in [
            ("", -1),
            (r#","mode":"recursive""#, -1),
            (r#","mode":"direct""#, 0),
            (r#","max_depth":0"#, 0),
            (r#","type":"meta-pin","mode":"direct""#, -1),
        ] {
            let line = format!(r#"{{"cid":"{}"{keys}}}"#, cid(0));

            let mut rows = Checked::read(&mut line.as_bytes(), &overrides).and_then(Checked::into_rows).expect("read");

            let mode = PinMode::from_max_depth(max_depth);
            let options =
                PinOptions { mode, replication_factor_min: 2, replication_factor_max: 3, ..Default::default() };
            assert_eq!(rows.next().expect("a row").expect("read").1, Pin::new(cid(0), options).to_proto(), "{keys}");
        }
    }

    #[test]
    fn only_its_own_keys_make_a_request_direct() {
        let request = |owner, keys| format!(r#"{{"owner":"user:{owner}","pin":{{"cid":"@"{keys}}}}}"#);
        let [ann, bob] = [request("ann", r#","max_depth":0"#), request("bob", "")];
        for (keys, max_depth) in [
            (r#""metadata":{"max_depth":"3"}"#.to_owned(), -1),
            (format!(r#""max_depth":0,"requests":[{bob}]"#), -1),
            (format!(r#""requests":[{ann},{bob}]"#), -1),
            (format!(r#""mode":"recursive","requests":[{ann}]"#), 0),
            (r#""type":"shard-pin""#.to_owned(), 1),
            (r#""mode":"recursive","max_depth":1"#.to_owned(), -1),
        ] {
            let line = format!(r#"{{"cid":"@",{keys}}}"#).replace('@', &cid(0).to_string());

            assert_eq!(rows(&line).expect("read")[0].1.max_depth, max_depth, "{keys}");
        }
    }

    #[test]
    fn an_invalid_pin_is_reported_with_its_number_and_line() {
        let fault = |input: &str| rows(input).expect_err("refused").to_string();

        let text = fault(&[json(1, ""), json(2, ""), "\n{\"cid\":\"x\"}".into()].concat());
        assert!(text.starts_with("pin 3 of the import is invalid: ") && text.contains("line 4: "), "{text}");

        let text = fault(&json(1, &"n".repeat(PIN_BYTES_MAX + 2 * INPUT_BYTES)));
        assert!(text.contains("pin 1 of the import is invalid: line 1: it is larger than 8388608 bytes"), "{text}");

        let text = fault(&json(1, "").replace('}', ""));
        assert!(text.contains("pin 1") && text.contains("EOF while parsing"), "{text}");
    }

    /// The input is longer than what is read at a time.
    #[test]
    fn an_array_in_any_encoding_gives_the_same_pins_as_lines() {
        let lines: Vec<String> = (0..5_000).map(|number| json(number, "Köln")).collect();
        let expected = rows(&lines.concat()).expect("read");
        let array = format!("[\r\n{}]\r\n", lines.join(" , "));
        let utf16 = format!("\u{feff}{array}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let windows = array.chars().map(|c| u8::try_from(c).expect("Latin-1")).collect();

        for bytes in [format!("\u{feff}{array}").into_bytes(), utf16, windows] {
            assert!(rows(&bytes).expect("read") == expected);
        }
        assert_eq!(expected.len(), 5_000);
    }

    /// An array that was cut off between two pins must not replace the pinset.
    #[test]
    fn a_malformed_array_is_refused() {
        let (one, two) = (json(1, ""), json(2, ""));
        for (input, expected) in [
            (format!("[{one},{two}"), "line 3: the array has no end: the file is cut off"),
            (format!("[{one},"), "line 2: the array has no end: the file is cut off"),
            (format!("[{one}{two}]"), "line 2: expected `,` or `]`"),
            (format!("[{one},]"), "line 2: trailing comma: remove it"),
        ] {
            let text = rows(&input).expect_err("refused").to_string();
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn an_empty_input_has_no_pins() {
        assert_eq!(rows(" \n").expect("read"), []);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn an_array_that_is_cut_off_is_refused_and_a_changed_one_does_not_panic(at in any::<usize>(), byte in any::<u8>()) {
            let mut array = format!("[{},{}]", json(1, "Köln"), json(2, "")).into_bytes();
            let at = 1 + at % (array.len() - 1);
            prop_assert!(rows(&array[..at]).is_err());
            array[at] = byte;
            prop_assert!(rows(&array).map_or(0, |pins| pins.len()) <= 2);
        }

        /// The lines are as `state export` writes them. Older versions wrote fewer keys, so these are removed in some
        /// cases.
        #[test]
        fn any_export_is_read_back(
            pins in proptest::collection::btree_map(any::<u32>(), (".{0,12}", -1..4, any::<bool>(), 0..2_000_000_000_i64), 0..6),
            old in any::<bool>(), at in any::<usize>(), byte in any::<u8>(),
        ) {
            let pin = |(number, (name, factor, direct, secs)): (&u32, &(String, i32, bool, i64))| {
                let mut pin = Pin::new(cid(*number), PinOptions { name: name.clone(), ..PinOptions::default() });
                (pin.options.replication_factor_min, pin.options.replication_factor_max) = (*factor, *factor);
                pin.max_depth = if *direct { 0 } else { -1 };
                pin.options.mode = PinMode::from_max_depth(pin.max_depth);
                pin.timestamp = if *secs == 0 { Timestamp::ZERO } else { Timestamp::from_unix(*secs, 0) };
                pin
            };
            let given: Vec<Pin> = pins.iter().map(pin).collect();
            let mut export = Vec::new();
            for pin in &given {
                pin.write_json(&mut export);
                export.push(b'\n');
            }
            let mut text = String::from_utf8(export).expect("JSON");
            if old {
                // The form before the keys for origins, updates, expiry and allocations by the user existed.
                for key in ["\"user_allocations\":null,", "\"pin_update\":null,", "\"origins\":null,", "\"expire_at\":\"0001-01-01T00:00:00Z\","] {
                    text = text.replace(key, "");
                }
            }
            let found = rows(&text).expect("read");
            let stored = |pin: &Pin| (pin.cid, Pin::from_proto(&pin.to_proto(), None).expect("own form"));
            prop_assert_eq!(found, given.iter().map(stored).collect::<Vec<_>>());

            let mut spoiled = text.into_bytes();
            let at = at % spoiled.len().max(1);
            if let Some(place) = spoiled.get_mut(at) {
                *place = byte;
            }
            let _either = Checked::read(&mut &spoiled[..], &Overrides::default());
        }
    }
}
