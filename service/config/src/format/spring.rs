//! The rules by which Spring Boot rejects YAML and properties files.
//!
//! Sources:
//! spring-projects/spring-boot:spring-boot-project/spring-boot/src/main/java/org/springframework/boot/env/OriginTrackedYamlLoader.java,
//! snakeyaml/snakeyaml:src/main/java/org/yaml/snakeyaml/constructor/SafeConstructor.java

use std::collections::{HashMap, HashSet};

use libyaml_safer::{Event, EventData, Mark, Parser, ScalarStyle};

use super::{adapt_for_libyaml, line_and_column};

/// Maximum number of collections around a node.
const DEPTH_MAX: usize = 50;
const TAG_PREFIX: &str = "tag:yaml.org,2002:";
/// The errors of libyaml on input that SnakeYAML accepts. The rest of the input is not checked.
const LIBYAML_ONLY_ERRORS: [&str; 3] = [
    "found unexpected ':'",
    "found unknown directive name",
    "found a tab character where an indentation space is expected",
];

/// A YAML construct that Spring rejects.
#[derive(Debug, thiserror::Error)]
enum YamlError {
    #[error("Spring rejects the tag {0:.80} here; quote a value that starts with !")]
    Tag(String),
    #[error("{0:.80} is not a number")]
    NotANumber(String),
    #[error(r"Spring rejects the escape \/; write only the slash")]
    EscapedSlash,
    #[error("the alias {0:.80} is inside its own anchor")]
    RecursiveAlias(String),
    #[error("the alias {0:.80} has no anchor in this document")]
    UnknownAlias(String),
    #[error("Spring accepts at most {DEPTH_MAX} levels of nesting")]
    TooDeep,
    #[error("the value << must be quoted")]
    MergeAsValue,
    #[error("<< needs a mapping or a list of mappings")]
    InvalidMerge,
    #[error("Spring rejects a key that is null; quote it")]
    NullKey,
    #[error("duplicate key {0:.80}")]
    DuplicateKey(String),
}

pub(super) struct Problem {
    pub(super) line: usize,
    pub(super) column: usize,
    pub(super) reason: String,
}

impl Problem {
    fn at_offset(text: &str, offset: usize, reason: impl ToString) -> Self {
        let (line, column) = line_and_column(text, offset);
        let reason = reason.to_string();
        Self {
            line,
            column,
            reason,
        }
    }
}

/// Checks the Unicode escapes of a properties file, which are its only possible error.
pub(super) fn check_properties(content: &str) -> Result<(), Problem> {
    let mut line_offset = 0;
    let mut is_continuation = false;

    for line in content.split_inclusive('\n') {
        let is_comment = !is_continuation && line.trim_start().starts_with(['#', '!']);
        let mut bytes = line.bytes().enumerate().filter(|_| !is_comment);
        is_continuation = false;

        while let Some((offset, _)) = bytes.find(|(_, byte)| *byte == b'\\') {
            let escaped = bytes.next().map(|(_, byte)| byte);
            is_continuation = matches!(escaped, Some(b'\r' | b'\n'));
            if escaped == Some(b'u') {
                let digits = bytes.by_ref().take(4);
                if digits.filter(|(_, byte)| byte.is_ascii_hexdigit()).count() < 4 {
                    let reason = r"\u needs four hexadecimal digits; write a backslash as \\";
                    return Err(Problem::at_offset(content, line_offset + offset, reason));
                }
            }
        }
        line_offset += line.len();
    }
    Ok(())
}

/// The value of a scalar in YAML 1.1, by which keys are compared.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Scalar {
    Null,
    /// The key `<<`.
    Merge,
    Boolean(bool),
    Integer(i128),
    FloatBits(u64),
    Text(String),
}

impl Scalar {
    fn from_plain(text: &str) -> Self {
        match text {
            "" | "~" | "null" | "Null" | "NULL" => Self::Null,
            "<<" => Self::Merge,
            "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
                Self::Boolean(true)
            }
            "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
                Self::Boolean(false)
            }
            _ => Self::from_number(text).unwrap_or_else(|| Self::Text(text.to_owned())),
        }
    }

    fn from_number(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        if !unsigned.starts_with(|first: char| first.is_ascii_digit() || first == '.') {
            return None;
        }

        let sign = if text.starts_with('-') { "-" } else { "" };
        let digits = unsigned.replace('_', "");
        let (integer, radix) = match digits.split_at_checked(2) {
            Some(("0x", rest)) => (rest, 16),
            Some(("0b", rest)) => (rest, 2),
            _ if digits.starts_with('0') => (&*digits, 8),
            _ => (&*digits, 10),
        };
        if let Ok(integer) = i128::from_str_radix(&format!("{sign}{integer}"), radix) {
            return Some(Self::Integer(integer));
        }

        let float: f64 = format!("{sign}{digits}").parse().ok()?;
        digits
            .contains(['.', 'e', 'E'])
            .then_some(Self::FloatBits(float.to_bits()))
    }
}

/// The properties of a complete node that its parent needs.
#[derive(Clone)]
enum Node {
    Scalar(Scalar),
    Mapping,
    Sequence { has_only_mappings: bool },
}

/// The next node that a mapping expects.
#[derive(Clone, Copy)]
enum Expected {
    Key,
    Value,
    MergedValue,
}

enum Collection {
    Mapping {
        keys: HashSet<Scalar>,
        next: Expected,
    },
    Sequence {
        has_only_mappings: bool,
    },
}

/// Follows the events of a YAML stream.
#[derive(Default)]
struct Composer {
    /// The collections that have not ended, each with its anchor.
    open: Vec<(Collection, Option<String>)>,
    /// The anchors of the document. The node is `None` until its collection has ended.
    anchors: HashMap<String, Option<Node>>,
}

/// Checks that Spring has a constructor for `tag`, and that it is among `allowed`.
fn check_tag(tag: Option<&str>, allowed: &[&str]) -> Result<(), YamlError> {
    let Some(tag) = tag.filter(|tag| *tag != "!") else {
        return Ok(());
    };
    if tag
        .strip_prefix(TAG_PREFIX)
        .is_some_and(|name| allowed.contains(&name))
    {
        return Ok(());
    }

    Err(YamlError::Tag(tag.replace(TAG_PREFIX, "!!")))
}

fn resolve_scalar(
    value: String,
    tag: Option<&str>,
    style: ScalarStyle,
) -> Result<Scalar, YamlError> {
    let allowed = [
        "str",
        "int",
        "float",
        "bool",
        "null",
        "binary",
        "timestamp",
        "merge",
    ];
    check_tag(tag, &allowed)?;

    match tag.and_then(|tag| tag.strip_prefix(TAG_PREFIX)) {
        None if style == ScalarStyle::Plain => Ok(Scalar::from_plain(&value)),
        Some("int" | "float")
            if !value.contains(|digit: char| digit.is_ascii_digit() || digit == '.') =>
        {
            Err(YamlError::NotANumber(value))
        }
        Some("int" | "float" | "bool" | "merge") => Ok(Scalar::from_plain(&value)),
        _ => Ok(Scalar::Text(value)),
    }
}

impl Composer {
    /// Handles an event, whose text in the document is `source`.
    fn handle(&mut self, event: EventData, source: &str) -> Result<(), YamlError> {
        let (node, anchor) = match event {
            EventData::DocumentStart { .. } => {
                self.anchors.clear();
                return Ok(());
            }
            EventData::MappingStart { anchor, tag, .. } => {
                check_tag(tag.as_deref(), &["map", "set"])?;
                let keys = HashSet::new();
                return self.start(
                    Collection::Mapping {
                        keys,
                        next: Expected::Key,
                    },
                    anchor,
                );
            }
            EventData::SequenceStart { anchor, tag, .. } => {
                check_tag(tag.as_deref(), &["seq", "omap", "pairs"])?;
                return self.start(
                    Collection::Sequence {
                        has_only_mappings: true,
                    },
                    anchor,
                );
            }
            EventData::MappingEnd | EventData::SequenceEnd => match self.open.pop() {
                Some((Collection::Sequence { has_only_mappings }, anchor)) => {
                    (Node::Sequence { has_only_mappings }, anchor)
                }
                Some((Collection::Mapping { .. }, anchor)) => (Node::Mapping, anchor),
                None => return Ok(()),
            },
            EventData::Scalar {
                anchor,
                tag,
                value,
                style,
                ..
            } => {
                self.check_depth()?;
                if style == ScalarStyle::DoubleQuoted && source.replace(r"\\", "").contains(r"\/") {
                    return Err(YamlError::EscapedSlash);
                }
                (
                    Node::Scalar(resolve_scalar(value, tag.as_deref(), style)?),
                    anchor,
                )
            }
            EventData::Alias { anchor } => match self.anchors.get(&anchor) {
                // Only a key needs the text, and a copy for each alias could take quadratic time.
                Some(Some(Node::Scalar(Scalar::Text(_)))) if !self.expects_key() => {
                    (Node::Scalar(Scalar::Null), None)
                }
                Some(Some(node)) => (node.clone(), None),
                Some(None) => return Err(YamlError::RecursiveAlias(source.to_owned())),
                None => return Err(YamlError::UnknownAlias(source.to_owned())),
            },
            _ => return Ok(()),
        };

        if let Some(anchor) = anchor {
            self.anchors.insert(anchor, Some(node.clone()));
        }
        self.add_to_parent(node, source)
    }

    fn expects_key(&self) -> bool {
        matches!(
            self.open.last(),
            Some((
                Collection::Mapping {
                    next: Expected::Key,
                    ..
                },
                _
            ))
        )
    }

    fn check_depth(&self) -> Result<(), YamlError> {
        if self.open.len() > DEPTH_MAX {
            return Err(YamlError::TooDeep);
        }
        Ok(())
    }

    fn start(&mut self, collection: Collection, anchor: Option<String>) -> Result<(), YamlError> {
        self.check_depth()?;
        self.anchors
            .extend(anchor.clone().map(|anchor| (anchor, None)));
        self.open.push((collection, anchor));
        Ok(())
    }

    fn add_to_parent(&mut self, node: Node, source: &str) -> Result<(), YamlError> {
        if matches!(node, Node::Scalar(Scalar::Merge)) && !self.expects_key() {
            return Err(YamlError::MergeAsValue);
        }

        let (keys, next) = match self.open.last_mut() {
            Some((Collection::Mapping { keys, next }, _)) => (keys, next),
            Some((Collection::Sequence { has_only_mappings }, _)) => {
                *has_only_mappings &= matches!(node, Node::Mapping);
                return Ok(());
            }
            None => return Ok(()),
        };

        *next = match (*next, node) {
            (Expected::Key, Node::Scalar(Scalar::Merge)) => Expected::MergedValue,
            (Expected::Key, Node::Scalar(Scalar::Null)) => {
                return Err(YamlError::NullKey);
            }
            (Expected::Key, Node::Scalar(key)) => {
                if !keys.insert(key) {
                    return Err(YamlError::DuplicateKey(source.to_owned()));
                }
                Expected::Value
            }
            (Expected::Key, _) => Expected::Value,
            (Expected::Value, _)
            | (
                Expected::MergedValue,
                Node::Mapping
                | Node::Sequence {
                    has_only_mappings: true,
                },
            ) => Expected::Key,
            (Expected::MergedValue, _) => {
                return Err(YamlError::InvalidMerge);
            }
        };
        Ok(())
    }
}

/// Returns the offset of the first tab that SnakeYAML rejects in the text between two scalars. It
/// accepts one only in a comment, and in the rest of a plain scalar's line.
fn find_tab(gap: &str, follows_plain_scalar: bool) -> Option<usize> {
    let mut is_after_scalar = follows_plain_scalar;
    let mut is_in_comment = false;

    gap.bytes().position(|byte| {
        is_after_scalar &= matches!(byte, b' ' | b'\t');
        is_in_comment = byte == b'#' || is_in_comment && !matches!(byte, b'\n' | b'\r');
        byte == b'\t' && !is_after_scalar && !is_in_comment
    })
}

fn offset_of(mark: Mark) -> usize {
    usize::try_from(mark.index).unwrap_or(usize::MAX)
}

/// Returns the first reason why Spring Boot cannot load a YAML stream.
pub(super) fn check_yaml(content: &str) -> Result<(), Problem> {
    let text = adapt_for_libyaml(content);
    let problem_at = |offset: usize, reason: &str| {
        // The adapted text has an additional final line break.
        Problem::at_offset(&text, offset.min(text.len() - 1), reason)
    };

    let mut parser = Parser::new();
    parser.set_input(text.as_bytes());
    let mut composer = Composer::default();
    let mut gap_start = 0;
    let mut follows_plain_scalar = false;

    loop {
        let Event {
            data,
            start_mark,
            end_mark,
            ..
        } = match parser.parse() {
            Ok(event) => event,
            Err(error) if LIBYAML_ONLY_ERRORS.contains(&error.problem()) => return Ok(()),
            Err(error) => {
                // The error for a control character has no mark.
                let is_forbidden =
                    |character: char| character.is_control() && !"\t\r\n\u{85}".contains(character);
                let offset = error
                    .problem_mark()
                    .map(offset_of)
                    .or_else(|| text.find(is_forbidden));
                return Err(problem_at(offset.unwrap_or(0), error.problem()));
            }
        };
        let start = offset_of(start_mark);
        let end = offset_of(end_mark);

        let is_last = data == EventData::StreamEnd;
        if is_last || matches!(data, EventData::Scalar { .. }) && start < end {
            let gap = text.get(gap_start..start).unwrap_or_default();
            if let Some(offset) = find_tab(gap, follows_plain_scalar) {
                return Err(problem_at(
                    gap_start + offset,
                    "Spring rejects a tab here; use spaces",
                ));
            }
            gap_start = end;
            follows_plain_scalar = matches!(
                data,
                EventData::Scalar {
                    style: ScalarStyle::Plain,
                    ..
                }
            );
        }
        if is_last {
            return Ok(());
        }

        let source = text.get(start..end).unwrap_or_default();
        composer
            .handle(data, source)
            .map_err(|error| problem_at(start, &error.to_string()))?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdicts are those of `YamlPropertySourceLoader` in Spring Boot 3.3.7.
    #[test]
    fn yaml_that_spring_rejects_is_reported_with_its_position() {
        let nested = format!("a: {}1{}", "[".repeat(50), "]".repeat(50));
        for (content, expected) in [
            ("a: 1\nb: 2\na: 3", "3:1 duplicate key a"),
            ("a: 1\r\n\"a\": 2", "2:1 duplicate key \"a\""),
            ("a: {名称: 1, 地址: 2, 名称: 3}", "1:19 duplicate key 名称"),
            ("1: a\n0x1: b", "2:1 duplicate key"),
            ("10: a\n1_0: b", "2:1 duplicate key"),
            ("1.0: a\n1.00: b", "2:1 duplicate key"),
            ("yes: a\non: b", "2:1 duplicate key"),
            ("&k a: 1\n*k : 2", "2:1 duplicate key"),
            ("~: a", "1:1 Spring rejects a key that is null"),
            ("y:\n  <<: 1", "2:7 << needs"),
            ("x: &x [1]\ny:\n  <<: *x", "3:7 << needs"),
            ("a: <<", "1:4 the value <<"),
            ("a: &x 1\n---\nb: *x", "3:4 the alias *x has no anchor"),
            ("a: &x [*x]", "1:8 the alias *x is inside"),
            ("a: !secret b", "1:4 Spring rejects the tag !secret"),
            ("a: !!java.util.Date {}", "1:4 Spring rejects the tag"),
            ("a: !!str {b: 1}", "1:4 Spring rejects the tag !!str"),
            ("a: !!int x", "1:4 x is not a number"),
            ("a:\t1", "1:3 Spring rejects a tab"),
            ("a: \"x\"\t\nb: 1", "1:7 Spring rejects a tab"),
            (r#"a: "\/""#, "1:4 Spring rejects the escape"),
            ("a: @x@", "1:4 found character"),
            ("a: 1\nb: \u{1}", "2:4 control characters"),
            ("a: 1\n...\nb: 2", "3:1 did not find"),
            (&nested, "1:54 Spring accepts at most 50"),
        ] {
            let Problem {
                line,
                column,
                reason,
            } = check_yaml(content).expect_err(content);
            let found = format!("{line}:{column} {reason}");
            assert!(found.starts_with(expected), "{content}: {found}");
        }
    }

    #[test]
    fn yaml_that_spring_loads_has_no_problem() {
        let nested = format!("a: {}1{}", "[".repeat(49), "]".repeat(49));
        for content in [
            "",
            "# only a comment",
            "a: 1\n---\na: 2",
            "a: {b: 1}\nc: {b: 1}\nA: 1\na.b: 2",
            "- a: 1\n- a: 1",
            "1: a\n\"1\": b\n1.0: c\ny: d\ntrue: e\n08: f\n8: g",
            "x: &x {a: 1}\nz: &z [*x]\ny:\n  <<: *x\n  <<: *z\n  a: 2",
            "a: &配置 1\nb: &地址 2\nc: *配置",
            "a: !!str 1\nb: ! 1\nc: !!set {x, y}\nd: !!int \"1\"",
            "a: 1\t\nb: x\ty \t# c\td\ne: |\n  x\n  \ty\nf: \"\t\"",
            "a: {ports:[1, 2]}",
            r#"a: "\\/""#,
            r#"a: "\uD83D\uDE00""#,
            &nested,
        ] {
            let reason = check_yaml(content).err().map(|problem| problem.reason);
            assert_eq!(reason, None, "{content}");
        }
    }

    #[test]
    fn only_a_malformed_unicode_escape_makes_properties_invalid() {
        for (content, column) in [
            (r"a=C:\users", Some(5)),
            (r"a=\u12", Some(3)),
            (r"a=C:\\users", None),
            ("a=1\n # C:\\users", None),
            ("a=\\u00e4\na=2\\", None),
        ] {
            let found = check_properties(content)
                .err()
                .map(|problem| problem.column);
            assert_eq!(found, column, "{content}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_text_makes_the_check_panic(text in r#"([-a1对:,&*!|>'"?#%<\[\]{} \t\n\\]|: |\n  |---\n){0,24}"#) {
            let _ = check_yaml(&text);
        }
    }
}
