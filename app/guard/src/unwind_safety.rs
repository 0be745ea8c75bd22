//! Unwind safety of the public types that hold a lock.
//!
//! Applications pass these types to `catch_unwind`. The locks of `parking_lot` are not
//! `RefUnwindSafe`, unlike those of the standard library, so the traits are implemented explicitly.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::Guard;

impl UnwindSafe for Guard {}
impl RefUnwindSafe for Guard {}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

    #[test]
    fn types_that_hold_a_lock_are_unwind_safe() {
        assert_unwind_safe::<Guard>();
    }
}
