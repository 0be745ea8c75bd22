//! Parsing of the clauses of CREATE TABLE and ALTER TABLE that concern columns and foreign keys.

use super::{At, Definition, Parser, Span, TableName, Verb};
use crate::Rejection;
use crate::lexer::Lexed;

/// Keywords that start the definition of something other than a column.
const NOT_COLUMNS: [&str; 10] = [
    "CONSTRAINT",
    "FOREIGN",
    "PRIMARY",
    "UNIQUE",
    "INDEX",
    "KEY",
    "FULLTEXT",
    "SPATIAL",
    "CHECK",
    "PARTITION",
];

#[derive(Clone, Debug)]
pub(crate) enum Clause {
    /// A new or redefined column. `attributes` starts with its type.
    Column {
        old_name: Option<At>,
        name: At,
        attributes: Span,
    },
    /// The name of a column that is dropped or renamed.
    Removal(At),
    ForeignKey(ForeignKey),
}

#[derive(Clone, Debug)]
pub(crate) struct ForeignKey {
    pub columns: Vec<At>,
    pub parent: TableName,
    pub parent_columns: Vec<At>,
    /// Whether the reference is an attribute of a column, which MySQL ignores.
    pub is_inline: bool,
}

/// Splits the list that starts at `from`. It ends at an unmatched `)` or with the statement.
fn list_items(lexed: &Lexed<'_>, mut from: At) -> Vec<Span> {
    let mut items = Vec::new();
    let mut depth = 0_usize;
    let mut to = from;

    while to < lexed.tokens.len() {
        match lexed.text(to) {
            b"(" => depth += 1,
            b")" if depth == 0 => break,
            b")" => depth -= 1,
            b"," if depth == 0 => {
                items.push(Span { from, to });
                from = to + 1;
            }
            _ => {}
        }
        to += 1;
    }

    items.push(Span { from, to });
    items
}

impl Definition {
    /// Returns the clauses of the statement. Malformed ones are left to the server.
    pub(crate) fn clauses(&self, lexed: &Lexed<'_>) -> Vec<Clause> {
        let mut clauses = Vec::new();
        let start = self.tables[0].name + 1;
        if !(0..start).any(|at| lexed.is(at, "TABLE")) {
            return clauses;
        }

        let mut parser = Parser {
            lexed,
            at: start,
            depth: 0,
        };
        if self.verb == Verb::Create && parser.takes("(") {
            parser.table_elements(&mut clauses);
        } else if self.verb == Verb::Alter {
            if !parser.takes("NOWAIT") && parser.takes("WAIT") {
                parser.at += 1;
            }
            for item in list_items(lexed, parser.at) {
                parser.at = item.from;
                let _ = parser.alteration(item.to, &mut clauses);
            }
        }
        clauses
    }
}

impl Parser<'_> {
    fn table_elements(&mut self, clauses: &mut Vec<Clause>) {
        for item in list_items(self.lexed, self.at) {
            self.at = item.from;
            let _ = self.table_element(None, item.to, clauses);
        }
    }

    fn alteration(&mut self, end: At, clauses: &mut Vec<Clause>) -> Result<(), Rejection> {
        let lexed = self.lexed;
        let verb = self.name()?;
        let has_keyword = self.takes("COLUMN");
        self.condition_on_existence()?;

        match &lexed.text(verb).to_ascii_uppercase()[..] {
            b"ADD" if self.takes("(") => self.table_elements(clauses),
            b"ADD" => self.table_element(None, end, clauses)?,
            b"MODIFY" => self.table_element(Some(self.at), end, clauses)?,
            b"CHANGE" => {
                let old_name = self.name()?;
                if lexed.name(old_name).to_lowercase() != lexed.name(self.at).to_lowercase() {
                    clauses.push(Clause::Removal(old_name));
                }
                self.table_element(Some(old_name), end, clauses)?;
            }
            b"DROP" if !lexed.is_any(self.at, &NOT_COLUMNS) => {
                clauses.push(Clause::Removal(self.name()?))
            }
            b"RENAME" if has_keyword => clauses.push(Clause::Removal(self.name()?)),
            _ => {}
        }
        Ok(())
    }

    /// Parses the definition of a column, index or constraint, which ends before `end`.
    fn table_element(
        &mut self,
        old_name: Option<At>,
        end: At,
        clauses: &mut Vec<Clause>,
    ) -> Result<(), Rejection> {
        let lexed = self.lexed;
        let start = self.at;
        let find = |word: &str| (start..end).find(|&at| lexed.is(at, word));

        let is_column = !lexed.is_any(start, &NOT_COLUMNS);
        if is_column {
            let name = self.name()?;
            let attributes = Span {
                from: self.at,
                to: end,
            };
            clauses.push(Clause::Column {
                old_name,
                name,
                attributes,
            });
        }

        let Some(keyword) = find("REFERENCES") else {
            return Ok(());
        };
        let columns = if is_column {
            vec![start]
        } else {
            self.at = find("(").unwrap_or(end);
            self.names()?
        };

        self.at = keyword + 1;
        let parent = self.table_name()?;
        let parent_columns = if self.is("(") {
            self.names()?
        } else {
            columns.clone()
        };
        clauses.push(Clause::ForeignKey(ForeignKey {
            columns,
            parent,
            parent_columns,
            is_inline: is_column,
        }));
        Ok(())
    }
}

/// Returns the old and new names of `RENAME TABLE`, or of an `ALTER TABLE` that only renames.
pub(crate) fn renamed_tables(lexed: &Lexed<'_>) -> Option<Vec<[TableName; 2]>> {
    let mut parser = Parser {
        lexed,
        at: 0,
        depth: 0,
    };
    let is_alter = parser.takes("ALTER");
    if !is_alter && !parser.takes("RENAME") || !parser.takes_any(&["TABLE", "TABLES"]) {
        return None;
    }

    let mut pairs = Vec::new();
    loop {
        let old = parser.table_name().ok()?;
        if is_alter {
            parser.needs("RENAME").ok()?;
            parser.takes_any(&["TO", "AS"]);
        } else {
            parser.needs("TO").ok()?;
        }
        pairs.push([old, parser.table_name().ok()?]);

        if is_alter || !parser.takes(",") {
            return parser.kind().is_none().then_some(pairs);
        }
    }
}
