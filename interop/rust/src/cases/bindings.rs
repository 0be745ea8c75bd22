//! Cases for streams and REST routes. They run only if they are named.

use diwan::rpc::client::CallOptions;
use diwan::rpc::{RpcError, ServiceClient, Streaming};

use super::failures::failed;
use super::{Outcome, Remote, Run, WAIT_TIMEOUT, equal, is_true, options};
use crate::bindings::{BeltClient, Counter, Menu, MenuClient, PbBeltClient, SOFA_BELT, portions};
use crate::protobuf::cooked;
use crate::samples::{cook, dish};
use crate::service::remade;

pub(super) async fn run(run: &mut Run, remote: &Remote) {
    run.special("streams", streams(remote)).await;
    run.special("protobuf-streams", protobuf_streams(remote))
        .await;
    run.special("rest", rest(remote)).await;
}

fn limited() -> CallOptions {
    CallOptions {
        timeout: Some(WAIT_TIMEOUT),
        ..CallOptions::default()
    }
}

async fn all<T: Send + 'static>(mut stream: Streaming<T>) -> Result<Vec<T>, RpcError> {
    let mut items = Vec::new();
    while let Some(item) = stream.message().await? {
        items.push(item);
    }
    Ok(items)
}

async fn streams(remote: &Remote) -> Outcome {
    let interface = if remote.url.ends_with("sofa") {
        SOFA_BELT
    } else {
        BeltClient::INTERFACE
    };
    let belt = BeltClient::over(remote.any(interface)?).with(limited());
    equal(
        &(0..300).map(dish).collect(),
        &all(belt.serve(Some(300)).await?).await?,
    )?;
    let error = failed(all(belt.serve(Some(-1)).await?).await)?.to_string();
    is_true(&error, error.contains("jammed"))?;
    equal(
        &5050,
        &belt.sum(Streaming::iter((1..=100).map(Some))).await?,
    )?;
    let (sender, dishes) = Streaming::channel();
    let mut responses = belt.remake(dishes).await?;
    // Each response arrives before the next request is sent.
    for number in 0..20 {
        sender
            .send(dish(number))
            .await
            .map_err(|error| error.to_string())?;
        equal(&Some(remade(dish(number))), &responses.message().await?)?;
    }
    drop(sender);
    equal(&None, &responses.message().await?)
}

async fn protobuf_streams(remote: &Remote) -> Outcome {
    let belt = PbBeltClient::direct(&remote.url, options())?.with(limited());
    equal(
        &(0..2000).map(portions).collect(),
        &all(belt.repeat(portions(2000)).await?).await?,
    )?;
    // Dropping an endless stream cancels it, and leaves the connection usable.
    equal(
        &Some(portions(0)),
        &belt.repeat(portions(i32::MAX)).await?.message().await?,
    )?;
    equal(
        &portions(5050),
        &belt.total(Streaming::iter((0..=100).map(portions))).await?,
    )?;
    let responses = belt.cook_each(Streaming::iter([cook(), cook()])).await?;
    equal(&vec![cooked(cook()); 2], &all(responses).await?)
}

async fn rest(remote: &Remote) -> Outcome {
    let menu = MenuClient::direct(&remote.url, options())?;
    for (number, name) in [
        (-1, None),
        (0, None),
        (77, None),
        (2, Some("a b&\u{4e2d}".to_owned())),
    ] {
        equal(
            &Counter.find(number, name.clone()).await,
            &menu.find(number, name).await?,
        )?;
    }
    equal(&remade(dish(5)), &menu.remake(dish(5)).await?)?;
    equal(
        &"7=\"\u{4e2d}",
        &&*menu.note("7".into(), "\"\u{4e2d}".into()).await?,
    )?;
    menu.remove(1).await?;
    let error = failed(menu.remove(-1).await)?;
    is_true(&error.to_string(), matches!(error, RpcError::Thrown(_)))
}
