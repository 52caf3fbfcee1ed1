//! A progress bar on the terminal. Nothing is shown if standard error is not a terminal.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::{self, IsTerminal, Read, Write};

const OF_BYTES: &str = "{bar:30} {decimal_bytes} of {decimal_total_bytes}, {decimal_bytes_per_sec}, {eta} left";

/// A progress bar.
#[derive(Debug, Clone)]
pub struct Progress(ProgressBar);

impl Progress {
    /// A bar for this number of bytes. `wanted` is false if the output is meant for programs; then nothing is shown.
    #[must_use]
    pub fn new(bytes: u64, wanted: bool) -> Self {
        Self::with_template(Some(bytes), OF_BYTES, wanted)
    }

    /// A bar for this number of items, whose sizes do not matter.
    #[must_use]
    pub fn of_items(count: u64) -> Self {
        Self::with_template(Some(count), "{bar:30} {pos} of {len} {msg}, {eta} left", true)
    }

    /// A counter of bytes, if their total is not known.
    #[must_use]
    pub fn without_end() -> Self {
        Self::with_template(None, "{spinner} {decimal_bytes}, {decimal_bytes_per_sec}", true)
    }

    /// A timer with a message, if the total is not known.
    #[must_use]
    pub fn of_a_wait() -> Self {
        Self::with_template(None, "{spinner} {elapsed} {msg}", true)
    }

    fn with_template(length: Option<u64>, template: &str, wanted: bool) -> Self {
        if !wanted || !std::io::stderr().is_terminal() {
            return Self(ProgressBar::hidden());
        }
        let bar = ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr());
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Self(bar)
    }

    /// Turns a counter of bytes into a bar when their total is known. Nobody is asked for it if nothing is shown.
    pub async fn learn_total(&self, bytes: impl Future<Output = Option<u64>>) {
        if !self.0.is_hidden()
            && let Some((bytes, style)) = bytes.await.zip(ProgressStyle::with_template(OF_BYTES).ok())
        {
            self.0.set_length(bytes);
            self.0.set_style(style);
        }
    }

    /// Advances the position.
    pub fn advance(&self, by: u64) {
        self.0.inc(by);
    }

    /// Sets the message next to the count.
    pub fn say(&self, text: String) {
        self.0.set_message(text);
    }

    /// Hides the bar while `print` runs.
    pub fn aside(&self, print: impl FnOnce()) {
        self.0.suspend(print);
    }

    /// Sets the position.
    pub fn reach(&self, done: u64) {
        self.0.set_position(done);
    }

    /// Removes the bar.
    pub fn done(&self) {
        self.0.finish_and_clear();
    }

    /// Wraps a reader or writer, so that its bytes advance the bar.
    pub fn watch<T>(&self, inner: T) -> Watched<T> {
        Watched { inner, progress: self.clone() }
    }
}

/// A reader or writer whose bytes advance a bar.
#[derive(Debug)]
pub struct Watched<T> {
    inner: T,
    progress: Progress,
}

impl<T: Read> Read for Watched<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.progress.advance(count as u64);
        Ok(count)
    }
}

impl<T: Write> Write for Watched<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.progress.advance(count as u64);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
