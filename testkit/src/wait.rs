//! Polling with one deadline.
//!
//! A failure names the caller's line. To name the test's line instead, mark a helper with
//! `#[track_caller]`. An async helper must then be a plain function that returns the future.

use std::fmt::Debug;
use std::net::{TcpStream, ToSocketAddrs};
use std::panic::Location;
use std::time::{Duration, Instant};

const UNSCALED_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Returns the time limit for any event that a test expects: 60 s, multiplied by the environment
/// variable `TEST_TIMEOUT_SCALE`. A test that asserts how fast something is states its own limit.
pub fn wait_timeout() -> Duration {
    scaled_timeout(&std::env::var("TEST_TIMEOUT_SCALE").unwrap_or_default())
}

fn scaled_timeout(scale: &str) -> Duration {
    if scale.is_empty() {
        return UNSCALED_TIMEOUT;
    }

    match scale.parse::<f64>() {
        Ok(factor) if factor.is_finite() && factor > 0.0 => UNSCALED_TIMEOUT.mul_f64(factor),
        _ => panic!("TEST_TIMEOUT_SCALE must be a positive number, but is {scale:?}"),
    }
}

/// The result of one attempt. `true`, `Some` and `Ok` end the wait. Prefer a `Result`, because a
/// timeout prints its last error.
pub trait Outcome {
    /// The value that a successful wait returns.
    type Value;

    /// Returns the value, or a description of what was observed instead.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Outcome for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).ok_or_else(|| "false".to_owned())
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(|| "None".to_owned())
    }
}

impl<T, E: Debug> Outcome for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|observed| format!("{observed:?}"))
    }
}

/// Repeats `attempt` until it succeeds, and returns its value. Panics after [`wait_timeout`].
/// `expected` completes the phrase "waiting for".
#[track_caller]
pub fn eventually<O: Outcome>(expected: &str, attempt: impl FnMut() -> O) -> O::Value {
    eventually_within(wait_timeout(), expected, attempt)
}

/// Like [`eventually`], for a wait whose limit is the assertion or follows from a product timer.
#[track_caller]
pub fn eventually_within<O: Outcome>(
    timeout: Duration,
    expected: &str,
    mut attempt: impl FnMut() -> O,
) -> O::Value {
    let started = Instant::now();
    loop {
        match attempt().into_result() {
            Ok(value) => return value,
            Err(observed) if started.elapsed() >= timeout => {
                panic_with_timeout(Location::caller(), timeout, expected, &observed)
            }
            Err(_) => std::thread::sleep(pause_after(started.elapsed())),
        }
    }
}

/// Repeats `read` until its value satisfies `is_expected`, and returns that value.
#[track_caller]
pub fn eventually_value<T: Debug>(
    mut read: impl FnMut() -> T,
    is_expected: impl Fn(&T) -> bool,
) -> T {
    eventually("a matching value", || accept_if(read(), &is_expected))
}

/// The async form of [`eventually`]. It uses Tokio's clock, and also fails if an attempt hangs.
#[track_caller]
pub fn eventually_async<O: Outcome>(
    expected: &str,
    mut attempt: impl AsyncFnMut() -> O,
) -> impl Future<Output = O::Value> {
    // An `async fn` cannot track its caller.
    let caller = Location::caller();

    async move {
        let timeout = wait_timeout();
        let started = tokio::time::Instant::now();
        let mut last_observed = "nothing, because the first attempt did not return".to_owned();

        while let Ok(outcome) = tokio::time::timeout_at(started + timeout, attempt()).await {
            match outcome.into_result() {
                Ok(value) => return value,
                Err(observed) => last_observed = observed,
            }
            if started.elapsed() >= timeout {
                break;
            }
            tokio::time::sleep(pause_after(started.elapsed())).await;
        }

        panic_with_timeout(caller, timeout, expected, &last_observed)
    }
}

/// The async form of [`eventually_value`].
#[track_caller]
pub fn eventually_value_async<T: Debug>(
    mut read: impl AsyncFnMut() -> T,
    is_expected: impl Fn(&T) -> bool,
) -> impl Future<Output = T> {
    eventually_async("a matching value", async move || {
        accept_if(read().await, &is_expected)
    })
}

/// Waits until `address` accepts a connection, and returns that connection.
#[track_caller]
pub fn wait_for_listener(address: impl ToSocketAddrs + Debug) -> TcpStream {
    eventually(&format!("a listener at {address:?}"), || {
        TcpStream::connect(&address)
    })
}

fn accept_if<T>(value: T, is_expected: impl Fn(&T) -> bool) -> Result<T, T> {
    if is_expected(&value) {
        Ok(value)
    } else {
        Err(value)
    }
}

/// Short waits react quickly, and long waits leave the processor to the code under test.
fn pause_after(elapsed: Duration) -> Duration {
    (elapsed / 10).clamp(PAUSE_MIN, PAUSE_MAX)
}

#[track_caller]
fn panic_with_timeout(
    caller: &Location<'_>,
    timeout: Duration,
    expected: &str,
    observed: &str,
) -> ! {
    panic!(
        "{caller}: timed out after {timeout:?} waiting for {expected}; last observed: {observed}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_returns_the_first_matching_value() {
        let mut numbers = 1..;
        assert_eq!(
            eventually_value(|| numbers.next(), |number| *number > Some(2)),
            Some(3)
        );
    }

    #[test]
    #[should_panic(expected = "waiting for a leader; last observed: \"candidate\"")]
    fn a_timeout_reports_the_last_observation() {
        eventually_within(PAUSE_MIN, "a leader", || Err::<(), _>("candidate"));
    }

    #[tokio::test(start_paused = true)]
    async fn an_async_timeout_names_the_callers_line() {
        let location = format!("{}:{}:", file!(), line!() + 1);
        let wait = eventually_value_async(async || 7, |number| *number == 8);

        let panic = tokio::spawn(wait).await.unwrap_err().into_panic();

        let message = panic.downcast_ref::<String>().unwrap();
        assert!(message.starts_with(&location), "{message}");
        assert!(message.ends_with("last observed: 7"), "{message}");
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "did not return")]
    async fn a_hanging_attempt_times_out() {
        eventually_async("a response", std::future::pending::<bool>).await;
    }

    #[test]
    fn the_scale_must_be_a_positive_number() {
        assert_eq!(scaled_timeout(""), Duration::from_secs(60));
        assert_eq!(scaled_timeout("2.5"), Duration::from_secs(150));
        for invalid in ["0", "-1", "inf", "slow"] {
            assert!(std::panic::catch_unwind(|| scaled_timeout(invalid)).is_err());
        }
    }
}
