//! Cases for exceptions, unknown methods, timeouts and overload.

use std::time::{Duration, Instant};

use diwan::hessian::Value;
use diwan::rpc::client::CallOptions;
use diwan::rpc::{ConsumerOptions, ErrorKind, RpcError};
use tokio::time::sleep;

use super::{CaseFailure, CaseRunner, Outcome, Remote, check_equal, check_true, consumer_options};
use crate::{KitchenClient, KitchenException};

fn some_text(text: &str) -> Option<String> {
    Some(text.into())
}

/// Returns the error of a call that must fail.
pub(super) fn expect_failure<T: std::fmt::Debug, E>(
    outcome: Result<T, RpcError<E>>,
) -> Result<RpcError<E>, CaseFailure> {
    match outcome {
        Ok(response) => Err(format!("expected an error, got {response:?}").into()),
        Err(error) => Ok(error),
    }
}

fn expect_error_kind<T: std::fmt::Debug, E: std::fmt::Display>(
    outcome: Result<T, RpcError<E>>,
    kind: ErrorKind,
    expected_text: &str,
) -> Outcome {
    let error = expect_failure(outcome)?;
    let text = error.to_string();
    check_equal(&Some(kind), &error.kind())
        .map_err(|_| format!("expected {kind:?}, got: {text}"))?;
    check_true(
        &format!("{expected_text:?} in {text:?}"),
        text.contains(expected_text),
    )
}

fn expect_declared_exception(
    error: RpcError<KitchenException>,
) -> Result<KitchenException, CaseFailure> {
    match error {
        RpcError::Exception(exception) => Ok(exception),
        other => Err(format!("expected a KitchenException, got: {other}").into()),
    }
}

async fn expect_not_found(
    remote: &Remote,
    interface: &str,
    method: &str,
    signature: &str,
) -> Outcome {
    let service = remote.generic_consumer(interface)?;
    let options = CallOptions::default();
    let arguments = [Value::str("1")];
    let outcome = service
        .generic(method, &[signature], &arguments, &options)
        .await;
    let expected_text = if method == "anything" {
        "com.diwan.interop.Nowhere:1.0"
    } else {
        method
    };
    expect_error_kind(outcome, ErrorKind::NotFound, expected_text)
}

/// Runs the cases in which a call fails: exceptions, unknown services and methods, timeouts and
/// overload.
pub(super) async fn run_cases(run: &mut CaseRunner, remote: &Remote) {
    let kitchen = &remote.kitchen;
    run.case("exception", async {
        let error = expect_failure(kitchen.refuse(some_text("closed \u{4e2d}"), 451).await)?;
        let expected = KitchenException {
            message: some_text("closed \u{4e2d}"),
            cause: None,
            code: 451,
        };
        check_equal(&expected, &expect_declared_exception(error)?)
    })
    .await;

    run.case("exception-cause", async {
        let thrown = expect_declared_exception(expect_failure(
            kitchen.refuse_because(some_text("late"), 7).await,
        )?)?;
        check_equal(&(some_text("late"), 7), &(thrown.message, thrown.code))?;
        // SOFARPC's Java server strips the cause, but other servers may send it.
        let cause = thrown.cause.map(|cause| cause.to_string());
        let expected_cause = "java.lang.IllegalArgumentException: late:8";
        let is_expected = cause.as_deref().is_none_or(|cause| cause == expected_cause);
        check_true(
            &format!("the cause is null or right: {cause:?}"),
            is_expected,
        )
    })
    .await;

    run.case("exception-undeclared", async {
        match expect_failure(kitchen.burn(some_text("toast")).await)? {
            RpcError::Exception(thrown) => check_equal(
                &"java.lang.IllegalStateException: toast".to_owned(),
                &thrown.to_string(),
            ),
            other => Err(other.into()),
        }
    })
    .await;

    const KITCHEN: &str = "com.diwan.interop.Kitchen";
    let string = "java.lang.String";
    let nowhere = expect_not_found(remote, "com.diwan.interop.Nowhere", "anything", string);
    run.case("unknown-service", nowhere).await;
    let fry = expect_not_found(remote, KITCHEN, "fry", string);
    run.case("unknown-method", fry).await;
    let next = expect_not_found(remote, KITCHEN, "nextInt", string);
    run.case("unknown-signature", next).await;

    // For servers such as sofa-rpc-node, which report these failures only as text.
    run.opt_in_case("error-texts", async {
        let error = expect_failure(kitchen.refuse(some_text("closed \u{4e2d}"), 451).await)?;
        let text = error.to_string();
        check_true(&text, text.contains("closed \u{4e2d}"))?;
        let text = expect_failure(kitchen.burn(some_text("toast")).await)?.to_string();
        check_true(&text, text.contains("toast"))?;
        let options = CallOptions::default();
        for (interface, method) in [("com.diwan.interop.Nowhere", "anything"), (KITCHEN, "fry")] {
            let service = remote.generic_consumer(interface)?;
            let text =
                expect_failure(service.generic(method, &[], &[], &options).await)?.to_string();
            let expected_text = format!("{interface}:1.0");
            check_true(&text, text.contains(&expected_text))?;
        }
        Ok(())
    })
    .await;

    run.case("timeout", check_timeout(remote)).await;
    run.opt_in_case("busy", check_busy_error(remote)).await;
    run.opt_in_case("stopping", async {
        let response = kitchen.slow(some_text("finished"), 2000).await?;
        check_equal(&some_text("finished"), &response)
    })
    .await;
}

async fn check_timeout(remote: &Remote) -> Outcome {
    let short_timeout_client = remote.kitchen.with(CallOptions {
        timeout: Some(Duration::from_millis(500)),
        ..CallOptions::default()
    });

    let started = Instant::now();
    let outcome = short_timeout_client.slow(some_text("late"), 1200).await;
    expect_error_kind(outcome, ErrorKind::Timeout, "500ms")?;
    let elapsed_ms = started.elapsed().as_millis();
    check_true(
        &format!("timed out after {elapsed_ms} ms"),
        (450..1100).contains(&elapsed_ms),
    )?;

    // The late response arrives during these calls, and must not be matched to either of them.
    check_equal(
        &some_text("on time"),
        &short_timeout_client.echo(some_text("on time")).await?,
    )?;
    sleep(Duration::from_secs(1)).await;
    check_equal(
        &some_text("after it"),
        &short_timeout_client.echo(some_text("after it")).await?,
    )
}

/// Checks the busy error. The server must have one thread and no queue.
async fn check_busy_error(remote: &Remote) -> Outcome {
    let kitchen: KitchenClient = remote.kitchen_with(ConsumerOptions {
        ..consumer_options()
    })?;
    let first = kitchen.slow(some_text("first"), 800);
    let second = async {
        sleep(Duration::from_millis(300)).await;
        remote.kitchen.echo(some_text("second")).await
    };
    let (first, second) = tokio::join!(first, second);
    expect_error_kind(second, ErrorKind::Busy, "")?;
    check_equal(&some_text("first"), &first?)
}
