//! The subset of Groovy that the corpus of real definitions uses: conditions, `throw` statements
//! and expressions.

use std::cell::Cell;

use serde_json::Value;

use super::arithmetic::{read_number, to_concat_string, values_equal};
use super::eval::{EvalError, NameResolution, Scope};
use super::java::tagged_map_entries;
use super::lex::{ParseError, Token};
use super::node::Node;
use super::parse::{Mode, Parser};
use super::vars::{Root, Vars};
use super::{DEPTH_MAX, Dialect, Language};

/// A parsed script.
#[derive(Debug)]
pub struct Program {
    statements: Vec<Statement>,
    has_java: bool,
}

#[derive(Debug)]
enum Statement {
    If(Node, Vec<Statement>, Vec<Statement>),
    Throw(String, Option<Node>),
    Return(Option<Node>),
    Value(Node),
}

/// An exception thrown by a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Thrown {
    /// Fully qualified class name.
    pub class: String,
    /// Exception message.
    pub message: String,
}

enum BlockResult {
    Completed(Value),
    Returned(Value),
    Thrown(Thrown),
}

impl Program {
    /// Parses a script.
    ///
    /// # Errors
    ///
    /// Returns an error if the script uses invalid or unsupported syntax.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        Self::parse_in_language(Dialect::Spring.into(), text)
    }

    /// Parses a script for a specific log version. Scripts are always Groovy, regardless of the
    /// expression dialect.
    pub(crate) fn parse_in_language(language: Language, text: &str) -> Result<Self, ParseError> {
        let has_java = language.has_java;
        let mut parser = Parser::new(text, Mode::Groovy, has_java)?;
        let mut statements = Vec::new();
        while !parser.is_at_end() {
            statements.push(parse_statement(&mut parser, 0)?);
            while parser.take_symbol(";") {}
        }
        Ok(Self {
            statements,
            has_java,
        })
    }

    /// Runs the script and returns the value of its last expression.
    ///
    /// # Errors
    ///
    /// Returns an error if an expression cannot be evaluated. An exception from the script is
    /// returned as the inner [`Thrown`] instead.
    pub fn run(&self, vars: &Vars) -> Result<Result<Value, Thrown>, EvalError> {
        let steps = Cell::new(0);
        let scope = Scope {
            root: Root::vars(vars),
            this: None,
            names: NameResolution::Variables,
            has_java: self.has_java,
            steps: &steps,
        };

        Ok(match run_block(&self.statements, scope)? {
            BlockResult::Completed(value) | BlockResult::Returned(value) => Ok(value),
            BlockResult::Thrown(thrown) => Err(thrown),
        })
    }
}

/// Parses one statement of the supported subset of Groovy: `if`, `throw`, `return` or an
/// expression.
fn parse_statement(parser: &mut Parser, depth: usize) -> Result<Statement, ParseError> {
    if depth > DEPTH_MAX {
        return Err(parser.error(format!(
            "the script is nested more than {DEPTH_MAX} levels deep"
        )));
    }

    if parser.take_word("if") {
        parser.expect("(")?;
        let condition = parser.parse_conditional(0)?.0;
        parser.expect(")")?;
        let then = parse_branch(parser, depth + 1)?;
        // A semicolon may precede the `else`.
        while parser.take_symbol(";") {}
        let otherwise = if parser.take_word("else") {
            parse_branch(parser, depth + 1)?
        } else {
            Vec::new()
        };
        return Ok(Statement::If(condition, then, otherwise));
    }

    if parser.take_word("throw") {
        if !parser.take_word("new") {
            return Err(parser.error("expected `new` after `throw`"));
        }
        let mut class = parser.expect_word()?;
        while parser.take_symbol(".") {
            class = class + "." + &parser.expect_word()?;
        }

        parser.expect("(")?;
        let message = match parser.peek() {
            Some(Token::Symbol(")")) => None,
            _ => Some(parser.parse_conditional(0)?.0),
        };
        parser.expect(")")?;

        // A class without a package is taken from `java.lang`.
        if !class.contains('.') {
            class.insert_str(0, "java.lang.");
        }
        return Ok(Statement::Throw(class, message));
    }

    if parser.take_word("return") {
        let has_no_value = matches!(parser.peek(), None | Some(Token::Symbol(";" | "}")));
        let value = if has_no_value {
            None
        } else {
            Some(parser.parse_conditional(0)?.0)
        };
        return Ok(Statement::Return(value));
    }

    if let Some(Token::Word(word)) = parser.peek()
        && matches!(
            word.as_str(),
            "def"
                | "for"
                | "while"
                | "try"
                | "switch"
                | "import"
                | "class"
                | "new"
                | "assert"
                | "do"
        )
    {
        let message = format!("`{word}` is not supported in scripts");
        return Err(parser.error(message));
    }

    Ok(Statement::Value(parser.parse_conditional(0)?.0))
}

fn parse_branch(parser: &mut Parser, depth: usize) -> Result<Vec<Statement>, ParseError> {
    if !parser.take_symbol("{") {
        return Ok(vec![parse_statement(parser, depth)?]);
    }
    let mut statements = Vec::new();
    while !parser.take_symbol("}") {
        statements.push(parse_statement(parser, depth)?);
        while parser.take_symbol(";") {}
    }
    Ok(statements)
}

fn run_block<'a>(
    statements: &'a [Statement],
    scope: Scope<'a, '_>,
) -> Result<BlockResult, EvalError> {
    let mut last = Value::Null;
    for statement in statements {
        match statement {
            Statement::Value(node) => last = scope.eval(node)?.into_owned(),
            Statement::Return(node) => {
                let value = match node {
                    Some(node) => scope.eval(node)?.into_owned(),
                    None => Value::Null,
                };
                return Ok(BlockResult::Returned(value));
            }
            Statement::Throw(class, message) => {
                let message = match message {
                    Some(node) => to_concat_string(&*scope.eval(node)?, scope.has_java),
                    None => String::new(),
                };
                let class = class.clone();
                return Ok(BlockResult::Thrown(Thrown { class, message }));
            }
            Statement::If(condition, then, otherwise) => {
                let branch = if groovy_truth(&*scope.eval(condition)?, scope.has_java) {
                    then
                } else {
                    otherwise
                };
                match run_block(branch, scope)? {
                    BlockResult::Completed(value) => last = value,
                    exit => return Ok(exit),
                }
            }
        }
    }

    Ok(BlockResult::Completed(last))
}

/// Converts any value to a boolean by Groovy's truth rules.
fn groovy_truth(value: &Value, has_java: bool) -> bool {
    match value {
        Value::Object(_) if has_java && read_number(value, true).is_some() => {
            !values_equal(value, &0.into(), true)
        }
        Value::Object(_) if has_java && tagged_map_entries(value).is_some_and(Vec::is_empty) => {
            false
        }
        Value::Null => false,
        Value::Bool(truth) => *truth,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => !map.is_empty(),
    }
}
