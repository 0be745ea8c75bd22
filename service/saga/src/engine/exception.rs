//! Exceptions raised by a participant, the network or the engine.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// An exception in Java's terms. Saga definitions refer to exceptions by class name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exception {
    /// Fully qualified class name.
    pub class: Arc<str>,
    /// Superclasses reported by the participant. Those of well-known Java classes need not be
    /// listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<Arc<str>>,
    /// Human-readable message.
    pub message: String,
    /// Kind of failure, which determines whether the call may have been executed.
    pub kind: Kind,
    /// Error code, if the engine raised the exception.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<Code>,
}

/// Kind of a call failure, which determines whether the call may have been executed
/// (`ExceptionUtils.java`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// The participant threw the exception.
    Business,
    /// The connection failed, so the call was not executed.
    Connect,
    /// Connecting timed out, so the call was not executed.
    ConnectTimeout,
    /// The response timed out or the connection broke, so the outcome is unknown.
    ReadTimeout,
}

/// Code of an error raised by the engine (`FrameworkErrorCode.java`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Code {
    /// The saga timed out.
    Timeout,
    /// No choice matches, and there is no default.
    NoChoiceMatched,
    /// No status rule matches.
    NoMatchedStatus,
    /// An expression in `Input`, `Output`, `Status`, a choice or a loop condition cannot be
    /// evaluated.
    VariablesAssign,
    /// A state that modified data has no compensation.
    CompensationNotFound,
    /// A child saga cannot be started, resumed or compensated.
    SubMachine,
    /// A limit in [`super::Config`] is exceeded.
    TooLarge,
}

const ENGINE_EXCEPTION_CLASS: &str =
    "org.apache.seata.saga.engine.exception.EngineExecutionException";

/// Superclass of each well-known Java and Seata exception class.
const SUPERCLASSES: &[(&str, &str)] = &[
    (
        "org.apache.seata.saga.engine.exception.ForwardInvalidException",
        ENGINE_EXCEPTION_CLASS,
    ),
    (
        ENGINE_EXCEPTION_CLASS,
        "org.apache.seata.common.exception.FrameworkException",
    ),
    (
        "org.apache.seata.common.exception.FrameworkException",
        "java.lang.RuntimeException",
    ),
    ("java.lang.RuntimeException", "java.lang.Exception"),
    (
        "java.lang.IllegalStateException",
        "java.lang.RuntimeException",
    ),
    (
        "java.lang.IllegalArgumentException",
        "java.lang.RuntimeException",
    ),
    (
        "java.lang.NumberFormatException",
        "java.lang.IllegalArgumentException",
    ),
    (
        "java.lang.NullPointerException",
        "java.lang.RuntimeException",
    ),
    (
        "java.lang.ArithmeticException",
        "java.lang.RuntimeException",
    ),
    ("java.lang.ClassCastException", "java.lang.RuntimeException"),
    (
        "java.lang.UnsupportedOperationException",
        "java.lang.RuntimeException",
    ),
    (
        "java.lang.IndexOutOfBoundsException",
        "java.lang.RuntimeException",
    ),
    ("java.net.ConnectException", "java.net.SocketException"),
    ("java.net.SocketException", "java.io.IOException"),
    (
        "java.net.SocketTimeoutException",
        "java.io.InterruptedIOException",
    ),
    ("java.io.InterruptedIOException", "java.io.IOException"),
    ("java.io.IOException", "java.lang.Exception"),
    (
        "java.util.concurrent.TimeoutException",
        "java.lang.Exception",
    ),
];

impl Exception {
    /// Creates an exception thrown by a participant.
    #[must_use]
    pub fn business(class: &str, message: impl Into<String>) -> Self {
        Self {
            class: class.into(),
            ancestors: Vec::new(),
            message: message.into(),
            kind: Kind::Business,
            code: None,
        }
    }

    /// Creates the exception for a call that timed out.
    #[must_use]
    pub fn timeout() -> Self {
        Self {
            kind: Kind::ReadTimeout,
            ..Self::business("java.net.SocketTimeoutException", "Read timed out")
        }
    }

    /// The former name of [`Self::timeout`].
    #[doc(hidden)]
    pub fn no_answer() -> Self {
        Self::timeout()
    }

    /// Creates the exception for a result that cannot be stored. The call was executed, so its outcome
    /// is unknown instead of failed.
    pub(crate) fn result_too_large() -> Self {
        let message = "the result of the call exceeds the size limit";
        Self {
            kind: Kind::ReadTimeout,
            ..Self::from_engine(Code::TooLarge, message)
        }
    }

    pub(super) fn from_engine(code: Code, message: impl Into<String>) -> Self {
        Self {
            code: Some(code),
            ..Self::business(ENGINE_EXCEPTION_CLASS, message)
        }
    }

    /// Returns whether the exception is an instance of `class` or of a subclass. A class with
    /// unknown superclasses is assumed to extend `java.lang.Exception`.
    #[must_use]
    pub fn is_a(&self, class: &str) -> bool {
        if class == "java.lang.Throwable" || *self.class == *class {
            return true;
        }

        let classes = std::iter::once(&self.class).chain(&self.ancestors);
        let mut is_error = false;
        for start in classes {
            let mut current: &str = start;
            while current != class {
                is_error |= current == "java.lang.Error"
                    || current.starts_with("java.lang.") && current.ends_with("Error");
                match SUPERCLASSES.iter().find(|(child, _)| *child == current) {
                    Some((_, parent)) => current = parent,
                    None => break,
                }
            }
            if current == class {
                return true;
            }
        }

        class == "java.lang.Exception" && !is_error
    }

    /// Returns whether the exception is a network failure.
    #[must_use]
    pub fn is_of_network(&self) -> bool {
        self.kind != Kind::Business
    }
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.class, self.message)
    }
}
