//! The HTTP side of an add: [`multipart`] turns its body into parts, with `form` (the parser) and `digest` (the check
//! of the whole body). [`answer`] writes the response.

pub mod answer;
mod digest;
mod form;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod multipart;
mod size;

pub use size::sized;
