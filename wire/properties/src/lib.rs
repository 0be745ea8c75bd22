//! Reading and writing Java properties files.
//!
//! Source: the documentation of `java.util.Properties.load(Reader)`.

use std::iter::Peekable;
use std::str::Chars;

use indexmap::IndexMap;

/// The entries of a properties file, in the order in which their keys first appear.
pub type Pairs = IndexMap<String, String>;

/// Parses a properties file. Every input is valid, so parsing cannot fail.
pub fn parse(text: &str) -> Pairs {
    let mut pairs = Pairs::new();
    let mut chars = text.trim_start_matches('\u{feff}').chars().peekable();
    while chars.peek().is_some() {
        skip_blanks(&mut chars);
        match chars.peek() {
            Some('\n' | '\r') => drop(chars.next()),
            Some('#' | '!') => while !matches!(chars.next(), None | Some('\n' | '\r')) {},
            Some(_) => {
                let key = read_key_or_value(&mut chars, true);
                skip_blanks(&mut chars);
                if matches!(chars.peek(), Some('=' | ':')) {
                    chars.next();
                    skip_blanks(&mut chars);
                }
                pairs.insert(key, read_key_or_value(&mut chars, false));
            }
            None => {}
        }
    }
    pairs
}

/// Formats `pairs` as a properties file that [`parse`] can parse.
pub fn write(pairs: &Pairs) -> String {
    let mut text = String::new();
    for (key, value) in pairs {
        for (part, is_key) in [(key, true), (value, false)] {
            for (index, character) in part.chars().enumerate() {
                match character {
                    '\n' => text += "\\n",
                    '\r' => text += "\\r",
                    '\t' => text += "\\t",
                    '\u{c}' => text += "\\f",
                    '\\' | '#' | '!' | '=' | ':' => text.extend(['\\', character]),
                    ' ' if is_key || index == 0 => text += "\\ ",
                    _ => text.push(character),
                }
            }
            text.push(if is_key { '=' } else { '\n' });
        }
    }
    text
}

fn skip_blanks(chars: &mut Peekable<Chars<'_>>) {
    while chars
        .next_if(|candidate| matches!(candidate, ' ' | '\t' | '\u{c}'))
        .is_some()
    {}
}

/// Reads and unescapes a key, or a value up to the end of its line.
fn read_key_or_value(chars: &mut Peekable<Chars<'_>>, is_key: bool) -> String {
    let mut text = String::new();
    // Collect `\u` escapes as UTF-16 units, because a character outside the Basic Multilingual
    // Plane is written as a surrogate pair.
    let mut units: Vec<u16> = Vec::new();

    let is_terminator = |candidate: &char| match candidate {
        '\n' | '\r' => true,
        ' ' | '\t' | '\u{c}' | '=' | ':' => is_key,
        _ => false,
    };

    while let Some(character) = chars.next_if(|candidate| !is_terminator(candidate)) {
        let escaped = match character {
            '\\' => chars.next(),
            _ => None,
        };
        if escaped == Some('u') {
            let digits: String = (0..4)
                .map_while(|_| chars.next_if(char::is_ascii_hexdigit))
                .collect();
            units.push(u16::from_str_radix(&digits, 16).unwrap_or(0xfffd));
            continue;
        }

        text += &String::from_utf16_lossy(&units);
        units.clear();
        match (character, escaped) {
            ('\\', Some('n')) => text.push('\n'),
            ('\\', Some('t')) => text.push('\t'),
            ('\\', Some('r')) => text.push('\r'),
            ('\\', Some('f')) => text.push('\u{c}'),
            // A backslash before a line break continues the line.
            ('\\', Some(end @ ('\n' | '\r'))) => {
                if end == '\r' {
                    chars.next_if_eq(&'\n');
                }
                skip_blanks(chars);
            }
            ('\\', escaped) => text.extend(escaped),
            _ => text.push(character),
        }
    }

    text + &String::from_utf16_lossy(&units)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_matches_java_properties() {
        let text = "\u{feff}# one\n! two\r\na=1\n b : 2 3 \nc\nd\\ e=\\u5976\\uD83E\\uDDC0\\n\nf=x\\\n   y\\\r\n z\r\n=empty key\ng==\\q";
        let pairs = parse(text);
        let pairs: Vec<(&str, &str)> = pairs
            .iter()
            .map(|(key, value)| (&**key, &**value))
            .collect();
        let expected = [
            ("a", "1"),
            ("b", "2 3 "),
            ("c", ""),
            ("d e", "奶🧀\n"),
            ("f", "xyz"),
            ("", "empty key"),
            ("g", "=q"),
        ];
        assert_eq!(pairs, expected);

        assert_eq!(parse("a\\").len(), 1);
        let original = parse(text);
        assert_eq!(parse(&write(&original)), original);
    }
}
