//! The options of an add that choose how files are cut and laid out, and how users write them.

/// How a file is cut into pieces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chunker {
    /// Pieces of this many bytes.
    Size(usize),
    /// Pieces that end where a Rabin fingerprint of the content is zero in its low bits. All sizes are in bytes.
    Rabin {
        /// The smallest piece: 16 or more. The last piece of a file may be smaller.
        min: usize,
        /// The average size.
        average: usize,
        /// The largest piece.
        max: usize,
    },
    /// Pieces of 128 to 512 KiB that end where a rolling hash of the content is zero in its low bits.
    Buzhash,
}

/// How the leaves of a file are arranged below its root.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Layout {
    /// All at the same depth: good for reading at any position.
    #[default]
    Balanced,
    /// The first ones near the root, later ones ever deeper: good for reading from the start.
    Trickle,
}

/// The largest piece in bytes. Every peer accepts blocks of up to 2 MiB, and a leaf may need some bytes for the node
/// around its data. As in Kubo.
const SIZE_MAX: usize = crate::BLOCK_MAX - 256;

/// The number of bytes that a Rabin fingerprint covers. No piece can be smaller.
const WINDOW_MIN: usize = 16;

/// Why a chunker cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChunkerError {
    /// No chunker has this name.
    #[error("unrecognized chunker option: {0}")]
    Unknown(String),
    /// The text is not a valid `rabin` chunker.
    #[error("invalid chunker {0}: use rabin, rabin-AVERAGE or rabin-MIN-AVERAGE-MAX, with 16 ≤ MIN < AVERAGE < MAX")]
    Rabin(String),
    /// Pieces would be empty, or larger than a block can be.
    #[error("invalid chunker {0}: the chunk size must be between 1 and {SIZE_MAX} bytes")]
    Size(String),
}

impl Default for Chunker {
    fn default() -> Self {
        Self::Size(262_144)
    }
}

impl Chunker {
    /// Parses `size-N`, `rabin`, `rabin-AVERAGE`, `rabin-MIN-AVERAGE-MAX` and `buzhash`. An empty text and `default`
    /// mean `size-262144`. `rabin` means `rabin-262144`. With an average alone, the smallest piece is a third of it,
    /// and the largest is one and a half times as large.
    ///
    /// # Errors
    /// When the text is not a chunker, or its sizes are not allowed.
    pub fn parse(text: &str) -> Result<Self, ChunkerError> {
        if matches!(text, "" | "default") {
            return Ok(Self::default());
        }
        match text.split('-').next() {
            Some("rabin") => return Self::rabin(text),
            Some("buzhash") => return Ok(Self::Buzhash),
            _ => {}
        }
        let size = text.strip_prefix("size-").and_then(|n| n.parse().ok());
        match size {
            Some(size) if (1..=SIZE_MAX).contains(&size) => Ok(Self::Size(size)),
            Some(_) => Err(ChunkerError::Size(text.to_owned())),
            None => Err(ChunkerError::Unknown(text.to_owned())),
        }
    }

    fn rabin(text: &str) -> Result<Self, ChunkerError> {
        let wrong = || ChunkerError::Rabin(text.to_owned());
        let number = |part: &str, label: &str| {
            // As in Kubo: numbers can have labels, as in rabin-min:16-avg:1024-max:8192.
            let digits = part.strip_prefix(label).and_then(|rest| rest.strip_prefix(':')).unwrap_or(part);
            digits.parse::<usize>().map_err(|_| wrong())
        };
        let parts: Vec<&str> = text.split('-').skip(1).collect();
        let (min, average, max) = match parts[..] {
            [] => (262_144 / 3, 262_144, 262_144 + 262_144 / 2),
            [average] => {
                let average = number(average, "avg")?;
                (average / 3, average, average.saturating_add(average / 2))
            }
            [min, average, max] => (number(min, "min")?, number(average, "avg")?, number(max, "max")?),
            _ => return Err(wrong()),
        };
        match WINDOW_MIN <= min && min < average && average < max {
            true if max > SIZE_MAX => Err(ChunkerError::Size(text.to_owned())),
            true => Ok(Self::Rabin { min, average, max }),
            false => Err(wrong()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunkers_are_parsed_and_invalid_ones_are_rejected() {
        let rabin = |min, average, max| Ok(Chunker::Rabin { min, average, max });
        assert_eq!(Chunker::parse("rabin"), rabin(87_381, 262_144, 393_216));
        assert_eq!(Chunker::parse("rabin-300"), rabin(100, 300, 450));
        assert_eq!(Chunker::parse("rabin-min:16-avg:1024-max:8192"), rabin(16, 1024, 8192));
        assert_eq!(Chunker::parse("buzhash"), Ok(Chunker::Buzhash));
        for text in ["rabin-x", "rabin-1-2", "rabin-15-20-30", "rabin-40-30-50", "rabin-20-30-30", "rabin-1-2-3-4"] {
            assert_eq!(Chunker::parse(text), Err(ChunkerError::Rabin(text.into())));
        }
        for text in ["size-0", "size-2096897", "rabin-16-20-2096897"] {
            assert_eq!(Chunker::parse(text), Err(ChunkerError::Size(text.into())));
        }
        assert_eq!(Chunker::parse("fast"), Err(ChunkerError::Unknown("fast".into())));
    }
}
