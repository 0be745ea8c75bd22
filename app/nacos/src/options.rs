use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::NacosError;

const PORT_DEFAULT: u16 = 8848;
/// The gRPC port of a server is its HTTP port plus this offset.
const GRPC_OFFSET: u16 = 1000;

/// Options of a [`NacosClient`](crate::NacosClient). They parse from a string such as
/// `nacos://10.0.0.1:8848,10.0.0.2:8848?namespace=prod`, in which only one host is required.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NacosOptions {
    /// The host and HTTP port of each server.
    pub servers: Vec<(String, u16)>,
    /// The namespace. It is empty for the default namespace.
    pub namespace: String,
    /// The user name and password, if the server requires a login.
    pub login: Option<(String, String)>,
    /// Name of this application, which the server shows for the connection.
    pub application: String,
    /// Labels of the connection, by which a gray release can select this client.
    pub labels: BTreeMap<String, String>,
    /// Maximum time for a request, including the wait for a connection. The default is 5 s.
    pub timeout: Duration,
}

impl NacosOptions {
    pub(crate) fn grpc_uri((host, port): &(String, u16)) -> String {
        format!("http://{host}:{}", port.saturating_add(GRPC_OFFSET))
    }
}

impl FromStr for NacosOptions {
    type Err = NacosError;

    fn from_str(url: &str) -> Result<Self, NacosError> {
        let rest = url.strip_prefix("nacos://").unwrap_or(url);
        if rest.contains('@') {
            return Err(NacosError::Setup(
                "the address must not contain a login".into(),
            ));
        }
        let invalid = |problem: &str| NacosError::Setup(format!("{url:?}: {problem}"));
        let (hosts, query) = rest.split_once('?').unwrap_or((rest, ""));
        let namespace = match query.strip_prefix("namespace=") {
            Some(namespace) if !namespace.contains('&') => namespace,
            None if query.is_empty() => "",
            _ => return Err(invalid("the only parameter is `namespace`")),
        };
        let server = |server: &str| {
            let (host, port) = match server
                .trim()
                .rsplit_once(':')
                .filter(|(_, port)| !port.ends_with(']'))
            {
                Some((host, port)) => (host, port.parse().ok()?),
                None => (server.trim(), PORT_DEFAULT),
            };
            (!host.is_empty() && !host.contains('/')).then(|| (host.to_owned(), port))
        };
        let servers = hosts
            .trim_end_matches('/')
            .split(',')
            .map(server)
            .collect::<Option<_>>();
        Ok(Self {
            servers: servers.ok_or_else(|| invalid("expected nacos://HOST:PORT"))?,
            namespace: namespace.to_owned(),
            login: None,
            application: String::new(),
            labels: BTreeMap::new(),
            timeout: Duration::from_secs(5),
        })
    }
}

impl fmt::Debug for NacosOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NacosOptions")
            .field("servers", &self.servers)
            .field("namespace", &self.namespace)
            .field("user", &self.login.as_ref().map(|(user, _)| user))
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_or_rejected() {
        let options: NacosOptions = "nacos://a, [::1]:9?namespace=prod".parse().unwrap();
        assert_eq!(options.servers, [("a".into(), 8848), ("[::1]".into(), 9)]);
        assert_eq!(options.namespace, "prod");
        for url in ["", "http://a:1", "a:x", "a?group=g", "user:secret@a"] {
            let error = url.parse::<NacosOptions>().unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
