//! Counts how often a thread reads, compares or copies a name. Tests use the count as a measure of work that does not
//! depend on the machine: a search by name in a loop over all nodes makes it grow quadratically.

use std::cell::Cell;

thread_local! {
    static USES: Cell<usize> = const { Cell::new(0) };
}

/// The number of uses on this thread so far.
pub fn so_far() -> usize {
    USES.get()
}

pub(super) fn count() {
    USES.set(USES.get() + 1);
}

/// Implements the traits of a name so that they count.
macro_rules! counted {
    ($type:ident) => {
        impl Clone for $type {
            fn clone(&self) -> Self {
                Self(self.as_str().to_owned())
            }
        }

        impl PartialEq for $type {
            fn eq(&self, other: &Self) -> bool {
                self.as_str() == other.0
            }
        }

        impl Eq for $type {}

        impl PartialOrd for $type {
            fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
                Some(self.cmp(other))
            }
        }

        impl Ord for $type {
            fn cmp(&self, other: &Self) -> std::cmp::Ordering {
                self.as_str().cmp(other.0.as_str())
            }
        }

        impl std::hash::Hash for $type {
            fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
                std::hash::Hash::hash(self.as_str(), state);
            }
        }
    };
}

pub(super) use counted;
