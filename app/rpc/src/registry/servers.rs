//! Fetches the list of registry servers from an HTTP endpoint.

use std::net::SocketAddr;
use std::time::Duration;

use diwan_core_http::client::{Client, Limits, Origin};
use diwan_core_http::{Request, StatusCode};
use tokio::net::lookup_host;
use tokio::time::timeout;

const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Timeout for querying one endpoint.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The current and the legacy query path. Only SOFARegistry 6.5 and later supports the first.
/// sofastack/sofa-registry:client/impl/.../provider/DefaultServerManager.java
const PATHS: [&str; 2] = ["/api/servers/queryWithWeight", "/api/servers/query"];

/// Error from finding the addresses of a registry's servers.
#[derive(Debug, thiserror::Error)]
pub(super) enum ServerListError {
    /// No endpoint returned a list. There is one reason for each endpoint.
    #[error("{}", .0.join("; "))]
    Endpoints(Vec<String>),
    #[error("the server list is empty")]
    Empty,
    #[error("{name}: {error}")]
    Lookup { name: String, error: std::io::Error },
}

/// Error from querying one endpoint for the server list.
#[derive(Debug, thiserror::Error)]
enum EndpointError {
    #[error("no response within {QUERY_TIMEOUT:?}")]
    Timeout,
    #[error(transparent)]
    Http(#[from] diwan_core_http::client::Error),
    #[error("the response is not UTF-8")]
    NotUtf8,
    #[error("status {}", .0.as_u16())]
    Status(StatusCode),
    #[error("not a registry endpoint: the server list was not found")]
    NotFound,
    #[error(transparent)]
    List(#[from] ServerListError),
}

/// Queries the endpoints in order and returns the first non-empty server list.
pub(super) async fn fetch_server_list(
    endpoints: &[String],
    query: &str,
) -> Result<Vec<SocketAddr>, ServerListError> {
    let mut failures = Vec::new();
    for endpoint in endpoints {
        let result = timeout(QUERY_TIMEOUT, query_endpoint(endpoint, query)).await;
        match result.unwrap_or(Err(EndpointError::Timeout)) {
            Ok(servers) => return Ok(servers),
            Err(error) => failures.push(format!("{endpoint}: {error}")),
        }
    }
    Err(ServerListError::Endpoints(failures))
}

async fn query_endpoint(endpoint: &str, query: &str) -> Result<Vec<SocketAddr>, EndpointError> {
    let client = Client::default().with_title_case_headers();
    let origin = Origin::plain(endpoint);
    let limits = Limits::new(QUERY_TIMEOUT, RESPONSE_BYTES_MAX);

    for path in PATHS {
        let request = Request::get(format!("{path}?{query}")).header("Accept", "*/*");
        let response = client
            .send(&origin, request, Default::default(), limits)
            .await?;
        match response.status() {
            StatusCode::OK => {
                let body =
                    std::str::from_utf8(response.body()).map_err(|_| EndpointError::NotUtf8)?;
                return Ok(resolve_servers(parse_server_names(body)).await?);
            }
            StatusCode::NOT_FOUND => {}
            status => return Err(EndpointError::Status(status)),
        }
    }

    Err(EndpointError::NotFound)
}

/// Resolves `host:port` names and skips those that fail. Returns an error if none resolves.
pub(super) async fn resolve_servers(names: Vec<&str>) -> Result<Vec<SocketAddr>, ServerListError> {
    let mut servers = Vec::new();
    let mut last_error = ServerListError::Empty;

    for name in names {
        match lookup_host(name).await {
            Ok(addrs) => servers.extend(addrs.take(1)),
            Err(error) => {
                last_error = ServerListError::Lookup {
                    name: name.to_owned(),
                    error,
                }
            }
        }
    }

    if servers.is_empty() {
        Err(last_error)
    } else {
        Ok(servers)
    }
}

/// Extracts the addresses from a body such as `ip:port?weight=100;ip:port`.
fn parse_server_names(body: &str) -> Vec<&str> {
    body.split(';')
        .filter_map(|entry| entry.trim().split('?').next())
        .filter(|name| !name.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Starts a mock endpoint that sends one of `responses` per connection and returns the requests
    /// that it received.
    async fn start_mock_endpoint(
        responses: &'static [&'static str],
    ) -> (String, tokio::task::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();

        let requests = tokio::spawn(async move {
            let mut requests = Vec::new();
            for response in responses {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = vec![0; 4096];
                let length = stream.read(&mut request).await.unwrap();
                let request = String::from_utf8_lossy(&request[..length]).into_owned();
                requests.push(request.lines().next().unwrap().to_owned());
                stream.write_all(response.as_bytes()).await.unwrap();
            }
            requests
        });
        (addr, requests)
    }

    #[tokio::test]
    async fn legacy_path_is_tried_after_not_found() {
        let (addr, requests) = start_mock_endpoint(&[
            "HTTP/1.1 404 Not Found\r\n\r\n",
            "HTTP/1.1 200 OK\r\nX: y\r\n\r\n127.0.0.1:9600;127.0.0.2:9600",
        ])
        .await;

        let unreachable = "127.0.0.1:1".to_owned();
        let servers = fetch_server_list(&[unreachable, addr], "zone=Z")
            .await
            .unwrap();
        assert_eq!(
            servers,
            ["127.0.0.1:9600", "127.0.0.2:9600"].map(|addr| addr.parse().unwrap())
        );
        assert_eq!(
            requests.await.unwrap(),
            [
                "GET /api/servers/queryWithWeight?zone=Z HTTP/1.1",
                "GET /api/servers/query?zone=Z HTTP/1.1"
            ]
        );
    }

    #[tokio::test]
    async fn invalid_responses_get_specific_errors() {
        for (response, error_text) in [
            ("HTTP/1.1 200 OK\r\n\r\n", "the server list is empty"),
            (
                "HTTP/1.1 200 OK\r\n\r\n;;?weight=1",
                "the server list is empty",
            ),
            ("HTTP/1.1 503 No\r\n\r\n", "status 503"),
            ("SSH-2.0-x\r\n\r\n", "invalid HTTP"),
            ("", "connection closed"),
        ] {
            let (addr, _) = start_mock_endpoint(Vec::leak(vec![response])).await;
            let error = fetch_server_list(&[addr], "")
                .await
                .unwrap_err()
                .to_string();
            assert!(error.contains(error_text), "{error}");
        }

        let (addr, _) =
            start_mock_endpoint(&["HTTP/1.1 404 N\r\n\r\n", "HTTP/1.1 404 N\r\n\r\n"]).await;
        assert!(
            fetch_server_list(&[addr], "")
                .await
                .unwrap_err()
                .to_string()
                .contains("not found")
        );
    }

    #[test]
    fn weights_are_stripped_from_server_names() {
        assert_eq!(parse_server_names("a:1?weight=100; b:2 ;"), ["a:1", "b:2"]);
    }

    proptest! {
        #[test]
        fn no_list_causes_a_panic(body in ".{0,20}") {
            parse_server_names(&body);
        }
    }
}
