//! Shared code of the fuzz targets in `src/bin`, one for each reader of untrusted data. The tests of a reader's crate
//! define its invariants; the targets only supply more inputs. `cargo xtask fuzz --guided READER` runs them.

use std::path::Path;

/// The environment variable that names the folder of the seed corpus.
const SAMPLES: &str = "CLUSTER_FUZZ_SAMPLES";

/// Writes the seed corpus, if a folder for it is set.
///
/// # Panics
/// When the samples cannot be written.
pub fn begin_with(samples: &[impl AsRef<[u8]>]) {
    let Some(folder) = std::env::var_os(SAMPLES) else { return };
    for (number, sample) in samples.iter().enumerate() {
        let file = Path::new(&folder).join(format!("sample-{number}"));
        std::fs::write(&file, sample).unwrap_or_else(|error| panic!("cannot write {}: {error}", file.display()));
    }
}
