//! Moves DAGs between members in one stream each, by the protocol of [`dag::transfer`].
//!
//! A transfer only fills the store with verified blocks. Pins and readers then walk the store as always, and fetch what
//! is still missing. So a transfer can end at any moment, and costs only time.
//!
//! Reading order: `serving` (the holder), `receiving` (one stream), `copying` (the streams of a pin, from several holders),
//! `traffic` (what all streams of a node share).

mod copying;
mod receiving;
mod serving;
mod traffic;

pub(crate) use copying::Copying;
pub(crate) use receiving::{SILENCE_MAX, Transfer};
pub(crate) use traffic::Traffic;
