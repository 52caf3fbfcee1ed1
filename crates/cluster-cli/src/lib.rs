//! Code shared by the command-line programs: the reference's argument syntax ([`args`]), shell completions and manual
//! pages ([`pages`]), a quiet exit on a closed pipe ([`pipe`]), a progress bar ([`progress`]), and text that fits the
//! terminal ([`terminal`]).

pub mod args;
pub mod pages;
pub mod pairs;
pub mod pipe;
pub mod progress;
pub mod terminal;
