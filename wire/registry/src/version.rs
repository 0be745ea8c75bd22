//! The version of a list of instances.

use std::fmt;

/// Version of an instance list: milliseconds since 2019-01-01 in UTC+8 (49 bits), and a sequence
/// number within the millisecond (15 bits).
///
/// Clients accept only pushes with a higher version than their current one. Format:
/// sofastack/sofa-registry:server/common/util/.../util/DatumVersionUtil.java.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub i64);

/// 2019-01-01T00:00:00+08:00 in milliseconds since the Unix epoch.
const EPOCH_MS: i64 = 1_546_272_000_000;
const SEQUENCE_BITS: u32 = 15;

impl Version {
    /// Version of a list that has never had a publisher
    /// (`ValueConstants.DEFAULT_NO_DATUM_VERSION`).
    pub const NO_DATUM: Self = Self(1);

    /// Returns the first version of the given Unix millisecond, or 0 for a time before 2019.
    pub fn from_unix_ms(unix_ms: u64) -> Self {
        let elapsed_ms = i64::try_from(unix_ms)
            .unwrap_or(i64::MAX)
            .saturating_sub(EPOCH_MS);
        Self(elapsed_ms.clamp(0, i64::MAX >> SEQUENCE_BITS) << SEQUENCE_BITS)
    }

    /// Returns the version's time in milliseconds since the Unix epoch.
    pub fn unix_ms(self) -> i64 {
        (self.0 >> SEQUENCE_BITS) + EPOCH_MS
    }

    /// Returns the next higher version.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_match_the_sofaregistry_format() {
        let version = Version::from_unix_ms(1_609_459_200_000);
        assert_eq!(version.0, 63_187_200_000 << 15);
        assert_eq!(version.unix_ms(), 1_609_459_200_000);
        assert!(
            version.next() > version && Version::from_unix_ms(1_609_459_200_001) > version.next()
        );
        assert_eq!(Version::from_unix_ms(0), Version(0));
        assert!(Version::from_unix_ms(u64::MAX).0 > 0);
    }
}
