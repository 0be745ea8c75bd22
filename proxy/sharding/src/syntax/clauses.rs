//! Parsing of the clauses of CREATE TABLE and ALTER TABLE that concern columns and foreign keys.

use super::{DdlStatement, DdlVerb, Parser, Span, TableName, TokenIndex};
use crate::Rejection;
use crate::lexer::Lexed;

/// Keywords that start the definition of something other than a column.
const NON_COLUMN_KEYWORDS: [&str; 10] = [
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
        old_name: Option<TokenIndex>,
        name: TokenIndex,
        attributes: Span,
    },
    /// The name of a column that is dropped or renamed.
    Removal(TokenIndex),
    ForeignKey(ForeignKey),
}

#[derive(Clone, Debug)]
pub(crate) struct ForeignKey {
    pub columns: Vec<TokenIndex>,
    pub parent: TableName,
    pub parent_columns: Vec<TokenIndex>,
    /// Whether the reference is an attribute of a column, which MySQL ignores.
    pub is_inline: bool,
}

/// Splits the list that starts at `from`. It ends at an unmatched `)` or with the statement.
fn list_items(lexed: &Lexed<'_>, mut from: TokenIndex) -> Vec<Span> {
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

impl DdlStatement {
    /// Returns the clauses of the statement. Malformed ones are left to the server.
    pub(crate) fn clauses(&self, lexed: &Lexed<'_>) -> Vec<Clause> {
        let mut clauses = Vec::new();
        let start = self.tables[0].name + 1;
        if !(0..start).any(|index| lexed.token_is(index, "TABLE")) {
            return clauses;
        }

        let mut parser = Parser {
            lexed,
            position: start,
            depth: 0,
        };
        if self.verb == DdlVerb::Create && parser.accept("(") {
            parser.parse_table_elements(&mut clauses);
        } else if self.verb == DdlVerb::Alter {
            if !parser.accept("NOWAIT") && parser.accept("WAIT") {
                parser.position += 1;
            }
            for item in list_items(lexed, parser.position) {
                parser.position = item.from;
                let _ = parser.parse_alteration(item.to, &mut clauses);
            }
        }

        clauses
    }
}

impl Parser<'_> {
    fn parse_table_elements(&mut self, clauses: &mut Vec<Clause>) {
        for item in list_items(self.lexed, self.position) {
            self.position = item.from;
            let _ = self.parse_table_element(None, item.to, clauses);
        }
    }

    fn parse_alteration(
        &mut self,
        end: TokenIndex,
        clauses: &mut Vec<Clause>,
    ) -> Result<(), Rejection> {
        let lexed = self.lexed;
        let verb = self.parse_name()?;
        let has_keyword = self.accept("COLUMN");
        self.skip_existence_condition()?;

        match &lexed.text(verb).to_ascii_uppercase()[..] {
            b"ADD" if self.accept("(") => self.parse_table_elements(clauses),
            b"ADD" => self.parse_table_element(None, end, clauses)?,
            b"MODIFY" => self.parse_table_element(Some(self.position), end, clauses)?,
            b"CHANGE" => {
                let old_name = self.parse_name()?;
                if lexed.unquoted_name(old_name).to_lowercase()
                    != lexed.unquoted_name(self.position).to_lowercase()
                {
                    clauses.push(Clause::Removal(old_name));
                }
                self.parse_table_element(Some(old_name), end, clauses)?;
            }
            b"DROP" if !lexed.token_is_any(self.position, &NON_COLUMN_KEYWORDS) => {
                clauses.push(Clause::Removal(self.parse_name()?))
            }
            b"RENAME" if has_keyword => clauses.push(Clause::Removal(self.parse_name()?)),
            _ => {}
        }
        Ok(())
    }

    /// Parses the definition of a column, index or constraint, which ends before `end`.
    fn parse_table_element(
        &mut self,
        old_name: Option<TokenIndex>,
        end: TokenIndex,
        clauses: &mut Vec<Clause>,
    ) -> Result<(), Rejection> {
        let lexed = self.lexed;
        let start = self.position;
        let find = |word: &str| (start..end).find(|&index| lexed.token_is(index, word));

        let is_column = !lexed.token_is_any(start, &NON_COLUMN_KEYWORDS);
        if is_column {
            let name = self.parse_name()?;
            let attributes = Span {
                from: self.position,
                to: end,
            };
            clauses.push(Clause::Column {
                old_name,
                name,
                attributes,
            });
        }

        // A foreign key is either part of a column's definition, or a constraint that lists its
        // columns.
        let Some(references_token) = find("REFERENCES") else {
            return Ok(());
        };
        let columns = if is_column {
            vec![start]
        } else {
            self.position = find("(").unwrap_or(end);
            self.parse_name_list()?
        };

        self.position = references_token + 1;
        let parent = self.parse_table_name()?;
        // Without a list, the parent's columns are assumed to have the same names.
        let parent_columns = if self.next_is("(") {
            self.parse_name_list()?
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
        position: 0,
        depth: 0,
    };

    let is_alter = parser.accept("ALTER");
    if !is_alter && !parser.accept("RENAME") || !parser.accept_any(&["TABLE", "TABLES"]) {
        return None;
    }

    let mut pairs = Vec::new();
    loop {
        let old = parser.parse_table_name().ok()?;
        if is_alter {
            parser.expect("RENAME").ok()?;
            parser.accept_any(&["TO", "AS"]);
        } else {
            parser.expect("TO").ok()?;
        }
        pairs.push([old, parser.parse_table_name().ok()?]);

        if is_alter || !parser.accept(",") {
            return parser.next_kind().is_none().then_some(pairs);
        }
    }
}
