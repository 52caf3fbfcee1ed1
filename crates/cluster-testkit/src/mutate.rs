//! Fuzzing for functions that read data from untrusted senders. The inputs are valid samples with a few changes, which
//! a seed decides. It runs on the stable compiler, with a fixed number of inputs; `cargo xtask fuzz` runs more.

use crate::Chance;

/// The default number of inputs in one run: about a second for each function.
const COUNT: u64 = 2_000;

/// The most changes to one sample.
const CHANGES_MAX: u64 = 8;

/// The most bytes that one change inserts.
const INSERT_MAX: u64 = 64;

/// Numbers that are often read wrongly when they are a length, as varints.
const VARINTS: &[&[u8]] = &[
    &[0],
    &[1],
    &[0x7f],
    &[0x80, 0x01],
    &[0x80, 0x00],
    &[0xff, 0xff, 0x03],
    &[0x80, 0x80, 0x80, 0x01],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f],
    &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
];

/// Calls `read` with each sample as it is, and then with changed samples. `read` must panic if it finds a fault. Then
/// the number of the input is printed, and `CLUSTER_FUZZ_FIRST=<number> CLUSTER_FUZZ_COUNT=1` runs that input again.
///
/// # Panics
/// When there are no samples, `read` panics, or one of these variables is not a number.
pub fn fuzz(reader: &str, samples: &[impl AsRef<[u8]>], mut read: impl FnMut(&[u8])) {
    let samples: Vec<&[u8]> = samples.iter().map(AsRef::as_ref).collect();
    let number = |name: &str, other| match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")),
        Err(_) => other,
    };
    let (first, count) = (number("CLUSTER_FUZZ_FIRST", 0), number("CLUSTER_FUZZ_COUNT", COUNT));
    for sample in &samples {
        read(sample);
    }
    for at in first..first.saturating_add(count) {
        let report = PanicReport { reader, at };
        read(&changed(&samples, at));
        drop(report);
    }
}

/// Prints the number of the input at which `read` panics.
struct PanicReport<'a> {
    reader: &'a str,
    at: u64,
}

impl Drop for PanicReport<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let Self { reader, at } = self;
            eprintln!("{reader} failed at input {at}: replay it with CLUSTER_FUZZ_FIRST={at} CLUSTER_FUZZ_COUNT=1");
        }
    }
}

/// Returns the input with this number.
fn changed(samples: &[&[u8]], number: u64) -> Vec<u8> {
    let chance = Chance::new(number.wrapping_mul(0x9e37_79b9).wrapping_add(7));
    let mut bytes = samples[chance.place(samples.len())].to_vec();
    for _ in 0..=chance.below(CHANGES_MAX) {
        change(&mut bytes, samples, &chance);
    }
    bytes
}

fn change(bytes: &mut Vec<u8>, samples: &[&[u8]], chance: &Chance) {
    // Half of the changes are in the first 64 bytes, where the headers are.
    let near = if chance.per_mille(500) { bytes.len().min(64) } else { bytes.len() };
    let from = chance.place(near + 1);
    let to = (from + chance.place(INSERT_MAX as usize)).min(bytes.len());
    match chance.below(8) {
        0 if from < bytes.len() => bytes[from] ^= 1 << chance.below(8),
        1 if from < bytes.len() => bytes[from] = [0, 1, 0x7f, 0x80, 0xff, b'\n', b'/', b'-'][chance.place(8)],
        2 => drop(bytes.drain(from..to)),
        3 => {
            let again = bytes[from..to].to_vec();
            drop(bytes.splice(from..from, again));
        }
        4 => bytes.truncate(from),
        5 => {
            let varint = VARINTS[chance.place(VARINTS.len())];
            let end = (from + chance.place(2)).min(bytes.len());
            drop(bytes.splice(from..end, varint.iter().copied()));
        }
        6 => {
            let other = samples[chance.place(samples.len())];
            let begin = chance.place(other.len() + 1);
            let end = (begin + chance.place(INSERT_MAX as usize)).min(other.len());
            drop(bytes.splice(from..to, other[begin..end].iter().copied()));
        }
        _ => {
            let random: Vec<u8> = (0..chance.below(INSERT_MAX)).map(|_| chance.below(256) as u8).collect();
            drop(bytes.splice(from..from, random));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    #[test]
    fn the_same_number_is_the_same_input_and_inputs_differ() {
        let samples: [&[u8]; 2] = [b"one sample of some length", b"another"];
        assert_eq!(changed(&samples, 5), changed(&samples, 5));
        let different: HashSet<Vec<u8>> = (0..500).map(|number| changed(&samples, number)).collect();
        assert!(different.len() > 400, "{}", different.len());
    }

    #[test]
    fn a_reader_that_trusts_a_length_is_found() {
        let trusting = |bytes: &[u8]| {
            if let Some((length, rest)) = bytes.split_first() {
                std::hint::black_box(&rest[..usize::from(*length)]);
            }
        };
        let found = catch_unwind(AssertUnwindSafe(|| fuzz("trusting", &[b"\x05hello"], trusting)));
        assert!(found.is_err());
    }
}
