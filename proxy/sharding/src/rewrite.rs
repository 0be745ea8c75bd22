//! Statement rewriting. A shard's statement is the client's text with some byte ranges replaced.

use std::ops::Range;
use std::sync::Arc;

use crate::lexer::Lexed;
use crate::names::{MemberKind, NameResolver, TableLocation};
use crate::{Argument, Value};

/// A byte range of the statement and its replacement.
#[derive(Clone, Debug)]
pub(crate) struct Edit {
    pub range: Range<usize>,
    pub replacement: Vec<EditPart>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum EditPart {
    Text(String),
    /// A copy of a range of the statement, with physical table names substituted.
    Copy(Range<usize>),
    /// A placeholder with a generated parameter value.
    Value(Value),
    /// A member's physical table name, with an optional quote character.
    Table(usize, Option<u8>),
}

/// A rewritten statement and its parameters.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RewrittenStatement {
    /// SQL text in the client's encoding.
    pub sql: Vec<u8>,
    /// One argument for each `?` in `sql`.
    pub parameters: Vec<Argument>,
}

impl RewrittenStatement {
    pub(crate) fn push_sql(&mut self, text: impl AsRef<[u8]>) {
        self.sql.extend_from_slice(text.as_ref());
    }

    /// Returns the values of the arguments, given those of the original statement.
    pub(crate) fn values(&self, original: &[Value]) -> Vec<Value> {
        let value = |argument: &Argument| match argument {
            Argument::Client(index) => original.get(*index).cloned().unwrap_or(Value::Null),
            Argument::New(value) => value.clone(),
        };
        self.parameters.iter().map(value).collect()
    }
}

/// Quotes a name as an SQL identifier.
pub(crate) fn quote_identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Returns a literal for UTF-8 text that has the same value under every `sql_mode`.
pub(crate) fn string_literal(text: &[u8]) -> String {
    let is_plain = |byte: &u8| (b' '..=b'~').contains(byte) && !b"'\\".contains(byte);
    if text.iter().all(is_plain) {
        return format!("'{}'", String::from_utf8_lossy(text));
    }
    let digits: String = text.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("_utf8mb4 x'{digits}'")
}

pub(crate) struct Rewriter<'a> {
    lexed: &'a Lexed<'a>,
    /// Edits of table names only.
    tables: Vec<Edit>,
    /// All edits, sorted by position.
    edits: Vec<Edit>,
}

/// Function that returns a member's physical table name in a shard.
pub(crate) type PhysicalNames<'a> = &'a dyn Fn(usize) -> Option<Arc<str>>;

impl Edit {
    pub(crate) fn replace(range: Range<usize>, text: impl Into<String>) -> Self {
        let replacement = vec![EditPart::Text(text.into())];
        Self { range, replacement }
    }
}

/// Returns the edits that substitute physical table names and remove the logical database
/// qualifier.
pub(crate) fn table_edits(names: &NameResolver<'_, '_>) -> Vec<Edit> {
    let lexed = names.lexed;
    let edit = |mention: &crate::names::TableMention| {
        let MemberKind::Table { location, .. } = names.members[mention.member].kind else {
            return None;
        };

        let name = lexed.byte_range(mention.name.name, mention.name.name + 1);
        let start = match mention.name.database {
            Some(_) if names.is_in_other_database(mention.name) => return None,
            Some(database) => lexed.byte_range(database, database + 1).start,
            None => name.start,
        };

        match location {
            TableLocation::Sharded(_) => {
                let quote = lexed.sql[name.start];
                let quote = matches!(quote, b'`' | b'"').then_some(quote);
                Some(Edit {
                    range: start..name.end,
                    replacement: vec![EditPart::Table(mention.member, quote)],
                })
            }
            _ if start < name.start => Some(Edit {
                range: start..name.start,
                replacement: Vec::new(),
            }),
            _ => None,
        }
    };

    names.mentions.iter().filter_map(edit).collect()
}

impl<'a> Rewriter<'a> {
    pub(crate) fn new(lexed: &'a Lexed<'a>, mut tables: Vec<Edit>, other_edits: Vec<Edit>) -> Self {
        let sort =
            |edits: &mut Vec<Edit>| edits.sort_by_key(|edit| (edit.range.start, edit.range.end));
        sort(&mut tables);

        let hints = lexed.hints.iter().map(|range| Edit {
            range: range.clone(),
            replacement: Vec::new(),
        });
        let mut edits: Vec<Edit> = tables
            .iter()
            .cloned()
            .chain(other_edits)
            .chain(hints)
            .collect();
        sort(&mut edits);

        Self {
            lexed,
            tables,
            edits,
        }
    }

    /// Rewrites a byte range of the statement for a shard.
    pub(crate) fn write(
        &self,
        range: Range<usize>,
        tables: PhysicalNames<'_>,
    ) -> RewrittenStatement {
        let mut written = RewrittenStatement::default();

        // Skip a leading hint together with the whitespace after it.
        let start = match self.lexed.hints.first() {
            Some(hint) if self.lexed.sql[..hint.start].trim_ascii().is_empty() => {
                let spaces = self.lexed.sql[hint.end..].iter();
                hint.end + spaces.take_while(|byte| byte.is_ascii_whitespace()).count()
            }
            _ => 0,
        };
        let start = start.max(range.start);

        self.write_range(start..range.end, tables, &mut written);
        written
    }

    /// Appends a rewritten byte range to `written`.
    pub(crate) fn write_range(
        &self,
        range: Range<usize>,
        tables: PhysicalNames<'_>,
        written: &mut RewrittenStatement,
    ) {
        written.sql.reserve(range.len() + 64);
        self.copy_with_edits(range, &self.edits, tables, written);
    }

    /// Appends the bytes of `range` to `written`, and applies those of the sorted `edits` that lie
    /// inside it. `tables` supplies the physical table names.
    fn copy_with_edits(
        &self,
        range: Range<usize>,
        edits: &[Edit],
        tables: PhysicalNames<'_>,
        written: &mut RewrittenStatement,
    ) {
        let mut offset = range.start;
        let first = edits.partition_point(|edit| edit.range.start < range.start);
        let edits = edits[first..]
            .iter()
            .take_while(|edit| edit.range.start <= range.end);

        for edit in edits {
            // Skip edits that lie inside an already replaced range.
            if edit.range.start < offset || edit.range.end > range.end {
                continue;
            }

            self.copy_unchanged(offset..edit.range.start, written);
            for part in &edit.replacement {
                match part {
                    EditPart::Text(text) => written.sql.extend(text.as_bytes()),
                    // Copied text gets only the table edits, because it may lie inside this edit.
                    EditPart::Copy(range) => {
                        self.copy_with_edits(range.clone(), &self.tables, tables, written)
                    }
                    EditPart::Value(value) => {
                        written.sql.push(b'?');
                        written.parameters.push(Argument::New(value.clone()));
                    }
                    EditPart::Table(member, quote) => {
                        let name = tables(*member).unwrap_or_default();
                        write_name(&name, *quote, &mut written.sql);
                    }
                }
            }
            offset = edit.range.end;
        }

        self.copy_unchanged(offset..range.end, written);
    }

    /// Copies a byte range unchanged, along with its parameters.
    fn copy_unchanged(&self, range: Range<usize>, written: &mut RewrittenStatement) {
        written.sql.extend(&self.lexed.sql[range.clone()]);
        let start = |&token: &usize| self.lexed.tokens[token].range().start;
        let parameters = &self.lexed.parameters;
        let first = parameters.partition_point(|token| start(token) < range.start);
        let last = parameters.partition_point(|token| start(token) < range.end);
        written
            .parameters
            .extend((first..last).map(Argument::Client));
    }
}

fn write_name(name: &str, quote: Option<u8>, out: &mut Vec<u8>) {
    let is_plain = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$'));
    let quote = quote.or((!is_plain).then_some(b'`'));
    out.extend(quote);
    for byte in name.bytes() {
        // Escape a quote inside a name by doubling it.
        out.extend(quote.filter(|&quote| quote == byte));
        out.push(byte);
    }
    out.extend(quote);
}
