//! Syntax validation of configuration content against its declared format.
//!
//! The checks follow the parsers that Java applications use, not the standards, because Nacos
//! accepts any text and those applications run with it.
//!
//! [`check_syntax`] decides whether a publish is rejected. [`find_warning`] reports everything else
//! on which Spring fails, which earlier releases accepted and which therefore stays accepted.

mod json;
mod spring;
mod substitution;

use std::collections::BTreeSet;

use quick_xml::Reader;
use quick_xml::events::Event;
use saphyr_parser::Parser;

pub(crate) use substitution::{SubstitutionError, check_substitution};

const YAML_SEPARATORS_MAX: usize = 100_000;
/// Maximum nesting depth of YAML. SnakeYAML allows 50 by default.
const YAML_DEPTH_MAX: usize = 255;
const TOML_SEPARATORS_MAX: usize = 50_000;

/// A syntax error in a configuration's content.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {kind}: line {line}, column {column}: {why}")]
pub struct FormatError {
    /// Declared format, such as `yaml`.
    pub kind: String,
    /// Line number, starting at 1.
    pub line: usize,
    /// Column number, starting at 1.
    pub column: usize,
    /// Description of the syntax error.
    pub why: String,
}

/// Validates JSON, YAML, TOML or XML content. Content of any other format is always accepted.
/// A leading byte order mark is ignored.
///
/// # Errors
///
/// Returns the position and description of the first syntax error.
pub fn check_syntax(kind: &str, content: &str) -> Result<(), FormatError> {
    let content = content.strip_prefix('\u{feff}').unwrap_or(content);

    let error_at = |line: usize, column: usize, reason: String| FormatError {
        kind: kind.to_owned(),
        line,
        column,
        why: reason,
    };

    match kind.to_ascii_lowercase().as_str() {
        "json" => json::check_json(content).map_err(|(offset, reason)| {
            let (line, column) = line_and_column(content, offset);
            error_at(line, column, reason.to_owned())
        }),
        // These parsers keep hundreds of bytes for each token: TOML's for the whole document, and
        // YAML's for a flow collection. A value with more tokens is accepted without a check.
        "yaml" | "yml" if is_too_large_for_yaml(content) => Ok(()),
        "toml" if has_more_separators_than(content, b",[{=.\n", TOML_SEPARATORS_MAX) => Ok(()),
        "yaml" | "yml" => match Parser::new_from_str(content).find_map(Result::err) {
            None => Ok(()),
            // The first parser implements YAML 1.2. Java clients also accept YAML 1.1.
            Some(_) if is_yaml_1_1(content) => Ok(()),
            Some(error) => {
                let marker = error.marker();
                Err(error_at(
                    marker.line(),
                    marker.col() + 1,
                    error.info().to_owned(),
                ))
            }
        },
        "toml" => match toml::de::DeTable::parse(content) {
            Ok(_) => Ok(()),
            Err(error) => {
                let (line, column) =
                    line_and_column(content, error.span().map_or(0, |span| span.start));
                Err(error_at(line, column, error.message().to_owned()))
            }
        },
        "xml" => check_xml(content).map_err(|(offset, reason)| {
            let (line, column) = line_and_column(content, offset);
            error_at(line, column, reason)
        }),
        _ => Ok(()),
    }
}

/// Returns the first reason why an application may fail to load `content`. It is checked in its
/// declared format, and in the format of the data ID's extension, by which Spring selects a parser.
///
/// Source:
/// alibaba/spring-cloud-alibaba:spring-cloud-alibaba-starters/spring-alibaba-nacos-config/src/main/java/com/alibaba/cloud/nacos/parser/NacosDataParserHandler.java
pub fn find_warning(kind: &str, data_id: &str, content: &str) -> Option<FormatError> {
    let content = content.strip_prefix('\u{feff}').unwrap_or(content);
    let extension = data_id.rsplit_once('.').map_or("", |(_, last)| last);
    let mut kinds = [kind, extension]
        .map(|kind| kind.to_ascii_lowercase().replace("yml", "yaml"))
        .to_vec();
    kinds.dedup();

    kinds.into_iter().find_map(|kind| {
        let problem = match kind.as_str() {
            "yaml" if is_too_large_for_yaml(content) => return None,
            "yaml" => spring::check_yaml(content).err()?,
            "properties" => spring::check_properties(content).err()?,
            _ => return check_syntax(&kind, content).err(),
        };
        Some(FormatError {
            kind,
            line: problem.line,
            column: problem.column,
            why: problem.reason,
        })
    })
}

/// Returns whether parsing `content` as YAML could take too much memory.
pub(crate) fn is_too_large_for_yaml(content: &str) -> bool {
    has_more_separators_than(content, b",[{", YAML_SEPARATORS_MAX)
}

/// Returns whether libyaml parses `content`. It has the same grammar as SnakeYAML, which differs
/// from YAML 1.2 in, for example, ignoring indentation inside brackets and quotes.
fn is_yaml_1_1(content: &str) -> bool {
    use libyaml_safer::EventData::{
        MappingEnd, MappingStart, SequenceEnd, SequenceStart, StreamEnd,
    };

    let mut parser = libyaml_safer::Parser::new();
    let mut depth = 0_usize;
    let content = adapt_for_libyaml(content);
    parser.set_input(content.as_bytes());

    loop {
        let event = match parser.parse() {
            Ok(event) => event,
            // SnakeYAML accepts `{a:[1]}`. The text after such a place cannot be checked.
            Err(error) => return error.problem() == "found unexpected ':'",
        };
        match event.data {
            StreamEnd => return true,
            MappingStart { .. } | SequenceStart { .. } if depth == YAML_DEPTH_MAX => return false,
            MappingStart { .. } | SequenceStart { .. } => depth += 1,
            MappingEnd | SequenceEnd => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
}

/// Rewrites `content` in ways that do not affect SnakeYAML's verdict, but that libyaml needs.
fn adapt_for_libyaml(content: &str) -> String {
    let mut text = String::with_capacity(content.len() + 1);
    let mut is_in_tag = false;
    let mut is_in_name = false;

    // It rejects the escapes of surrogate pairs, which Java writes.
    for character in content
        .replace(r"\uD", r"\u0")
        .replace(r"\ud", r"\u0")
        .chars()
    {
        // The parser panics if a comma follows a tag directly.
        if is_in_tag && character == ',' {
            text.push(' ');
        }
        let is_separator = " \t\r\n,".contains(character);
        is_in_tag = character == '!' || is_in_tag && !is_separator;
        is_in_name = "!&*".contains(character) || is_in_name && !is_separator;

        // It accepts only ASCII in the name of an anchor, and no byte order mark inside a document.
        if character == '\u{feff}' {
            text.push('z');
        } else if is_in_name && !character.is_ascii() && character.is_alphanumeric() {
            text += &format!("u{:x}", u32::from(character));
        } else {
            text.push(character);
        }
    }
    text + "\n"
}

fn has_more_separators_than(content: &str, separators: &[u8], count: usize) -> bool {
    let mut matching = content.bytes().filter(|byte| separators.contains(byte));
    matching.nth(count).is_some()
}

/// Returns the line and column of the byte offset `offset`, both starting at 1.
fn line_and_column(content: &str, offset: usize) -> (usize, usize) {
    let before = content.get(..offset.min(content.len())).unwrap_or_default();
    let line = before.rsplit('\n').next().unwrap_or_default();
    (before.matches('\n').count() + 1, line.chars().count() + 1)
}

/// Returns whether `text` is only whitespace or byte order marks, which XML allows outside the root
/// element.
fn is_blank(text: &str) -> bool {
    text.chars()
        .all(|character| matches!(character, '\u{feff}' | ' ' | '\t' | '\r' | '\n'))
}

/// Checks that `content` is well-formed XML. On failure, returns the byte offset and a description.
///
/// Entities are not resolved, because they may be declared externally.
fn check_xml(content: &str) -> Result<(), (usize, String)> {
    let mut reader = Reader::from_str(content);
    // `<a/>` then yields a start and an end event, so it needs no case of its own.
    reader.config_mut().expand_empty_elements = true;
    let mut depth = 0_usize;
    let mut has_root = false;

    loop {
        let offset = usize::try_from(reader.buffer_position()).unwrap_or(usize::MAX);
        let error_at = |reason: &dyn ToString| Err((offset, reason.to_string()));
        let event = reader.read_event().map_err(|error| {
            let offset = usize::try_from(reader.error_position()).unwrap_or(usize::MAX);
            (offset, error.to_string())
        })?;

        match event {
            Event::Start(_) if depth == 0 && has_root => {
                return error_at(&"more than one root element");
            }
            Event::Start(element) => {
                // Detect duplicate attributes here, because the library's own check takes quadratic
                // time.
                let mut names = BTreeSet::new();
                for attribute in element.attributes().with_checks(false) {
                    match attribute {
                        Ok(parsed) if names.insert(parsed.key.0) => {}
                        Ok(parsed) => {
                            return error_at(&format!("duplicate attribute {}", parsed.key.0));
                        }
                        Err(error) => return error_at(&error),
                    }
                }
                (depth, has_root) = (depth + 1, true);
            }
            Event::End(_) => depth = depth.saturating_sub(1),
            Event::Text(text) if depth > 0 || is_blank(&text) => {}
            Event::Text(_) | Event::CData(_) | Event::GeneralRef(_) if depth == 0 => {
                return error_at(&"text outside the root element");
            }
            Event::Eof if depth > 0 => return error_at(&"unclosed element"),
            Event::Eof if !has_root => return error_at(&"no root element"),
            Event::Eof => return Ok(()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const XML: &str = "<?xml version='1.0' encoding='UTF-8'?>\n<!DOCTYPE a SYSTEM 'a.dtd'>\n<!-- b -->\n\
        <a x:b='1' c=\"2\"><![CDATA[<]]><b/>&own;</a>\n";

    /// SnakeYAML 2.2 reads each of these.
    #[test]
    fn yaml_that_only_snakeyaml_reads_is_accepted() {
        for content in [
            "open: [\n  \"/login\",\n  \"/health\"\n]\n",
            "auth:\n  open: [\n  \"/login\"\n  ]\n",
            "report:\n  sql: \"select *\n  from orders\"\n",
            "name: \"shop\"#ours\n",
            "a: {ports:[1, 2]}",
            "a: 1\n\u{feff}b: 2\n",
            "a: &配置 [\n1\n]\nb: *配置",
            r#"a: "\uD83D\uDE00""#,
        ] {
            assert_eq!(check_syntax("yaml", content), Ok(()), "{content}");
        }
    }

    #[test]
    fn the_extension_selects_a_format_for_warnings() {
        for (kind, data_id, content, expected) in [
            ("", "a.yml", "a: [", Some("yaml")),
            ("text", "a.YAML", "a: 1\na: 2", Some("yaml")),
            ("YAML", "a", "\u{feff}a: 1\na: 2", Some("yaml")),
            ("properties", "a.json", "{", Some("json")),
            ("json", "a", "# to do", Some("json")),
            ("text", "a.properties", r"a=C:\users", Some("properties")),
            ("text", "a.txt", "a: [", None),
            ("yaml", "a.yml", "a: 1", None),
        ] {
            let warning = find_warning(kind, data_id, content).map(|warning| warning.kind);
            assert_eq!(warning.as_deref(), expected, "{content}");
        }
    }

    #[test]
    fn syntax_errors_are_reported_with_line_and_column() {
        // Each row has a valid and an invalid document, and the position of the error. A byte order
        // mark changes neither result.
        for (kind, valid, invalid, line, column) in [
            ("json", "{\"a\": [1, 2]}", "{\n \"a\": }", 2, 7),
            (
                "yaml",
                "a: 1\nb: [2, 3]\n---\nc: d",
                "a: 1\nb: [2\nc: }",
                3,
                2,
            ),
            ("toml", "a = 1\n[b]\nc = 'd'", "a = 1\nä = \n", 2, 1),
            ("xml", XML, "<a>\n <b></a>", 2, 5),
            ("XML", "<a/>", "<a>\n<b c='1' c='2'/></a>", 2, 1),
            ("xml", "<a>&lt;&#65;</a>", "<a>x & y</a>", 1, 6),
            ("xml", "<a>]</a>", "<a>\n<b/>", 2, 5),
            ("xml", "\u{feff}<a/>", "<a/>\n<b/>", 2, 1),
            ("xml", "<a/>\n", "", 1, 1),
            ("xml", "<a b='<'/>", "text", 1, 1),
        ] {
            assert_eq!(check_syntax(kind, valid), Ok(()));
            let error = check_syntax(kind, invalid).unwrap_err();
            assert_eq!((error.line, error.column), (line, column), "{error}");
            assert_eq!(check_syntax(kind, &format!("\u{feff}{valid}")), Ok(()));
            assert_eq!(
                check_syntax(kind, &format!("\u{feff}{invalid}")),
                Err(error)
            );
        }

        // A format without a parser is accepted. A malformed YAML tag is an ordinary error.
        assert_eq!(check_syntax("properties", "{"), Ok(()));
        for tag in ["!,", "!<a>,", "!a!b,"] {
            assert!(check_syntax("yaml", &format!("a: [{tag}b")).is_err());
        }

        // Deep nesting must not overflow the stack, and many attributes must not take quadratic
        // time.
        assert!(check_syntax("json", &"[".repeat(100_000)).is_err());
        assert!(check_syntax("yaml", &"[".repeat(100_000)).is_err());
        assert!(check_syntax("xml", &"<a>".repeat(100_000)).is_err());
        let attributes: String = (0..100_000)
            .map(|number| format!(" a{number}=''"))
            .collect();
        assert_eq!(check_syntax("xml", &format!("<a{attributes}/>")), Ok(()));
    }
}
