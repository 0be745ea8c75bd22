//! The placeholders `${secret:NAME}` in a configuration's content.

const PREFIX: &str = "${secret:";
const NAME_BYTES_MAX: usize = 128;
/// Maximum number of placeholders in one content, which bounds the size of the replaced content.
const PLACEHOLDERS_MAX: usize = 1_000;

/// Text that starts like a placeholder but is none, or one placeholder too many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidPlaceholder {
    /// Line number, starting at 1.
    pub line: usize,
}

pub fn is_secret_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(is_allowed)
}

/// Returns whether `content` has a placeholder, which may be invalid.
pub fn has_placeholder(content: &str) -> bool {
    content.contains(PREFIX)
}

/// Splits the text after a placeholder's prefix into the name and the text after the placeholder.
fn split_name(text: &str) -> Option<(&str, &str)> {
    text.split_once('}')
        .filter(|(name, _)| is_secret_name(name))
}

/// Returns the name in each placeholder.
///
/// # Errors
/// A placeholder is invalid.
pub fn placeholder_names(content: &str) -> Result<Vec<&str>, InvalidPlaceholder> {
    let mut names = Vec::new();
    for (offset, _) in content.match_indices(PREFIX) {
        match split_name(&content[offset + PREFIX.len()..]) {
            Some((name, _)) if names.len() < PLACEHOLDERS_MAX => names.push(name),
            _ => {
                let line = content[..offset].matches('\n').count() + 1;
                return Err(InvalidPlaceholder { line });
            }
        }
    }
    Ok(names)
}

/// Replaces each placeholder for which `value_of` has a value. The values are not searched for
/// further placeholders.
pub fn replace_placeholders<'a>(
    content: &str,
    value_of: impl Fn(&str) -> Option<&'a str>,
) -> String {
    let mut parts = content.split(PREFIX);
    let mut replaced = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match split_name(part).and_then(|(name, rest)| Some([value_of(name)?, rest])) {
            Some(value_and_rest) => replaced.extend(value_and_rest),
            None => replaced.extend([PREFIX, part]),
        }
    }
    replaced
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn text_that_starts_like_a_placeholder_must_be_one() {
        for (content, expected) in [
            ("a: ${secret:db.main}${secret:b}", Ok(vec!["db.main", "b"])),
            ("${secret} ${secrets:a} $ {secret:a}", Ok(vec![])),
            ("a\n${secret:}", Err(2)),
            ("${secret:a:default}", Err(1)),
            ("${secret:../a}", Err(1)),
            ("${secret:a\n}", Err(1)),
            ("${secret:${secret:a}}", Err(1)),
        ] {
            let names = placeholder_names(content).map_err(|error| error.line);
            assert_eq!(names, expected, "{content}");
        }
    }

    #[test]
    fn a_value_cannot_name_another_secret() {
        let value_of = |name: &str| Some(if name == "a" { "${secret:b}" } else { "B" });
        assert_eq!(
            replace_placeholders("<${secret:a}>", value_of),
            "<${secret:b}>"
        );
    }

    proptest! {
        #[test]
        fn exactly_the_listed_placeholders_are_replaced(
            content in r"(\$\{secret:|\}|a|é|\n|\$){0,12}",
        ) {
            prop_assert_eq!(replace_placeholders(&content, |_| None), content.clone());
            if let Ok(names) = placeholder_names(&content) {
                let replaced = replace_placeholders(&content, |_| Some("V"));
                prop_assert!(!has_placeholder(&replaced));
                prop_assert_eq!(replaced.matches('V').count(), names.len());
            }
        }
    }
}
