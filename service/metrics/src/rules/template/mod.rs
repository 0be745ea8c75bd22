//! The part of Go's `text/template` that the labels and annotations of alerts use.
//!
//! Source of the variables and functions: prometheus/prometheus:template/template.go

mod format;
mod functions;
mod parse;

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::Arc;

use diwan_core_promql::Labels;

pub(super) use format::format_exponential;
use parse::{BlockKind, PREDEFINED_VARIABLES, Pipeline, TemplateNode, Term};

/// Maximum size of a template's output, and of each string that it computes.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// Maximum number of operations in one expansion. It bounds nested loops.
const STEPS_MAX: usize = 10_000;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct TemplateError(pub(super) String);

fn template_error<T>(message: impl Display) -> Result<T, TemplateError> {
    Err(TemplateError(message.to_string()))
}

/// An element of an instant vector.
#[derive(Clone, Debug, Default)]
pub(super) struct VectorElement {
    pub(super) labels: Labels,
    pub(super) value: f64,
}

/// Evaluates the PromQL expression that a template passes to `query`.
pub(super) type Querier<'a> = dyn Fn(&str) -> Result<Vec<VectorElement>, TemplateError> + 'a;

#[derive(Clone, Debug)]
enum TemplateValue {
    Bool(bool),
    Integer(i64),
    Float(f64),
    Text(Arc<str>),
    Labels(Labels),
    Element(VectorElement),
    Vector(Arc<[VectorElement]>),
}

impl From<&str> for TemplateValue {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for TemplateValue {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

impl TemplateValue {
    fn is_true(&self) -> bool {
        match self {
            Self::Bool(value) => *value,
            Self::Integer(value) => *value != 0,
            Self::Float(value) => *value != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::Labels(labels) => labels.iter().next().is_some(),
            Self::Element(_) => true,
            Self::Vector(elements) => !elements.is_empty(),
        }
    }

    /// Returns the name of the type in Go, which appears in the output for a wrong `printf` verb.
    fn go_type_name(&self) -> &'static str {
        match self {
            Self::Bool(_) => "bool",
            Self::Integer(_) => "int",
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::Labels(_) => "map",
            Self::Element(_) => "sample",
            Self::Vector(_) => "vector",
        }
    }

    fn into_field(
        self,
        name: &str,
        environment: &TemplateEnvironment<'_>,
    ) -> Result<Self, TemplateError> {
        Ok(match (self, name) {
            (Self::Labels(labels), _) => labels.get(name).into(),
            (Self::Element(element), "Labels") => Self::Labels(element.labels),
            (Self::Element(element), "Value") => Self::Float(element.value),
            (Self::Element(_), "ExternalLabels") => {
                Self::Labels(Labels::from_iter(environment.external_labels.clone()))
            }
            (Self::Element(_), "ExternalURL") => environment.external_url().into(),
            (other, _) => {
                return template_error(format_args!(
                    "a {} has no field {name:.100}",
                    other.go_type_name()
                ));
            }
        })
    }
}

impl Display for TemplateValue {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => value.fmt(out),
            Self::Integer(value) => value.fmt(out),
            Self::Float(value) => out.write_str(&format::format_general(*value, None)),
            Self::Text(text) => out.write_str(text),
            Self::Labels(labels) => {
                let pairs =
                    Vec::from_iter(labels.iter().map(|(name, value)| format!("{name}:{value}")));
                write!(out, "map[{}]", pairs.join(" "))
            }
            Self::Element(element) => write!(
                out,
                "{{{} {}}}",
                Self::Labels(element.labels.clone()),
                Self::Float(element.value)
            ),
            Self::Vector(elements) => write!(out, "[{} samples]", elements.len()),
        }
    }
}

/// A valid template.
#[derive(Debug)]
pub(super) struct Template {
    pub(super) source: String,
    nodes: Vec<TemplateNode>,
}

/// The surroundings of an expansion.
pub(super) struct TemplateEnvironment<'a> {
    pub(super) time_ms: i64,
    pub(super) query: &'a Querier<'a>,
    pub(super) external_labels: &'a BTreeMap<String, String>,
    /// The URL of the console.
    pub(super) external_url: &'a str,
}

impl TemplateEnvironment<'_> {
    /// Returns the URL without a slash at its end, because templates append a path to it.
    fn external_url(&self) -> &str {
        self.external_url.trim_end_matches('/')
    }
}

impl Template {
    pub(super) fn parse(source: &str) -> Result<Self, TemplateError> {
        Ok(Self {
            source: source.to_owned(),
            nodes: parse::parse_template(source)?,
        })
    }

    /// Returns the text for an element of an alerting rule's result.
    pub(super) fn expand(
        &self,
        element: &VectorElement,
        environment: &TemplateEnvironment<'_>,
    ) -> Result<String, TemplateError> {
        let root = TemplateValue::Element(element.clone());
        let mut scope = BTreeMap::from([("$", root.clone())]);
        for (name, field) in PREDEFINED_VARIABLES {
            scope.insert(name, root.clone().into_field(field, environment)?);
        }

        let mut expansion = Expansion {
            environment,
            scopes: vec![scope],
            steps: 0,
            output: String::new(),
        };
        expansion.expand_nodes(&self.nodes, &root)?;
        Ok(expansion.output)
    }
}

struct Expansion<'a> {
    environment: &'a TemplateEnvironment<'a>,
    /// The variables of each open block, from the outermost to the innermost.
    scopes: Vec<BTreeMap<&'a str, TemplateValue>>,
    steps: usize,
    output: String,
}

fn check_size(bytes: usize) -> Result<(), TemplateError> {
    if bytes > TEXT_BYTES_MAX {
        template_error("a string exceeds 16 KiB")
    } else {
        Ok(())
    }
}

impl<'a> Expansion<'a> {
    fn count_step(&mut self) -> Result<(), TemplateError> {
        self.steps += 1;
        if self.steps > STEPS_MAX {
            template_error(format_args!("it needs more than {STEPS_MAX} steps"))
        } else {
            Ok(())
        }
    }

    fn expand_nodes(
        &mut self,
        nodes: &'a [TemplateNode],
        cursor: &TemplateValue,
    ) -> Result<(), TemplateError> {
        for node in nodes {
            self.count_step()?;

            match node {
                TemplateNode::Text(text) => self.output += text,
                TemplateNode::Action(pipeline) => match self.evaluate_pipeline(pipeline, cursor)? {
                    value if pipeline.variables.is_empty() => self.output += &value.to_string(),
                    value => self.bind_variables(pipeline, [value]),
                },
                TemplateNode::Block {
                    kind,
                    pipeline,
                    body,
                    otherwise,
                } => {
                    let value = self.evaluate_pipeline(pipeline, cursor)?;

                    self.scopes.push(BTreeMap::new());
                    self.bind_variables(pipeline, [value.clone(), value.clone()]);
                    match kind {
                        _ if !value.is_true() => self.expand_nodes(otherwise, cursor),
                        BlockKind::If => self.expand_nodes(body, cursor),
                        BlockKind::With => self.expand_nodes(body, &value),
                        BlockKind::Range => self.expand_range(pipeline, &value, body),
                    }?;
                    self.scopes.pop();
                }
            }

            check_size(self.output.len())?;
        }
        Ok(())
    }

    fn expand_range(
        &mut self,
        pipeline: &'a Pipeline,
        value: &TemplateValue,
        body: &'a [TemplateNode],
    ) -> Result<(), TemplateError> {
        let visit = |(key, item): (TemplateValue, TemplateValue)| {
            self.bind_variables(pipeline, [key, item.clone()]);
            self.expand_nodes(body, &item)
        };
        match value {
            TemplateValue::Labels(labels) => labels
                .iter()
                .map(|(name, value)| (name.into(), value.into()))
                .try_for_each(visit),
            TemplateValue::Vector(elements) => (0..)
                .map(TemplateValue::Integer)
                .zip(elements.iter().cloned().map(TemplateValue::Element))
                .try_for_each(visit),
            other => template_error(format_args!("cannot range over a {}", other.go_type_name())),
        }
    }

    /// Stores the last values in the variables of a pipeline.
    fn bind_variables<const N: usize>(
        &mut self,
        pipeline: &'a Pipeline,
        values: [TemplateValue; N],
    ) {
        for (name, value) in pipeline
            .variables
            .iter()
            .rev()
            .zip(values.into_iter().rev())
        {
            let mut scopes = self.scopes.iter_mut().rev();
            if let Some(scope) =
                scopes.find(|scope| !pipeline.is_assignment || scope.contains_key(&**name))
            {
                scope.insert(name, value);
            }
        }
    }

    fn evaluate_pipeline(
        &mut self,
        pipeline: &'a Pipeline,
        cursor: &TemplateValue,
    ) -> Result<TemplateValue, TemplateError> {
        let mut result = None;
        for command in &pipeline.commands {
            result = Some(match &command[..] {
                [Term::Function(name), terms @ ..] => {
                    self.evaluate_call(name, terms, result, cursor)?
                }
                terms => self.evaluate_term(&terms[0], cursor)?,
            });
        }
        Ok(result.unwrap_or_else(|| "".into()))
    }

    fn evaluate_call(
        &mut self,
        name: &str,
        terms: &'a [Term],
        piped: Option<TemplateValue>,
        cursor: &TemplateValue,
    ) -> Result<TemplateValue, TemplateError> {
        self.count_step()?;

        let mut arguments = Vec::new();
        for term in terms {
            let value = self.evaluate_term(term, cursor)?;
            // These two functions do not evaluate the arguments after the deciding one.
            if matches!((name, value.is_true()), ("and", false) | ("or", true)) {
                return Ok(value);
            }
            arguments.push(value);
        }
        arguments.extend(piped);

        let result = functions::call_function(name, &arguments, self.environment)
            .or_else(|error| template_error(format_args!("{name}: {error}")))?;
        if let TemplateValue::Text(text) = &result {
            check_size(text.len())?;
        }

        Ok(result)
    }

    fn evaluate_term(
        &mut self,
        term: &'a Term,
        cursor: &TemplateValue,
    ) -> Result<TemplateValue, TemplateError> {
        self.count_step()?;

        let (value, fields) = match term {
            Term::Constant(value) => return Ok(value.clone()),
            Term::Function(name) => return self.evaluate_call(name, &[], None, cursor),
            Term::Nested(pipeline, fields) => (self.evaluate_pipeline(pipeline, cursor)?, fields),
            Term::Variable(name, fields) if name.is_empty() => (cursor.clone(), fields),
            Term::Variable(name, fields) => {
                match self
                    .scopes
                    .iter()
                    .rev()
                    .find_map(|scope| scope.get(&**name))
                {
                    Some(value) => (value.clone(), fields),
                    None => {
                        return template_error(format_args!(
                            "the variable {name:.100} is not defined"
                        ));
                    }
                }
            }
        };

        fields.iter().try_fold(value, |value, name| {
            value.into_field(name, self.environment)
        })
    }
}
