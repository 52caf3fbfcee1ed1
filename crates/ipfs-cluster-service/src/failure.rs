//! How a command reports its failure: what the program was doing, the reason, and the exit code.

use std::borrow::Cow;
use std::fmt;
use std::process::ExitCode;

/// A failed command. It is shown as in the reference: `error <doing>: <reason>`.
#[derive(Debug)]
pub(crate) struct Failure {
    doing: Cow<'static, str>,
    reason: String,
}

impl Failure {
    /// A failure of this operation, with its reason.
    pub(crate) fn new(doing: &'static str, reason: impl fmt::Display) -> Self {
        Self { doing: Cow::Borrowed(doing), reason: reason.to_string() }
    }

    /// As [`new`](Self::new), if the description of the operation is not constant.
    pub(crate) fn of(doing: String, reason: impl fmt::Display) -> Self {
        Self { doing: Cow::Owned(doing), reason: reason.to_string() }
    }

    /// Whether it is a failure of this operation.
    pub(crate) fn is_of(&self, doing: &str) -> bool {
        self.doing == doing
    }

    /// Prints the failure, and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        eprintln!("error {}: {}", self.doing, self.reason);
        ExitCode::FAILURE
    }
}

/// Adds to an error what the program was doing.
pub(crate) trait Doing<T> {
    /// Returns the value, or a failure with this description of the operation.
    fn doing(self, doing: &'static str) -> Result<T, Failure>;
}

impl<T, E: fmt::Display> Doing<T> for Result<T, E> {
    fn doing(self, doing: &'static str) -> Result<T, Failure> {
        self.map_err(|reason| Failure::new(doing, reason))
    }
}
