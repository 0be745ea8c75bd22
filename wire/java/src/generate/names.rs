//! Rust identifiers for Java names.

use std::collections::BTreeSet;

const KEYWORDS: &str = "as async await become box crate dyn fn gen impl in let loop macro match mod move mut override priv \
    pub ref self struct super trait type typeof unsafe unsized use virtual where yield abstract break const continue do \
    else enum extern false final for if return static true try while";

/// Splits `orderID2Text` or `DARK_RED` into lower-case words.
fn split_words(name: &str) -> Vec<String> {
    let letters: Vec<char> = name.chars().collect();
    let mut words = vec![String::new()];
    for (index, letter) in letters.iter().enumerate() {
        let follows_lower = index > 0 && !letters[index - 1].is_ascii_uppercase();
        let precedes_lower = letters.get(index + 1).is_some_and(char::is_ascii_lowercase);
        if !letter.is_ascii_alphanumeric()
            || letter.is_ascii_uppercase() && (follows_lower || precedes_lower)
        {
            words.push(String::new());
        }
        if let Some(word) = words.last_mut().filter(|_| letter.is_ascii_alphanumeric()) {
            word.push(letter.to_ascii_lowercase());
        }
    }

    words.retain(|word| !word.is_empty());

    // An identifier must start with a letter.
    if !words
        .first()
        .is_some_and(|first| first.starts_with(|letter: char| letter.is_ascii_alphabetic()))
    {
        words.insert(0, "x".to_owned());
    }
    words
}

fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    letters
        .next()
        .map(|first| first.to_ascii_uppercase())
        .into_iter()
        .chain(letters)
        .collect()
}

pub(super) fn snake_case(name: &str) -> String {
    let name = split_words(name).join("_");
    let is_keyword = KEYWORDS.split_whitespace().any(|keyword| keyword == name);
    if is_keyword { name + "_" } else { name }
}

pub(super) fn pascal_case(name: &str) -> String {
    split_words(name)
        .iter()
        .map(|word| capitalize(word))
        .collect()
}

/// Returns the Java name that the macros derive from a field or a method.
pub(super) fn derived_member_name(snake: &str) -> String {
    let (first, rest) = snake.split_once('_').unwrap_or((snake, ""));
    first.to_owned() + &rest.split('_').map(capitalize).collect::<String>()
}

/// Returns the Java name that the macro derives from an enum's variant.
pub(super) fn derived_constant_name(pascal: &str) -> String {
    let letters = pascal.char_indices().flat_map(|(index, letter)| {
        [
            (index > 0 && letter.is_uppercase()).then_some('_'),
            Some(letter),
        ]
    });
    letters.flatten().collect::<String>().to_ascii_uppercase()
}

/// The identifiers of one scope.
pub(super) struct IdentifierScope(BTreeSet<String>);

impl IdentifierScope {
    /// Creates a scope in which the space-separated names are taken.
    pub(super) fn new(reserved: &str) -> Self {
        Self(reserved.split_whitespace().map(str::to_owned).collect())
    }

    /// Returns `preferred`, with a number if it is taken.
    pub(super) fn claim_unique_name(&mut self, preferred: String) -> String {
        let numbered = (2..).map(|number| format!("{preferred}{number}"));
        let unused_name = std::iter::once(preferred.clone())
            .chain(numbered)
            .find(|name| !self.0.contains(name));
        let unused_name = unused_name.unwrap_or(preferred);
        self.0.insert(unused_name.clone());
        unused_name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_names_become_identifiers() {
        for (java, snake, pascal) in [
            ("orderId", "order_id", "OrderId"),
            ("getURLList", "get_url_list", "GetUrlList"),
            ("DARK_RED", "dark_red", "DarkRed"),
            ("type", "type_", "Type"),
            ("_1st", "x_1st", "X1st"),
            ("\u{83dc}", "x", "X"),
        ] {
            assert_eq!((&*snake_case(java), &*pascal_case(java)), (snake, pascal));
        }
        assert_eq!(
            (
                derived_member_name("type_"),
                derived_constant_name("DarkRed")
            ),
            ("type".into(), "DARK_RED".into())
        );
    }
}
