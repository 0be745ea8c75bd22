//! Unwind safety of the public types that hold a lock.
//!
//! Applications pass these types to `catch_unwind`. The locks of `parking_lot` are not
//! `RefUnwindSafe`, unlike those of the standard library, so the traits are implemented explicitly.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::TxClient;

impl UnwindSafe for TxClient {}
impl RefUnwindSafe for TxClient {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Tcc;

    fn assert_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

    #[test]
    fn types_that_hold_a_lock_are_unwind_safe() {
        assert_unwind_safe::<Tcc<()>>();
        assert_unwind_safe::<TxClient>();
    }
}
