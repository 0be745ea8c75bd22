//! Cases for streams and REST routes. They run only if they are named.

use diwan::rpc::client::CallOptions;
use diwan::rpc::{RpcError, ServiceClient, Streaming};

use super::failures::expect_failure;
use super::{CaseRunner, Outcome, Remote, WAIT_TIMEOUT, check_equal, check_true, consumer_options};
use crate::bindings::{
    BeltClient, CounterService, Menu, MenuClient, PbBeltClient, SOFA_BELT, cook_with_portions,
};
use crate::protobuf::transform_cook_request;
use crate::samples::{sample_cook_request, sample_dish};
use crate::service::remake_dish;

pub(super) async fn run_cases(run: &mut CaseRunner, remote: &Remote) {
    run.opt_in_case("streams", check_streams(remote)).await;
    run.opt_in_case("protobuf-streams", check_protobuf_streams(remote))
        .await;
    run.opt_in_case("rest", check_rest_routes(remote)).await;
}

fn options_with_timeout() -> CallOptions {
    CallOptions {
        timeout: Some(WAIT_TIMEOUT),
        ..CallOptions::default()
    }
}

async fn collect_stream<T: Send + 'static>(mut stream: Streaming<T>) -> Result<Vec<T>, RpcError> {
    let mut items = Vec::new();
    while let Some(item) = stream.message().await? {
        items.push(item);
    }
    Ok(items)
}

async fn check_streams(remote: &Remote) -> Outcome {
    let interface = if remote.url.ends_with("sofa") {
        SOFA_BELT
    } else {
        BeltClient::INTERFACE
    };
    let belt = BeltClient::over(remote.generic_consumer(interface)?).with(options_with_timeout());

    check_equal(
        &(0..300).map(sample_dish).collect(),
        &collect_stream(belt.serve(Some(300)).await?).await?,
    )?;

    let error = expect_failure(collect_stream(belt.serve(Some(-1)).await?).await)?.to_string();
    check_true(&error, error.contains("jammed"))?;
    check_equal(
        &5050,
        &belt.sum(Streaming::iter((1..=100).map(Some))).await?,
    )?;

    let (sender, dishes) = Streaming::channel();
    let mut responses = belt.remake(dishes).await?;
    // Each response arrives before the next request is sent.
    for number in 0..20 {
        sender
            .send(sample_dish(number))
            .await
            .map_err(|error| error.to_string())?;
        check_equal(
            &Some(remake_dish(sample_dish(number))),
            &responses.message().await?,
        )?;
    }
    drop(sender);
    check_equal(&None, &responses.message().await?)
}

async fn check_protobuf_streams(remote: &Remote) -> Outcome {
    let belt = PbBeltClient::direct(&remote.url, consumer_options())?.with(options_with_timeout());
    check_equal(
        &(0..2000).map(cook_with_portions).collect(),
        &collect_stream(belt.repeat(cook_with_portions(2000)).await?).await?,
    )?;

    // Dropping an endless stream cancels it, and leaves the connection usable.
    check_equal(
        &Some(cook_with_portions(0)),
        &belt
            .repeat(cook_with_portions(i32::MAX))
            .await?
            .message()
            .await?,
    )?;

    check_equal(
        &cook_with_portions(5050),
        &belt
            .total(Streaming::iter((0..=100).map(cook_with_portions)))
            .await?,
    )?;
    let responses = belt
        .cook_each(Streaming::iter([
            sample_cook_request(),
            sample_cook_request(),
        ]))
        .await?;
    check_equal(
        &vec![transform_cook_request(sample_cook_request()); 2],
        &collect_stream(responses).await?,
    )
}

async fn check_rest_routes(remote: &Remote) -> Outcome {
    let menu = MenuClient::direct(&remote.url, consumer_options())?;
    for (number, name) in [
        (-1, None),
        (0, None),
        (77, None),
        (2, Some("a b&\u{4e2d}".to_owned())),
    ] {
        check_equal(
            &CounterService.find(number, name.clone()).await,
            &menu.find(number, name).await?,
        )?;
    }

    check_equal(
        &remake_dish(sample_dish(5)),
        &menu.remake(sample_dish(5)).await?,
    )?;
    check_equal(
        &"7=\"\u{4e2d}",
        &&*menu.note("7".into(), "\"\u{4e2d}".into()).await?,
    )?;

    menu.remove(1).await?;
    let error = expect_failure(menu.remove(-1).await)?;
    check_true(&error.to_string(), matches!(error, RpcError::Thrown(_)))
}
