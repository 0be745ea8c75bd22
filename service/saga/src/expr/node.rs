//! Syntax tree of expressions.

use std::sync::Arc;

use regex_lite::Regex;
use serde_json::Value;

#[derive(Debug)]
pub(super) enum Node {
    Literal(Value),
    /// `#root`
    Root,
    /// `#this`: the current element of a selection, or else the root. Bare names and indexes apply
    /// to it.
    This,
    /// `name`: a property of `#this`, or a variable in a script.
    Name(Arc<str>),
    /// `.name`, `?.name`
    Property {
        of: Box<Node>,
        name: Arc<str>,
        safe: bool,
    },
    /// `[index]`. A bare name between the brackets is a map key.
    Index {
        of: Box<Node>,
        index: Box<Node>,
    },
    /// `.method(arguments)`
    Call {
        of: Box<Node>,
        method: Method,
        arguments: Vec<Node>,
        safe: bool,
    },
    /// `.?[predicate]` for all matches, `.^[predicate]` for the first and `.$[predicate]` for the
    /// last.
    Select {
        of: Box<Node>,
        predicate: Box<Node>,
        which: SelectionKind,
    },
    /// `.![expression]`
    Project {
        of: Box<Node>,
        expression: Box<Node>,
    },
    /// `text matches 'pattern'`. The pattern must match the whole string.
    Matches {
        of: Box<Node>,
        pattern: Box<Regex>,
    },
    /// `value ?: otherwise`
    Elvis(Box<[Node; 2]>),
    /// A list literal: `{a, b}` in SpEL, `[a, b]` in CEL.
    List(Vec<Node>),
    /// CEL's `has(of.name)`.
    Has {
        of: Box<Node>,
        name: Arc<str>,
    },
    Not(Box<Node>),
    Minus(Box<Node>),
    Binary(Operator, Box<Node>, Box<Node>),
    /// `if ? then : otherwise`
    Either(Box<[Node; 3]>),
}

/// Matching elements that a selection keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SelectionKind {
    All,
    First,
    Last,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Or,
    And,
    Equal,
    Unequal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    /// Tests for an element of a list or a key of a map.
    In,
    Plus,
    Minus,
    Times,
    Divided,
    Modulo,
}

/// Methods that expressions can call on values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Size,
    Length,
    IsEmpty,
    Contains,
    ContainsKey,
    Get,
    Equals,
    StartsWith,
    EndsWith,
    CompareTo,
    EqualsIgnoreCase,
    Trim,
    ToString,
    Name,
    ToUpperCase,
    ToLowerCase,
    Substring,
    IndexOf,
    Before,
    After,
    IntValue,
    LongValue,
    DoubleValue,
    Signum,
}

impl Method {
    /// Returns the method with this name and number of arguments.
    pub fn lookup(name: &str, arguments: usize) -> Option<Self> {
        let (method, expected) = match name {
            "size" => (Self::Size, 0),
            "length" => (Self::Length, 0),
            "isEmpty" => (Self::IsEmpty, 0),
            "contains" => (Self::Contains, 1),
            "containsKey" => (Self::ContainsKey, 1),
            "get" => (Self::Get, 1),
            "equals" => (Self::Equals, 1),
            "startsWith" => (Self::StartsWith, 1),
            "endsWith" => (Self::EndsWith, 1),
            _ => return None,
        };

        (expected == arguments).then_some(method)
    }

    /// Looks up a method of the extended language. See [`super::Language`].
    pub fn lookup_extended(name: &str, arguments: usize) -> Option<Self> {
        Some(match (name, arguments) {
            ("compareTo", 1) => Self::CompareTo,
            ("equalsIgnoreCase", 1) => Self::EqualsIgnoreCase,
            ("trim", 0) => Self::Trim,
            ("toString", 0) => Self::ToString,
            ("name", 0) => Self::Name,
            ("toUpperCase", 0) => Self::ToUpperCase,
            ("toLowerCase", 0) => Self::ToLowerCase,
            ("substring", 1 | 2) => Self::Substring,
            ("indexOf", 1) => Self::IndexOf,
            ("before" | "isBefore", 1) => Self::Before,
            ("after" | "isAfter", 1) => Self::After,
            ("intValue", 0) => Self::IntValue,
            ("longValue", 0) => Self::LongValue,
            ("doubleValue", 0) => Self::DoubleValue,
            ("signum", 0) => Self::Signum,
            _ => return None,
        })
    }

    /// Looks up a method that is available in CEL.
    pub fn lookup_cel(name: &str, arguments: usize) -> Option<Self> {
        let is_known = matches!(name, "size" | "contains" | "startsWith" | "endsWith");
        Self::lookup(name, arguments).filter(|_| is_known)
    }
}
