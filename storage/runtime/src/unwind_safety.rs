//! Unwind safety of the public types that hold a lock.
//!
//! Applications pass these types to `catch_unwind`. The locks of `parking_lot` are not
//! `RefUnwindSafe`, unlike those of the standard library, so the traits are implemented explicitly.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::{DamageList, EntryReader, NodeClock, NodeHandle, Stopped, StoppedLog};

impl UnwindSafe for DamageList {}
impl RefUnwindSafe for DamageList {}

impl UnwindSafe for EntryReader {}
impl RefUnwindSafe for EntryReader {}

impl UnwindSafe for NodeClock {}
impl RefUnwindSafe for NodeClock {}

impl UnwindSafe for NodeHandle {}
impl RefUnwindSafe for NodeHandle {}

impl UnwindSafe for Stopped {}
impl RefUnwindSafe for Stopped {}

impl UnwindSafe for StoppedLog {}
impl RefUnwindSafe for StoppedLog {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CliClient, NodeTls};

    fn assert_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

    #[test]
    fn types_that_hold_a_lock_are_unwind_safe() {
        assert_unwind_safe::<CliClient>();
        assert_unwind_safe::<DamageList>();
        assert_unwind_safe::<EntryReader>();
        assert_unwind_safe::<NodeClock>();
        assert_unwind_safe::<NodeHandle>();
        assert_unwind_safe::<NodeTls>();
        assert_unwind_safe::<Stopped>();
        assert_unwind_safe::<StoppedLog>();
    }
}
