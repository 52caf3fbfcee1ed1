//! Sends whole DAGs, or parts of them, as the answer to one request.
//!
//! The request is a list of [`Want`]s. The [`Sender`] walks them depth first, and answers each with a section of a CAR
//! file. An empty section *omits* the block and everything below it. The [`Receiver`] makes the same walk over the blocks
//! that arrive, so it knows which block must come next, and what is left at any moment.
//!
//! Both sides number the wants in the order in which they find them. By these numbers, the receiver can ask the sender
//! to *skip* what it has, or gets elsewhere. The sender never waits for that, so blocks that are under way still arrive.

mod message;
mod receiver;
mod sender;
mod stack;
mod want;

pub use message::{MESSAGE_MAX, Message, WANTS_MAX};
pub use receiver::{Receiver, WrongBlock};
pub use sender::Sender;
pub use want::{Scope, Want};

/// The longest section in bytes: a CID, and the largest block that can be stored.
pub const SECTION_MAX: usize = crate::car::read::CID_MAX + crate::STORED_BLOCK_MAX;
