//! An HTTP server whose responses a test computes.

use std::net::SocketAddr;

use bytes::Bytes;
use diwan::net::ServerTls;
use http_body_util::{BodyExt as _, Full};
use hyper::Response;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

pub type Request = hyper::Request<String>;

/// Starts a server. `respond` returns a status and a body, or `None` to close the connection.
pub async fn start_server<F>(
    tls: Option<ServerTls>,
    respond: impl Fn(Request) -> F + Clone + Send + Sync + 'static,
) -> SocketAddr
where
    F: Future<Output = Option<(u16, String)>> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();

    let service = service_fn(move |request: hyper::Request<Incoming>| {
        let respond = respond.clone();
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.map_err(|_| "incomplete request")?;
            let body = String::from_utf8(body.to_bytes().into()).unwrap();

            // The response is computed to its end, even if the client disconnects.
            let response = tokio::spawn(respond(Request::from_parts(head, body)));
            let (status, body) = response.await.unwrap().ok_or("closed on purpose")?;
            let response = Response::builder().status(status);
            Ok::<_, &str>(response.body(Full::new(Bytes::from(body))).unwrap())
        }
    });

    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = service.clone();
            let tls = tls.clone();
            tokio::spawn(async move {
                let server = http1::Builder::new();
                let Some(tls) = tls else {
                    return drop(server.serve_connection(TokioIo::new(stream), service).await);
                };
                if let Ok(stream) = tls.accept(stream).await {
                    drop(server.serve_connection(TokioIo::new(stream), service).await);
                }
            });
        }
    });
    address
}
