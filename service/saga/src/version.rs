//! The versions of a saga log. A log moves to a version once all its members support it, so every
//! replica applies an entry by the same rules.

/// Sagas are dated by the wall clock.
pub(crate) const DATED_SINCE: u32 = 3;
/// The log has [`crate::engine::Command::DefineIf`].
pub(crate) const CONDITIONS_SINCE: u32 = 4;
/// The log has all kinds of [`crate::engine::Request`] and the `Wait` state. Finished sagas are
/// remembered, and the commands of operators are checked.
pub(crate) const REQUESTS_SINCE: u32 = 5;

pub(crate) const NEWEST: u32 = REQUESTS_SINCE;

/// Returns the version that the engine stores. Versions 3 and 4 do not concern it.
pub(crate) fn of_engine(log_version: u32) -> u32 {
    if log_version < REQUESTS_SINCE {
        log_version.min(crate::expr::VERSION)
    } else {
        log_version
    }
}
