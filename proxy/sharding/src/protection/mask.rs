//! ShardingSphere's mask algorithms. Source:
//! apache/shardingsphere:features/mask/core/src/main/java/org/apache/shardingsphere/mask/algorithm

use std::ops::Range;

use super::encryptor::salted_md5;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Mask {
    /// Replaces the characters of a region.
    Inside(Region, char),
    /// Replaces all characters except those of a region.
    Outside(Region, char),
    Md5 {
        salt: String,
    },
    /// Replaces each character with a random one of its class. The alphabets are those for upper-case
    /// letters, lower-case letters, digits and all other characters. None is empty.
    Random([Vec<char>; 4]),
}

/// A range of the characters of a value.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Region {
    /// All characters except this many at the start and at the end.
    Middle { first: usize, last: usize },
    /// The characters from one zero-based position to another, inclusive.
    Positions { from: usize, to: usize },
    /// The characters before the first occurrence of a string. Empty if it does not occur.
    Before(String),
    /// The characters after the first occurrence of a string. Empty if it does not occur.
    After(String),
}

impl Region {
    fn positions(&self, text: &str) -> Range<usize> {
        let length = text.chars().count();
        match self {
            Self::Middle { first, last } => *first..length.saturating_sub(*last),
            Self::Positions { from, to } => *from..to.saturating_add(1),
            Self::Before(marker) => text
                .split_once(marker)
                .map_or(0..0, |(before, _)| 0..before.chars().count()),
            Self::After(marker) => text
                .split_once(marker)
                .map_or(0..0, |(_, after)| length - after.chars().count()..length),
        }
    }
}

impl Mask {
    /// Returns whether `text` may be the mask of another value.
    pub(super) fn may_have_produced(&self, text: &str) -> bool {
        match self {
            Self::Inside(region, _) | Self::Outside(region, _) => {
                // A value in which the mask hides nothing, such as a short one, is its own mask.
                let positions = region.positions(text);
                let hides_region = matches!(self, Self::Inside(..));
                (0..text.chars().count()).any(|index| positions.contains(&index) == hides_region)
                    && self.apply(text) == text
            }
            Self::Md5 { .. } => {
                let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
                text.len() == 32 && text.bytes().all(is_digit)
            }
            Self::Random(alphabets) => {
                let is_listed = |letter| alphabets.iter().any(|list| list.contains(&letter));
                !text.is_empty() && text.chars().all(is_listed)
            }
        }
    }

    pub(super) fn apply(&self, text: &str) -> String {
        match self {
            Self::Inside(region, replacement) | Self::Outside(region, replacement) => {
                let positions = region.positions(text);
                let hides_region = matches!(self, Self::Inside(..));
                let mask_char = |(index, letter)| {
                    if positions.contains(&index) == hides_region {
                        *replacement
                    } else {
                        letter
                    }
                };

                text.chars().enumerate().map(mask_char).collect()
            }
            Self::Md5 { salt } => salted_md5(text, salt),
            Self::Random([upper, lower, digits, others]) => {
                let replacement = |letter| {
                    let alphabet = match letter {
                        'A'..='Z' => upper,
                        'a'..='z' => lower,
                        '0'..='9' => digits,
                        _ => others,
                    };
                    alphabet[diwan_core_random::random() as usize % alphabet.len()]
                };

                text.chars().map(replacement).collect()
            }
        }
    }
}
