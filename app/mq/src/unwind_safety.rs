//! Unwind safety of the public types that hold a lock.
//!
//! Applications pass these types to `catch_unwind`. The locks of `parking_lot` are not
//! `RefUnwindSafe`, unlike those of the standard library, so the traits are implemented explicitly.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::{AdminConnection, Producer};

impl UnwindSafe for AdminConnection {}
impl RefUnwindSafe for AdminConnection {}

impl UnwindSafe for Producer {}
impl RefUnwindSafe for Producer {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HalfMessage;

    fn assert_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

    #[test]
    fn types_that_hold_a_lock_are_unwind_safe() {
        assert_unwind_safe::<AdminConnection>();
        assert_unwind_safe::<HalfMessage>();
        assert_unwind_safe::<Producer>();
    }
}
