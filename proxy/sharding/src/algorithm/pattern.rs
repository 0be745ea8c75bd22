//! The numeric subset of Java's date-time patterns, such as `yyyy-MM-dd HH:mm:ss.SSS`.

use jiff::civil::DateTime;

/// A date pattern contains a letter that is not supported.
#[derive(Debug, thiserror::Error)]
#[error("unsupported letter '{letter}' in the pattern '{pattern}'")]
pub(crate) struct PatternError {
    letter: char,
    pattern: String,
}

/// A parsed date-time pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DateTimePattern {
    text: String,
    parts: Vec<PatternPart>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PatternPart {
    Text(char),
    /// A pattern letter and its repeat count.
    Field(char, usize),
}

const FIELD_LETTERS: &str = "yuMdHmsS";

impl DateTimePattern {
    pub(super) fn read(text: &str) -> Result<Self, PatternError> {
        let mut parts: Vec<PatternPart> = Vec::new();
        let mut is_quoted = false;

        for letter in text.chars() {
            match letter {
                '\'' => is_quoted = !is_quoted,
                letter if is_quoted || !letter.is_ascii_alphabetic() => {
                    parts.push(PatternPart::Text(letter));
                }
                letter if FIELD_LETTERS.contains(letter) => match parts.last_mut() {
                    Some(PatternPart::Field(last, count)) if *last == letter => *count += 1,
                    _ => parts.push(PatternPart::Field(letter, 1)),
                },
                letter => {
                    return Err(PatternError {
                        letter,
                        pattern: text.to_owned(),
                    });
                }
            }
        }

        Ok(Self {
            text: text.to_owned(),
            parts,
        })
    }

    fn has_field(&self, letter: char) -> bool {
        self.parts
            .iter()
            .any(|part| matches!(part, PatternPart::Field(field, _) if *field == letter))
    }

    /// Parses a value, ignoring characters beyond the pattern's length. A shorter value is accepted
    /// if it still has the pattern's month, day and hour fields.
    pub(super) fn parse(&self, value: &str) -> Option<DateTime> {
        let pattern_length = self.text.chars().count();
        let value: String = value.chars().take(pattern_length).collect();
        let is_shorter = value.chars().count() < pattern_length;
        let truncated_pattern = if is_shorter {
            let text: String = self.text.chars().take(value.chars().count()).collect();
            Some(Self::read(&text).ok()?)
        } else {
            None
        };

        let pattern = truncated_pattern.as_ref().unwrap_or(self);
        if ['H', 'd', 'M']
            .iter()
            .any(|&field| self.has_field(field) && !pattern.has_field(field))
        {
            return None;
        }

        // Fields that the pattern lacks keep these defaults.
        let mut year = 1970i16;
        let mut month = 1i8;
        let mut day = 1i8;
        let mut hour = 0i8;
        let mut minute = 0i8;
        let mut second = 0i8;
        let mut nanos = 0i32;
        let mut rest = &*value;
        for part in &pattern.parts {
            match part {
                PatternPart::Text(letter) => rest = rest.strip_prefix(*letter)?,
                PatternPart::Field(field, count) => {
                    let digits = rest.get(..*count)?;
                    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
                        return None;
                    }
                    rest = &rest[*count..];
                    match field {
                        'y' | 'u' => year = digits.parse().ok()?,
                        'M' => month = digits.parse().ok()?,
                        'd' => day = digits.parse().ok()?,
                        'H' => hour = digits.parse().ok()?,
                        'm' => minute = digits.parse().ok()?,
                        's' => second = digits.parse().ok()?,
                        // The remaining field is the fraction of a second, which is padded to
                        // nanoseconds.
                        _ => nanos = format!("{digits:0<9}").get(..9)?.parse().ok()?,
                    }
                }
            }
        }

        if !rest.is_empty() {
            return None;
        }
        DateTime::new(year, month, day, hour, minute, second, nanos).ok()
    }

    pub(super) fn format(&self, time: DateTime) -> String {
        let mut text = String::new();

        for part in &self.parts {
            let (number, count) = match part {
                PatternPart::Text(letter) => {
                    text.push(*letter);
                    continue;
                }
                PatternPart::Field('S', count) => {
                    let nanos = format!("{:09}", time.subsec_nanosecond());
                    text.push_str(&nanos[..(*count).min(9)]);
                    continue;
                }
                PatternPart::Field('y' | 'u', 2) => (i32::from(time.year()) % 100, 2),
                PatternPart::Field(field, count) => {
                    let number = match field {
                        'y' | 'u' => i32::from(time.year()),
                        'M' => i32::from(time.month()),
                        'd' => i32::from(time.day()),
                        'H' => i32::from(time.hour()),
                        'm' => i32::from(time.minute()),
                        _ => i32::from(time.second()),
                    };
                    (number, *count)
                }
            };
            text.push_str(&format!("{number:0count$}"));
        }

        text
    }
}
