//! A bare tonic server. It has no router, and it returns the argument of Triple's wrapper without
//! decoding its Hessian.

use std::convert::Infallible;
use std::future::{Ready, ready};

use bytes::Bytes;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;
use tonic::server::{Grpc, UnaryService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

/// A request wrapper with one argument has the same fields as a response wrapper.
#[derive(prost::Message)]
struct TripleWrapper {
    #[prost(string, tag = "1")]
    serialization: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
    #[prost(string, tag = "3")]
    java_type: String,
}

struct Echo;

impl UnaryService<TripleWrapper> for Echo {
    type Response = TripleWrapper;
    type Future = Ready<Result<Response<TripleWrapper>, Status>>;

    fn call(&mut self, request: Request<TripleWrapper>) -> Self::Future {
        ready(Ok(Response::new(request.into_inner())))
    }
}

pub(crate) async fn serve_tonic_echo(address: &str) -> std::io::Result<()> {
    let listener = TcpListener::bind(address).await?;
    loop {
        let (socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        let service = service_fn(|request: hyper::Request<hyper::body::Incoming>| async {
            Ok::<_, Infallible>(Grpc::new(ProstCodec::default()).unary(Echo, request).await)
        });
        tokio::spawn(
            http2::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(socket), service),
        );
    }
}
