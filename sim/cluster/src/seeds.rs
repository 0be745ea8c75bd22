//! The range of seeds that a simulator test runs.

use std::ops::Range;

/// Returns the seeds from the environment variable `SEEDS`, such as `17` or `1000..2000`, or
/// `default` if it is not set.
///
/// # Panics
/// Panics if `SEEDS` is invalid or an empty range, because the test would pass without running.
pub fn seed_range(default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("SEEDS") else {
        return default;
    };
    parse_seed_range(&text)
        .unwrap_or_else(|| panic!("invalid SEEDS={text}: expected SEED or FIRST..END"))
}

/// Returns whether the tests run in `./test long`, which optimises the simulators.
pub fn is_long_tier() -> bool {
    std::env::var("TEST_TIER").is_ok_and(|tier| tier == "long")
}

/// Scales a number of seeds, or of events expected from them. `./test long` uses the full number,
/// and other runs a tenth of it.
pub fn sample_size(count: u64) -> u64 {
    if is_long_tier() {
        count
    } else {
        count.div_ceil(10)
    }
}

fn parse_seed_range(text: &str) -> Option<Range<u64>> {
    let range = if let Some((first, end)) = text.split_once("..") {
        first.parse().ok()?..end.parse().ok()?
    } else {
        let seed: u64 = text.parse().ok()?;
        seed..seed.checked_add(1)?
    };
    (!range.is_empty()).then_some(range)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_seed_or_a_non_empty_range_is_accepted() {
        assert_eq!(super::parse_seed_range("17"), Some(17..18));
        assert_eq!(super::parse_seed_range("3..9"), Some(3..9));
        for text in ["", "x", "3..", "9..3", "3..3", "18446744073709551615"] {
            assert_eq!(super::parse_seed_range(text), None, "{text}");
        }
    }
}
