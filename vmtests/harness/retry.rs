//! The one rule for repeating a verification: a `void` run is retried a bounded number of times, a `fail` never is.

use std::fmt::Display;

use regent_verify::Ruling;

use crate::runner::lanes::{Exclusive, MACHINE};

/// How often a void run is retried.
pub const RETRIES: usize = 2;

/// Counts the retries of one verification. From the first retry until it is dropped, the other lane pauses:
/// its load may be the reason for the void run.
#[derive(Default)]
pub struct Retries {
    used: usize,
    exclusive: Option<Exclusive<'static>>,
}

impl Retries {
    /// Returns true if a run with this ruling is to be repeated, and then logs its `reasons`.
    pub fn again(&mut self, ruling: Ruling, reasons: impl Display) -> bool {
        if ruling != Ruling::Void || self.used == RETRIES {
            return false;
        }
        self.used += 1;
        println!("        void, retry {} of {RETRIES}: {reasons}", self.used);
        self.exclusive.get_or_insert_with(|| MACHINE.exclusive());
        true
    }
}
