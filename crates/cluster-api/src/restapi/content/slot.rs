//! Limits the downloads and lists that run at a time. Each keeps a few blocks in memory while its client reads.

use parking_lot::Mutex;

const SLOTS_MAX: usize = 64;

/// One user must not take the slots of all others.
const PER_USER_MAX: usize = 16;

/// The user of each slot in use. The limit protects memory, so it is one for the process.
static TAKEN: Mutex<Vec<Option<String>>> = Mutex::new(Vec::new());

/// The right to read content, until it is dropped.
pub(super) struct Slot(Option<String>);

impl Slot {
    pub(super) fn take(user: Option<String>) -> Result<Self, String> {
        let mut taken = TAKEN.lock();
        if taken.len() >= SLOTS_MAX {
            return Err(format!("this peer is serving {SLOTS_MAX} downloads: retry later, or use another peer"));
        }
        if user.is_some() && taken.iter().filter(|other| **other == user).count() >= PER_USER_MAX {
            return Err(format!("this user has {PER_USER_MAX} downloads at this peer: retry when one has ended"));
        }
        taken.push(user.clone());
        Ok(Self(user))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut taken = TAKEN.lock();
        if let Some(at) = taken.iter().position(|user| *user == self.0) {
            taken.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_at_the_limit_does_not_lock_out_others() {
        let take = |user: &str| Slot::take(Some(user.into())).ok();
        let mut slots: Vec<Slot> = std::iter::from_fn(|| take("ann")).collect();
        assert_eq!((slots.len(), take("bob").is_some()), (PER_USER_MAX, true));
        slots.pop();
        assert!(take("ann").is_some());
    }
}
