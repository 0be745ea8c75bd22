//! The syntax of templates.

use super::{TemplateError, TemplateValue, functions, template_error};

/// Maximum nesting of blocks and parentheses.
const DEPTH_MAX: usize = 32;
/// The variables that Prometheus defines before each template, with the fields that they hold.
pub(super) const PREDEFINED_VARIABLES: [(&str, &str); 4] = [
    ("$labels", "Labels"),
    ("$value", "Value"),
    ("$externalLabels", "ExternalLabels"),
    ("$externalURL", "ExternalURL"),
];

type ParseResult<T> = Result<T, TemplateError>;

#[derive(Debug)]
pub(super) enum TemplateNode {
    Text(String),
    Action(Pipeline),
    Block {
        kind: BlockKind,
        pipeline: Pipeline,
        body: Vec<TemplateNode>,
        otherwise: Vec<TemplateNode>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockKind {
    If,
    With,
    Range,
}

/// Commands of which each receives the result of the previous one as its last argument.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// The variables that receive the result.
    pub(super) variables: Vec<String>,
    /// Whether the variables already exist (`=`) instead of being declared (`:=`).
    pub(super) is_assignment: bool,
    pub(super) commands: Vec<Vec<Term>>,
}

#[derive(Debug)]
pub(super) enum Term {
    Constant(TemplateValue),
    Function(String),
    /// A variable, or the cursor if the name is empty, with a chain of fields.
    Variable(String, Vec<String>),
    Nested(Pipeline, Vec<String>),
}

/// The action that ends a list of nodes.
enum BlockTerminator {
    End,
    Else,
    EndOfText,
}

struct TemplateParser<'a> {
    rest: &'a str,
    /// The variables that are in scope.
    variables: Vec<String>,
    depth: usize,
}

pub(super) fn parse_template(text: &str) -> ParseResult<Vec<TemplateNode>> {
    let variables = PREDEFINED_VARIABLES
        .iter()
        .map(|(name, _)| *name)
        .chain(["$"])
        .map(str::to_owned)
        .collect();

    match (TemplateParser {
        rest: text,
        variables,
        depth: 0,
    })
    .parse_nodes()?
    {
        (nodes, BlockTerminator::EndOfText) => Ok(nodes),
        _ => template_error("`else` or `end` has no `if`, `with` or `range`"),
    }
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

impl<'a> TemplateParser<'a> {
    fn eat(&mut self, prefix: &str) -> bool {
        self.rest
            .strip_prefix(prefix)
            .map(|rest| self.rest = rest)
            .is_some()
    }

    fn take_while(&mut self, is_part: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(
            self.rest
                .find(|character| !is_part(character))
                .unwrap_or(self.rest.len()),
        );
        self.rest = rest;
        taken
    }

    fn skip_space(&mut self) -> bool {
        !self
            .take_while(|character| character.is_ascii_whitespace())
            .is_empty()
    }

    fn eat_keyword(&mut self, keyword: &str) -> bool {
        self.skip_space();
        self.rest
            .strip_prefix(keyword)
            .is_some_and(|rest| !rest.starts_with(is_word_character))
            && self.eat(keyword)
    }

    fn unexpected_text_error<T>(&self) -> ParseResult<T> {
        match self.rest {
            "" => template_error("an action is not closed with `}}`"),
            rest => template_error(format_args!("unexpected text at `{rest:.20}`")),
        }
    }

    fn close_action(&mut self) -> ParseResult<()> {
        self.skip_space();
        if self.eat("-}}") {
            self.skip_space();
        } else if !self.eat("}}") {
            return self.unexpected_text_error();
        }
        Ok(())
    }

    fn parse_nested<T>(
        &mut self,
        parse: impl FnOnce(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<T> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return template_error(format_args!(
                "it is nested more than {DEPTH_MAX} levels deep"
            ));
        }
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    /// Reads nodes up to and including the keyword `end` or `else`.
    fn parse_nodes(&mut self) -> ParseResult<(Vec<TemplateNode>, BlockTerminator)> {
        let mut nodes = Vec::new();
        while let Some((mut text, rest)) = self.rest.split_once("{{") {
            self.rest = rest;
            if rest
                .get(1..)
                .is_some_and(|it| it.starts_with(|it: char| it.is_ascii_whitespace()))
                && self.eat("-")
            {
                text = text.trim_ascii_end();
            }
            nodes.push(TemplateNode::Text(text.to_owned()));

            self.skip_space();
            if self.eat("/*") {
                self.rest = self.rest.split_once("*/").map_or("", |(_, rest)| rest);
                self.close_action()?;
            } else if self.eat_keyword("end") {
                self.close_action()?;
                return Ok((nodes, BlockTerminator::End));
            } else if self.eat_keyword("else") {
                return Ok((nodes, BlockTerminator::Else));
            } else if let Some(kind) = self.eat_block_keyword() {
                nodes.push(self.parse_nested(|parser| parser.parse_block(kind))?);
            } else {
                nodes.push(TemplateNode::Action(self.parse_pipeline(1)?));
                self.close_action()?;
            }
        }

        nodes.push(TemplateNode::Text(
            std::mem::take(&mut self.rest).to_owned(),
        ));
        Ok((nodes, BlockTerminator::EndOfText))
    }

    fn eat_block_keyword(&mut self) -> Option<BlockKind> {
        let keywords = [
            ("if", BlockKind::If),
            ("with", BlockKind::With),
            ("range", BlockKind::Range),
        ];
        keywords
            .into_iter()
            .find(|(keyword, _)| self.eat_keyword(keyword))
            .map(|(_, kind)| kind)
    }

    fn parse_block(&mut self, kind: BlockKind) -> ParseResult<TemplateNode> {
        let outer_variable_count = self.variables.len();
        let pipeline = self.parse_pipeline(if kind == BlockKind::Range { 2 } else { 1 })?;
        self.close_action()?;

        let (body, mut closer) = self.parse_nodes()?;
        let mut otherwise = Vec::new();
        if let BlockTerminator::Else = closer {
            // `else if` and `else with` share their `end` with the outer block.
            (otherwise, closer) = match self.eat_block_keyword() {
                Some(inner) if inner == kind && kind != BlockKind::Range => (
                    vec![self.parse_nested(|parser| parser.parse_block(inner))?],
                    BlockTerminator::End,
                ),
                Some(_) => {
                    return template_error(
                        "only `else if` can continue `if`, and only `else with` can continue `with`",
                    );
                }
                None => self.close_action().and_then(|()| self.parse_nodes())?,
            };
        }

        self.variables.truncate(outer_variable_count);
        match closer {
            BlockTerminator::End => Ok(TemplateNode::Block {
                kind,
                pipeline,
                body,
                otherwise,
            }),
            _ => template_error("`if`, `with` or `range` is not closed with `{{ end }}`"),
        }
    }

    /// Reads `$a :=`, `$a =` or `$a, $b :=`, if the pipeline starts with one of them.
    fn parse_declaration(&mut self, variables_max: usize) -> Pipeline {
        let start = self.rest;
        let mut variables = Vec::new();

        loop {
            self.skip_space();
            if variables.len() == variables_max || !self.eat("$") {
                break;
            }
            variables.push(format!("${}", self.take_while(is_word_character)));
            self.skip_space();
            let is_assignment = self.eat("=");
            if is_assignment || self.eat(":=") {
                return Pipeline {
                    variables,
                    is_assignment,
                    commands: Vec::new(),
                };
            } else if !self.eat(",") {
                break;
            }
        }

        self.rest = start;
        Pipeline::default()
    }

    /// Parses commands that are separated by `|`, after a declaration of up to `variables_max`
    /// variables.
    fn parse_pipeline(&mut self, variables_max: usize) -> ParseResult<Pipeline> {
        let mut pipeline = self.parse_declaration(variables_max);

        loop {
            let mut terms = Vec::new();
            loop {
                let is_separated = self.skip_space() || terms.is_empty();
                if ["}}", "-}}", "|", ")"]
                    .iter()
                    .any(|end| self.rest.starts_with(end))
                {
                    break;
                } else if !is_separated {
                    return self.unexpected_text_error();
                }
                terms.push(self.parse_term()?);
            }

            // A later command receives the previous result, so only the first can be a plain value.
            match terms[..] {
                [] => return template_error("an action or a part of a pipeline is empty"),
                [Term::Function(_), ..] => {}
                [_] if pipeline.commands.is_empty() => {}
                _ => return template_error("only a function accepts arguments"),
            }

            pipeline.commands.push(terms);
            if !self.eat("|") {
                break;
            }
        }

        if pipeline.is_assignment {
            pipeline
                .variables
                .iter()
                .try_for_each(|name| self.check_defined(name))?;
        }
        self.variables.extend(pipeline.variables.iter().cloned());
        Ok(pipeline)
    }

    fn check_defined(&self, name: &str) -> ParseResult<()> {
        if !self.variables.iter().any(|variable| variable == name) {
            return template_error(format_args!("the variable {name:.100} is not defined"));
        }
        Ok(())
    }

    fn parse_field_chain(&mut self) -> Vec<String> {
        let mut fields = Vec::new();
        while self
            .rest
            .get(1..)
            .is_some_and(|rest| rest.starts_with(is_word_character))
            && self.eat(".")
        {
            fields.push(self.take_while(is_word_character).to_owned());
        }
        fields
    }

    /// Parses one operand: a number, a field, a variable, a nested pipeline, a string or a
    /// function.
    fn parse_term(&mut self) -> ParseResult<Term> {
        let digits = self.rest.trim_start_matches(['+', '-']);
        if digits
            .strip_prefix('.')
            .unwrap_or(digits)
            .starts_with(|character: char| character.is_ascii_digit())
        {
            let text = self
                .take_while(|character| is_word_character(character) || "+-.".contains(character));
            let number = text
                .parse()
                .map(TemplateValue::Integer)
                .or_else(|_| text.parse().map(TemplateValue::Float));
            number
                .map(Term::Constant)
                .or_else(|_| template_error(format_args!("`{text:.100}` is not a decimal number")))
        } else if self.rest.starts_with('.') {
            let fields = self.parse_field_chain();
            if fields.is_empty() {
                self.eat(".");
            }
            Ok(Term::Variable(String::new(), fields))
        } else if self.eat("$") {
            let name = format!("${}", self.take_while(is_word_character));
            self.check_defined(&name)?;
            Ok(Term::Variable(name, self.parse_field_chain()))
        } else if self.eat("(") {
            let pipeline = self.parse_nested(|parser| parser.parse_pipeline(0))?;
            if !self.eat(")") {
                return self.unexpected_text_error();
            }
            Ok(Term::Nested(pipeline, self.parse_field_chain()))
        } else if self.eat("\"") {
            Ok(Term::Constant(self.parse_quoted_string()?.into()))
        } else if self.eat("`") {
            let text = self.take_while(|character| character != '`');
            self.eat("`");
            Ok(Term::Constant(text.into()))
        } else {
            match self.take_while(is_word_character) {
                "" => self.unexpected_text_error(),
                word @ ("true" | "false") => {
                    Ok(Term::Constant(TemplateValue::Bool(word == "true")))
                }
                name if functions::FUNCTION_NAMES.contains(&name) => {
                    Ok(Term::Function(name.to_owned()))
                }
                name => template_error(format_args!(
                    "the function or keyword `{name:.100}` is not supported"
                )),
            }
        }
    }

    /// Reads a string after its opening quote.
    fn parse_quoted_string(&mut self) -> ParseResult<String> {
        let mut text = String::new();
        loop {
            text += self.take_while(|it| !"\"\\\n".contains(it));
            if self.eat("\"") {
                return Ok(text);
            }

            let escapes = [
                ("\\\\", '\\'),
                ("\\\"", '"'),
                ("\\n", '\n'),
                ("\\r", '\r'),
                ("\\t", '\t'),
            ];
            let code = self
                .rest
                .strip_prefix("\\u")
                .and_then(|it| u32::from_str_radix(it.get(..4)?, 16).ok());

            if let Some(character) = code.and_then(char::from_u32) {
                text.push(character);
                self.rest = &self.rest[6..];
            } else if let Some((_, character)) =
                escapes.into_iter().find(|(escape, _)| self.eat(escape))
            {
                text.push(character);
            } else {
                return template_error(
                    "a string is not closed or has an unsupported escape sequence",
                );
            }
        }
    }
}
