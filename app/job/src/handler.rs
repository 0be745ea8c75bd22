//! Handlers and their results.

use std::fmt::Display;
use std::pin::Pin;
use std::sync::Arc;

use crate::Run;

/// The message of a run that has succeeded or failed.
pub(crate) type Outcome = Result<String, String>;
type Function = dyn Fn(Run) -> Pin<Box<dyn Future<Output = Outcome> + Send>> + Send + Sync;

/// A return type of a handler: `()`, a string, or a `Result` of these.
///
/// The string is the run's message, which a workflow passes to its next step. An `Err` fails the
/// run.
pub trait IntoOutcome {
    /// Returns the message of the run.
    ///
    /// # Errors
    /// The run has failed with this message.
    fn into_outcome(self) -> Result<String, String>;
}

impl IntoOutcome for () {
    fn into_outcome(self) -> Outcome {
        Ok(String::new())
    }
}

impl IntoOutcome for String {
    fn into_outcome(self) -> Outcome {
        Ok(self)
    }
}

impl IntoOutcome for &str {
    fn into_outcome(self) -> Outcome {
        Ok(self.to_owned())
    }
}

impl<T: IntoOutcome, E: Display> IntoOutcome for Result<T, E> {
    fn into_outcome(self) -> Outcome {
        self.map_err(|error| error.to_string())?.into_outcome()
    }
}

/// A function that jobs refer to by name. `#[diwan::job]` creates one.
#[derive(Clone)]
pub struct Handler {
    pub(crate) name: String,
    pub(crate) function: Arc<Function>,
    /// Whether the function can be stopped by dropping its future.
    pub(crate) is_async: bool,
}

impl Handler {
    /// Creates a handler from an async function.
    pub fn new<F>(
        name: impl Into<String>,
        function: impl Fn(Run) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output: IntoOutcome> + Send + 'static,
    {
        let function = move |run| {
            let future = function(run);
            Box::pin(async { future.await.into_outcome() }) as _
        };
        Self {
            name: name.into(),
            function: Arc::new(function),
            is_async: true,
        }
    }

    /// Creates a handler from a blocking function. Each run gets a thread of Tokio's blocking pool.
    pub fn blocking<R: IntoOutcome>(
        name: impl Into<String>,
        function: impl Fn(Run) -> R + Send + Sync + 'static,
    ) -> Self {
        let function = Arc::new(function);
        let on_thread = move |run| {
            let function = function.clone();
            let thread = tokio::task::spawn_blocking(move || function(run).into_outcome());
            async { thread.await.unwrap_or_else(|panic| Err(panic.to_string())) }
        };
        Self {
            is_async: false,
            ..Self::new(name, on_thread)
        }
    }
}
