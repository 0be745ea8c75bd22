//! Unary gRPC calls with 1 KiB in each direction: an upstream and a closed-loop load generator.

use std::cell::RefCell;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use diwan_load::BoxError;
use h2::client::SendRequest;
use hyper::{HeaderMap, Request, Response};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep};

use crate::statistics::LoadStatistics;

type BenchResult = Result<(), BoxError>;

const WINDOW_BYTES: u32 = 16 << 20;

fn encoded_message() -> Bytes {
    static MESSAGE: [u8; 1029] = {
        let mut message = [b'x'; 1029];
        (message[0], message[1], message[2], message[3], message[4]) = (0, 0, 0, 4, 0);
        message
    };
    Bytes::from_static(&MESSAGE)
}

fn block_on_local(work: impl Future<Output = BenchResult>) -> BenchResult {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    LocalSet::new().block_on(&runtime, work)
}

async fn discard_body(body: &mut h2::RecvStream) -> BenchResult {
    while let Some(data) = body.data().await {
        body.flow_control().release_capacity(data?.len())?;
    }
    Ok(())
}

pub(crate) fn run_upstream(addr: &str) -> BenchResult {
    block_on_local(async {
        let listener = TcpListener::bind(addr).await?;
        loop {
            spawn_local(serve_connection(listener.accept().await?.0));
        }
    })
}

async fn serve_connection(stream: TcpStream) -> BenchResult {
    stream.set_nodelay(true)?;
    let mut connection = h2::server::Builder::new()
        .initial_connection_window_size(WINDOW_BYTES)
        .handshake(stream)
        .await?;

    while let Some(accepted) = connection.accept().await {
        let (mut request, mut respond) = accepted?;
        spawn_local(async move {
            discard_body(request.body_mut()).await?;
            let mut body = respond.send_response(
                Response::builder()
                    .header("content-type", "application/grpc")
                    .body(())?,
                false,
            )?;
            body.send_data(encoded_message(), false)?;
            body.send_trailers(HeaderMap::from_iter([("grpc-status".parse()?, 0.into())]))?;
            BenchResult::Ok(())
        });
    }
    Ok(())
}

/// Keeps `in_flight` unary calls running on each connection, and prints the statistics, including
/// the CPU time of the process `pid`.
pub(crate) fn generate_load(
    addr: &str,
    connections: usize,
    in_flight: usize,
    seconds: u64,
    pid: u32,
) -> BenchResult {
    block_on_local(async {
        let statistics = Rc::new(RefCell::new(LoadStatistics::start(pid)?));

        for _ in 0..connections {
            let stream = TcpStream::connect(addr).await?;
            stream.set_nodelay(true)?;
            let (sender, connection) = h2::client::Builder::new()
                .initial_connection_window_size(WINDOW_BYTES)
                .handshake(stream)
                .await?;
            spawn_local(connection);

            for _ in 0..in_flight {
                let sender = sender.clone();
                let statistics = statistics.clone();
                spawn_local(async move {
                    loop {
                        let started = Instant::now();
                        if make_unary_call(sender.clone()).await.is_ok() {
                            statistics.borrow_mut().record_success(started.elapsed());
                        } else {
                            statistics.borrow_mut().errors += 1;
                            sleep(Duration::from_millis(10)).await;
                        }
                    }
                });
            }
        }

        sleep(Duration::from_secs(1)).await;

        // The first second is a warm-up, so its results are discarded.
        statistics.replace(LoadStatistics::start(pid)?);
        sleep(Duration::from_secs(seconds)).await;
        statistics.borrow().print_json(encoded_message().len())
    })
}

async fn make_unary_call(sender: SendRequest<Bytes>) -> BenchResult {
    let request = Request::post("http://bench/x.Echo/one")
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    let (response, mut body) = sender
        .ready()
        .await?
        .send_request(request.header("user-agent", "meshpeer").body(())?, false)?;
    body.send_data(encoded_message(), true)?;

    let mut body = response.await?.into_body();
    discard_body(&mut body).await?;

    let is_ok = body.trailers().await?.is_some_and(|trailers| {
        trailers
            .get("grpc-status")
            .is_some_and(|status| status == "0")
    });
    if is_ok {
        Ok(())
    } else {
        Err("the call failed".into())
    }
}
