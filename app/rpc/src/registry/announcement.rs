//! The registry entry of a provider, in SOFARPC's format
//! (`sofastack/sofa-rpc:registry/registry-sofa/src/main/java/com/alipay/sofa/rpc/registry/sofa/SofaRegistryHelper.java`).

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use crate::SetupError;
use crate::client::Provider;

/// The registry group that holds SOFARPC's provider lists.
pub(super) const GROUP: &str = "SOFA";
/// SOFARPC version that Diwan reports. Consumers use it to detect features that old providers lack.
pub(super) const RPC_VERSION: u32 = 51_302;

/// Returns the dataId of a service's provider list: `interface:version[:uniqueId]@DEFAULT`, where
/// `DEFAULT` means Bolt.
pub(super) fn data_id(service: &str) -> String {
    format!("{service}@DEFAULT")
}

/// The provider details that a server publishes to the registry.
#[derive(Clone, Debug, PartialEq)]
pub struct Announcement {
    /// Host that consumers connect to. Defaults to the listen address or, if that is a wildcard, to
    /// the local address that routes to the registry.
    pub host: Option<String>,
    /// Port that consumers connect to. Defaults to the listen port.
    pub port: Option<u16>,
    /// Load balancing weight. The default is 100, as in SOFARPC.
    pub weight: u32,
    /// Reduced weight for a period after publishing.
    pub warmup: Option<Warmup>,
    /// Call timeout that consumers should use.
    pub timeout: Option<Duration>,
    /// Serialization that consumers should use, by its SOFARPC name: `hessian2`, `protobuf` or
    /// `json`.
    pub serialization: String,
    /// Additional URL parameters. As in SOFARPC, they are not escaped, so they must not contain
    /// `&`, and keys must not contain `=`.
    pub attributes: BTreeMap<String, String>,
    /// Time for which a stopping server keeps accepting calls after it has seen itself removed from
    /// the provider list. Some consumers receive the update later.
    pub notice: Duration,
}

/// A warm-up period with a reduced weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Warmup {
    /// Length of the warm-up period, starting when the service is published.
    pub time: Duration,
    /// Weight during the warm-up period.
    pub weight: u32,
}

impl Default for Announcement {
    fn default() -> Self {
        Self {
            host: None,
            port: None,
            weight: 100,
            warmup: None,
            timeout: None,
            serialization: "hessian2".to_owned(),
            attributes: BTreeMap::new(),
            notice: Duration::from_secs(1),
        }
    }
}

impl Announcement {
    /// Returns the host and port to publish for a server on `addr`. `registry` is the address of the
    /// registry.
    pub(super) fn advertised_address(
        &self,
        addr: SocketAddr,
        registry: &str,
    ) -> Result<(String, u16), SetupError> {
        let host = match &self.host {
            Some(host) => host.clone(),
            None if !addr.ip().is_unspecified() => addr.ip().to_string(),
            None => {
                let local = local_ip_towards(registry).map_err(|error| SetupError::Io {
                    addr: registry.to_owned(),
                    error,
                })?;
                local.to_string()
            }
        };
        Ok((host, self.port.unwrap_or(addr.port())))
    }

    /// Formats the registry entry. As in SOFARPC, several parameters are repeated under the names
    /// that its predecessor used.
    pub(crate) fn format_entry(
        &self,
        host: &str,
        port: u16,
        app: Option<&str>,
        start_ms: u64,
    ) -> String {
        let mut text = format!("{host}:{port}?rpcVer={RPC_VERSION}");
        let mut put = |key: &str, value: &dyn std::fmt::Display| {
            // Writing into a string cannot fail.
            let _ = write!(text, "&{key}={value}");
        };

        put("serialization", &self.serialization);
        put("weight", &self.weight);
        let timeout_ms = self.timeout.map(|timeout| timeout.as_millis());
        if let Some(timeout_ms) = timeout_ms {
            put("timeout", &timeout_ms);
        }
        if let Some(app) = app {
            put("appName", &app);
        }

        // The legacy names.
        put("p", &1);
        put("v", &"4.0");
        put("_SERIALIZETYPE", &self.serialization);
        put("_WEIGHT", &self.weight);
        if let Some(timeout_ms) = timeout_ms {
            put("_TIMEOUT", &timeout_ms);
        }
        if let Some(app) = app {
            put("app_name", &app);
        }

        if let Some(warmup) = self.warmup {
            put("warmupTime", &warmup.time.as_millis());
            put("warmupWeight", &warmup.weight);
        }
        for (key, value) in &self.attributes {
            put(key, value);
        }
        put("startTime", &start_ms);
        text
    }
}

/// Parameter names of SOFARPC's predecessor, with their current names.
const OLD_KEYS: [(&str, &str); 6] = [
    ("_WEIGHT", "weight"),
    ("_WARMUPTIME", "warmupTime"),
    ("_WARMUPWEIGHT", "warmupWeight"),
    ("_TIMEOUT", "timeout"),
    ("_SERIALIZETYPE", "serialization"),
    ("app_name", "appName"),
];

/// Parses a provider's registry entry. Blocks if a host name must be resolved; see
/// [`needs_lookup`].
///
/// # Errors
///
/// Fails if the entry is malformed or its protocol is not Bolt.
pub(super) fn parse_provider_entry(data: &str) -> Result<Provider, SetupError> {
    let (body, query) = data.split_once('?').unwrap_or((data, ""));
    let (scheme, _) = split_scheme(body);

    let mut pairs: BTreeMap<&str, &str> = query
        .split('&')
        .filter_map(|pair| pair.trim().split_once('='))
        .collect();
    for (old, new) in OLD_KEYS {
        if let Some(value) = pairs.remove(old) {
            pairs.entry(new).or_insert(value);
        }
    }

    // 13 is TR, the protocol before Bolt.
    let scheme = match (scheme, pairs.get("p")) {
        (Some(scheme), _) => scheme,
        (None, None | Some(&"1")) => "bolt",
        (None, Some(&"13")) => "tr",
        (None, Some(other)) => other,
    };
    if scheme != "bolt" {
        return Err(SetupError::Address {
            url: data.to_owned(),
            problem: format!(
                "unsupported protocol {scheme}: a list of Bolt providers was expected"
            ),
        });
    }

    let pairs: Vec<String> = pairs
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let authority = entry_authority(data);
    let query = pairs.join("&");
    Provider::parse(&format!("{scheme}://{authority}?{query}"))
}

/// Returns true if the entry contains a host name instead of an IP address.
pub(super) fn needs_lookup(data: &str) -> bool {
    entry_authority(data).parse::<SocketAddr>().is_err()
}

/// Returns the `host:port` part of a registry entry.
pub(super) fn entry_authority(data: &str) -> &str {
    let (_, rest) = split_scheme(data.split('?').next().unwrap_or_default());
    rest.split('/').next().unwrap_or_default()
}

fn split_scheme(body: &str) -> (Option<&str>, &str) {
    match body.split_once("://") {
        Some((scheme, rest)) => (Some(scheme), rest),
        None => (None, body),
    }
}

/// Returns the local address that routes to `target`. No packet is sent.
pub(super) fn local_ip_towards(target: &str) -> std::io::Result<IpAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.connect(target)?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn entry_format_matches_sofarpc() {
        let plain = Announcement::default().format_entry("10.0.0.1", 12200, Some("shop"), 7);
        assert_eq!(
            plain,
            "10.0.0.1:12200?rpcVer=51302&serialization=hessian2&weight=100&appName=shop&p=1&v=4.0\
             &_SERIALIZETYPE=hessian2&_WEIGHT=100&app_name=shop&startTime=7"
        );
    }

    #[test]
    fn entry_round_trips() {
        let announcement = Announcement {
            weight: 30,
            warmup: Some(Warmup {
                time: Duration::from_millis(500),
                weight: 5,
            }),
            timeout: Some(Duration::from_secs(2)),
            attributes: [("zone".to_owned(), "east".to_owned())].into(),
            ..Announcement::default()
        };

        let provider =
            parse_provider_entry(&announcement.format_entry("127.0.0.1", 1, None, 1000)).unwrap();
        assert_eq!(provider.addr, "127.0.0.1:1".parse().unwrap());
        let at = |ms| SystemTime::UNIX_EPOCH + Duration::from_millis(ms);
        assert_eq!(
            (provider.weight_at(at(1499)), provider.weight_at(at(1500))),
            (5, 30)
        );
        assert_eq!(provider.attributes["timeout"], "2000");
        assert_eq!(provider.attributes["zone"], "east");
    }

    #[test]
    fn current_and_legacy_sofarpc_entries_are_parsed() {
        // Entries written by sofa-rpc-all 5.13.2, and older formats from
        // SofaRegistryHelperTest.java.
        for (data, weight) in [
            (
                "127.0.0.1:12250?rpcVer=51302&serialization=hessian2&weight=100&appName=a&p=1&v=4.0&_SERIALIZETYPE=hessian2\
                 &_WEIGHT=100&app_name=a&startTime=1796000000000",
                100,
            ),
            (
                "127.0.0.1:12250?_TIMEOUT=4444&p=1&_SERIALIZETYPE=4&app_name=a&_WEIGHT=222",
                222,
            ),
            ("bolt://127.0.0.1:12250/path?weight=7&flag", 7),
            ("127.0.0.1:12250", 100),
        ] {
            assert!(!needs_lookup(data));
            let provider = parse_provider_entry(data).unwrap();
            assert_eq!((provider.addr.port(), provider.weight), (12250, weight));
        }
        assert!(needs_lookup("host:1?p=1"));
    }

    #[test]
    fn other_protocols_and_malformed_entries_are_rejected() {
        for (data, expected_error) in [
            ("127.0.0.1:1?p=13", "unsupported protocol tr"),
            ("rest://127.0.0.1:1", "unsupported protocol rest"),
            ("127.0.0.1:1?weight=much", "weight is not a number"),
            ("", "invalid socket address"),
            ("127.0.0.1", "invalid socket address"),
        ] {
            let error = parse_provider_entry(data).unwrap_err().to_string();
            assert!(error.contains(expected_error), "{error}");
        }
    }

    proptest! {
        /// No registry entry can make a consumer panic.
        #[test]
        fn arbitrary_entries_cause_no_panic(text in ".{0,40}", query in "[a-z=&?%_0-9]{0,60}") {
            let _ = parse_provider_entry(&format!("127.0.0.1:1?{query}"));
            for data in [text.clone(), format!("127.0.0.1:1{text}")] {
                // Avoid DNS lookups in tests.
                if !needs_lookup(&data) {
                    let _ = parse_provider_entry(&data);
                }
            }
        }

        #[test]
        fn any_announcement_round_trips(
            weight: u32,
            warmup: Option<(u32, u32)>,
            attributes in proptest::collection::btree_map("[a-z]{9,12}", "[^&\\s]{0,9}", 0..4),
        ) {
            let warmup = warmup.map(|(ms, weight)| Warmup {
                time: Duration::from_millis(ms.into()),
                weight,
            });
            let announcement = Announcement { weight, warmup, attributes, ..Announcement::default() };
            let read = parse_provider_entry(&announcement.format_entry("10.0.0.1", 9, Some("shop"), 1)).unwrap();
            prop_assert_eq!(read.weight, weight);
            prop_assert_eq!(read.warmup_until.is_some(), warmup.is_some());
            for (key, value) in &announcement.attributes {
                prop_assert_eq!(&read.attributes[key], value);
            }
        }
    }
}
