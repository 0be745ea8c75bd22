//! Fetches the list of registry servers from an HTTP endpoint.

use std::net::SocketAddr;
use std::time::Duration;

use diwan_http::client::{Client, Limits, Origin};
use diwan_http::{Request, StatusCode};
use tokio::net::lookup_host;
use tokio::time::timeout;

const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Timeout for querying one endpoint.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// The current and the legacy query path. Only SOFARegistry 6.5 and later supports the first.
/// sofastack/sofa-registry:client/impl/.../provider/DefaultServerManager.java
const PATHS: [&str; 2] = ["/api/servers/queryWithWeight", "/api/servers/query"];

/// Queries the endpoints in order and returns the first non-empty server list.
pub(super) async fn ask(endpoints: &[String], query: &str) -> Result<Vec<SocketAddr>, String> {
    let mut problems = Vec::new();
    for endpoint in endpoints {
        let asked = timeout(ASK_TIMEOUT, ask_one(endpoint, query)).await;
        match asked.unwrap_or_else(|_| Err(format!("no response within {ASK_TIMEOUT:?}"))) {
            Ok(servers) => return Ok(servers),
            Err(problem) => problems.push(format!("{endpoint}: {problem}")),
        }
    }
    Err(problems.join("; "))
}

async fn ask_one(endpoint: &str, query: &str) -> Result<Vec<SocketAddr>, String> {
    let (client, origin) = (
        Client::default().with_title_case_headers(),
        Origin::plain(endpoint),
    );
    let limits = Limits::new(ASK_TIMEOUT, RESPONSE_BYTES_MAX);
    for path in PATHS {
        let request = Request::get(format!("{path}?{query}")).header("Accept", "*/*");
        let response = client.send(&origin, request, Default::default(), limits);
        let response = response.await.map_err(|error| error.to_string())?;
        match response.status() {
            StatusCode::OK => {
                let body = std::str::from_utf8(response.body());
                return resolve(names(body.map_err(|_| "the response is not UTF-8")?)).await;
            }
            StatusCode::NOT_FOUND => {}
            status => return Err(format!("status {}", status.as_u16())),
        }
    }
    Err("not a registry endpoint: the server list was not found".to_owned())
}

/// Resolves `host:port` names and skips those that fail. Returns an error if none resolves.
pub(super) async fn resolve(names: Vec<&str>) -> Result<Vec<SocketAddr>, String> {
    let mut servers = Vec::new();
    let mut problem = "the server list is empty".to_owned();
    for name in names {
        match lookup_host(name).await {
            Ok(addrs) => servers.extend(addrs.take(1)),
            Err(error) => problem = format!("{name}: {error}"),
        }
    }
    if servers.is_empty() {
        Err(problem)
    } else {
        Ok(servers)
    }
}

/// Extracts the addresses from a body such as `ip:port?weight=100;ip:port`.
fn names(body: &str) -> Vec<&str> {
    body.split(';')
        .filter_map(|one| one.trim().split('?').next())
        .filter(|name| !name.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Starts a mock endpoint that sends one of `answers` per connection and returns the requests
    /// that it received.
    async fn endpoint(
        answers: &'static [&'static str],
    ) -> (String, tokio::task::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let asked = tokio::spawn(async move {
            let mut asked = Vec::new();
            for answer in answers {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = vec![0; 4096];
                let length = stream.read(&mut request).await.unwrap();
                let request = String::from_utf8_lossy(&request[..length]).into_owned();
                asked.push(request.lines().next().unwrap().to_owned());
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
            asked
        });
        (addr, asked)
    }

    #[tokio::test]
    async fn an_old_endpoint_is_asked_in_its_way() {
        let (addr, asked) = endpoint(&[
            "HTTP/1.1 404 Not Found\r\n\r\n",
            "HTTP/1.1 200 OK\r\nX: y\r\n\r\n127.0.0.1:9600;127.0.0.2:9600",
        ])
        .await;
        let nobody = "127.0.0.1:1".to_owned();
        let servers = ask(&[nobody, addr], "zone=Z").await.unwrap();
        assert_eq!(
            servers,
            ["127.0.0.1:9600", "127.0.0.2:9600"].map(|addr| addr.parse().unwrap())
        );
        assert_eq!(
            asked.await.unwrap(),
            [
                "GET /api/servers/queryWithWeight?zone=Z HTTP/1.1",
                "GET /api/servers/query?zone=Z HTTP/1.1"
            ]
        );
    }

    #[tokio::test]
    async fn odd_answers_say_what_is_wrong() {
        for (answer, problem) in [
            ("HTTP/1.1 200 OK\r\n\r\n", "the server list is empty"),
            (
                "HTTP/1.1 200 OK\r\n\r\n;;?weight=1",
                "the server list is empty",
            ),
            ("HTTP/1.1 503 No\r\n\r\n", "status 503"),
            ("SSH-2.0-x\r\n\r\n", "invalid HTTP"),
            ("", "connection closed"),
        ] {
            let (addr, _) = endpoint(Vec::leak(vec![answer])).await;
            let error = ask(&[addr], "").await.unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
        let (addr, _) = endpoint(&["HTTP/1.1 404 N\r\n\r\n", "HTTP/1.1 404 N\r\n\r\n"]).await;
        assert!(ask(&[addr], "").await.unwrap_err().contains("not found"));
    }

    #[test]
    fn weights_are_cut_off() {
        assert_eq!(names("a:1?weight=100; b:2 ;"), ["a:1", "b:2"]);
    }

    proptest! {
        #[test]
        fn no_list_causes_a_panic(body in ".{0,20}") {
            names(&body);
        }
    }
}
