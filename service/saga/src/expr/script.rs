//! The subset of Groovy that the corpus of real definitions uses: conditions, `throw` statements
//! and expressions.

use std::cell::Cell;

use serde_json::Value;

use super::arithmetic::{equal, number, plain};
use super::eval::{EvalError, Names, Scope};
use super::java::pairs;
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

enum Flow {
    On(Value),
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
        Self::read(Dialect::Spring.into(), text)
    }

    /// Parses a script for a specific log version. Scripts are always Groovy, regardless of the
    /// expression dialect.
    pub(crate) fn read(language: Language, text: &str) -> Result<Self, ParseError> {
        let has_java = language.has_java;
        let mut parser = Parser::new(text, Mode::Groovy, has_java)?;
        let mut statements = Vec::new();
        while !parser.is_at_end() {
            statements.push(statement(&mut parser, 0)?);
            while parser.take(";") {}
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
            names: Names::Variables,
            has_java: self.has_java,
            steps: &steps,
        };
        Ok(match block(&self.statements, scope)? {
            Flow::On(value) | Flow::Returned(value) => Ok(value),
            Flow::Thrown(thrown) => Err(thrown),
        })
    }
}

fn statement(parser: &mut Parser, depth: usize) -> Result<Statement, ParseError> {
    if depth > DEPTH_MAX {
        return Err(parser.error(format!(
            "the script is nested more than {DEPTH_MAX} levels deep"
        )));
    }
    if parser.take_word("if") {
        parser.expect("(")?;
        let condition = parser.either(0)?.0;
        parser.expect(")")?;
        let then = branch(parser, depth + 1)?;
        while parser.take(";") {}
        let otherwise = if parser.take_word("else") {
            branch(parser, depth + 1)?
        } else {
            Vec::new()
        };
        return Ok(Statement::If(condition, then, otherwise));
    }
    if parser.take_word("throw") {
        if !parser.take_word("new") {
            return Err(parser.error("expected `new` after `throw`"));
        }
        let mut class = parser.word()?;
        while parser.take(".") {
            class = class + "." + &parser.word()?;
        }
        parser.expect("(")?;
        let message = match parser.peek() {
            Some(Token::Symbol(")")) => None,
            _ => Some(parser.either(0)?.0),
        };
        parser.expect(")")?;
        if !class.contains('.') {
            class.insert_str(0, "java.lang.");
        }
        return Ok(Statement::Throw(class, message));
    }
    if parser.take_word("return") {
        let ends = matches!(parser.peek(), None | Some(Token::Symbol(";" | "}")));
        let value = if ends {
            None
        } else {
            Some(parser.either(0)?.0)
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
        let why = format!("`{word}` is not supported in scripts");
        return Err(parser.error(why));
    }
    Ok(Statement::Value(parser.either(0)?.0))
}

fn branch(parser: &mut Parser, depth: usize) -> Result<Vec<Statement>, ParseError> {
    if !parser.take("{") {
        return Ok(vec![statement(parser, depth)?]);
    }
    let mut statements = Vec::new();
    while !parser.take("}") {
        statements.push(statement(parser, depth)?);
        while parser.take(";") {}
    }
    Ok(statements)
}

fn block<'a>(statements: &'a [Statement], scope: Scope<'a, '_>) -> Result<Flow, EvalError> {
    let mut last = Value::Null;
    for statement in statements {
        match statement {
            Statement::Value(node) => last = scope.eval(node)?.into_owned(),
            Statement::Return(node) => {
                let value = match node {
                    Some(node) => scope.eval(node)?.into_owned(),
                    None => Value::Null,
                };
                return Ok(Flow::Returned(value));
            }
            Statement::Throw(class, message) => {
                let message = match message {
                    Some(node) => plain(&*scope.eval(node)?, scope.has_java),
                    None => String::new(),
                };
                let class = class.clone();
                return Ok(Flow::Thrown(Thrown { class, message }));
            }
            Statement::If(condition, then, otherwise) => {
                let branch = if groovy_truth(&*scope.eval(condition)?, scope.has_java) {
                    then
                } else {
                    otherwise
                };
                match block(branch, scope)? {
                    Flow::On(value) => last = value,
                    left => return Ok(left),
                }
            }
        }
    }
    Ok(Flow::On(last))
}

/// Converts any value to a boolean by Groovy's truth rules.
fn groovy_truth(value: &Value, has_java: bool) -> bool {
    match value {
        Value::Object(_) if has_java && number(value, true).is_some() => {
            !equal(value, &0.into(), true)
        }
        Value::Object(_) if has_java && pairs(value).is_some_and(Vec::is_empty) => false,
        Value::Null => false,
        Value::Bool(truth) => *truth,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => !map.is_empty(),
    }
}
