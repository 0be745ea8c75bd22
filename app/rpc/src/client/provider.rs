use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use crate::server::resolve_address;
use crate::{Binding, SetupError};

/// A server that offers a service, as described by a registry entry or a direct URL
/// (`sofastack/sofa-rpc:core/api/src/main/java/com/alipay/sofa/rpc/client/ProviderHelper.java`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provider {
    /// Address of the provider.
    pub addr: SocketAddr,
    /// Host as written in the URL. Consistent hashing uses this string.
    pub host: String,
    /// Load balancing weight. The default is 100, as in SOFARPC.
    pub weight: u32,
    /// End of the warm-up period, during which `warmup_weight` applies.
    pub warmup_until: Option<SystemTime>,
    /// Weight during the warm-up period.
    pub warmup_weight: u32,
    /// Query parameters of the URL.
    pub attributes: BTreeMap<String, String>,
}

const WEIGHT_DEFAULT: u32 = 100;
/// The attribute that holds the scheme of a binding other than Bolt.
const PROTOCOL: &str = "protocol";
/// The attribute and the attachment with the secret that a Dubbo provider requires.
pub(crate) const TOKEN: &str = "token";
/// The prefix of a timeout attribute that takes precedence over the consumer's own timeout.
pub(crate) const OVERRIDE_PREFIX: &str = "override.";

impl Provider {
    /// Creates a provider with the default weight.
    pub fn new(addr: SocketAddr) -> Self {
        Self {
            addr,
            host: addr.ip().to_string(),
            weight: WEIGHT_DEFAULT,
            warmup_until: None,
            warmup_weight: WEIGHT_DEFAULT,
            attributes: BTreeMap::new(),
        }
    }

    /// Parses
    /// `bolt://host:port?weight=100&warmupTime=..&warmupWeight=..&startTime=..`, or a bare `host:port`.
    /// The scheme selects the [`Binding`].
    ///
    /// # Errors
    ///
    /// Fails if the scheme is unknown, the address cannot be resolved, or a numeric parameter is
    /// invalid.
    pub fn parse(url: &str) -> Result<Self, SetupError> {
        let problem = |problem: String| SetupError::Address {
            url: url.to_owned(),
            problem,
        };

        let (scheme, rest) = url.split_once("://").unwrap_or(("bolt", url));
        let binding = Binding::from_scheme(scheme).ok_or_else(|| {
            let schemes: Vec<&str> = Binding::ALL
                .iter()
                .map(|binding| binding.scheme())
                .collect();
            problem(format!(
                "unsupported protocol {scheme}: this program supports {}",
                schemes.join(", ")
            ))
        })?;

        let (authority, query) = rest.split_once('?').unwrap_or((rest, ""));
        let authority = authority.trim_end_matches('/');
        let mut provider = Self::new(resolve_address(authority)?);
        if let Some((host, _)) = authority.rsplit_once(':') {
            provider.host = host.to_owned();
        }

        provider.attributes = query
            .split('&')
            .filter_map(|pair| pair.split_once('='))
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        // The binding is stored as an attribute, and the scheme takes precedence over the query.
        if provider.binding() != binding {
            provider
                .attributes
                .insert(PROTOCOL.to_owned(), scheme.to_owned());
        }

        let number = |key: &str| match provider.attributes.get(key) {
            None => Ok(None),
            Some(text) => text
                .parse::<u64>()
                .map(Some)
                .map_err(|_| problem(format!("{key} is not a number: {text:?}"))),
        };
        let as_weight = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
        let weight = number("weight")?.map_or(WEIGHT_DEFAULT, as_weight);
        let warmup_weight = number("warmupWeight")?.map(as_weight);
        let warmup = (number("startTime")?, number("warmupTime")?);

        provider.weight = weight;
        // Warm-up applies only if all three of its parameters are present.
        if let ((Some(start_ms), Some(warmup_ms)), Some(warmup_weight)) = (warmup, warmup_weight) {
            let until = Duration::from_millis(start_ms.saturating_add(warmup_ms));
            provider.warmup_until = SystemTime::UNIX_EPOCH.checked_add(until);
            provider.warmup_weight = warmup_weight;
        }
        Ok(provider)
    }

    /// Returns the binding over which the provider is called. It is named by the attribute
    /// `protocol`, and is Bolt by default.
    pub fn binding(&self) -> Binding {
        let scheme = self.attributes.get(PROTOCOL);
        scheme
            .and_then(|scheme| Binding::from_scheme(scheme))
            .unwrap_or(Binding::Bolt)
    }

    /// Returns true if the provider uses SOFARPC's variant of Triple. The attribute `variant=sofa`
    /// selects it, and so does `rpcVer`, which SOFARPC puts in every URL that it registers.
    pub(crate) fn is_sofa(&self) -> bool {
        let variant = self.attributes.get("variant");
        variant.map_or_else(
            || self.attributes.contains_key("rpcVer"),
            |variant| variant == "sofa",
        )
    }

    /// Returns the host and port for an HTTP request.
    pub(crate) fn authority(&self) -> String {
        if self.host == self.addr.ip().to_string() {
            self.addr.to_string()
        } else {
            format!("{}:{}", self.host, self.addr.port())
        }
    }

    /// Returns the call timeout that the provider published, if any. Java providers publish 0 if
    /// none is configured.
    pub fn timeout(&self) -> Option<Duration> {
        self.duration_attribute("timeout")
    }

    /// Returns the timeout for a method, among the attributes whose names start with `prefix`.
    pub(crate) fn method_timeout(&self, prefix: &str, method: &str) -> Option<Duration> {
        let method_specific = self.duration_attribute(&format!("{prefix}{method}.timeout"));
        method_specific.or_else(|| self.duration_attribute(&format!("{prefix}timeout")))
    }

    fn duration_attribute(&self, key: &str) -> Option<Duration> {
        let milliseconds = self.attributes.get(key)?.parse().ok()?;
        (milliseconds > 0).then(|| Duration::from_millis(milliseconds))
    }

    pub(crate) fn token(&self) -> Option<&str> {
        self.attributes.get(TOKEN).map(String::as_str)
    }

    /// Returns whether a Dubbo provider asks for fastjson2. A Rust provider names Hessian as its
    /// `serialization`, whatever it prefers for Java consumers.
    pub(crate) fn prefers_fastjson2(&self) -> bool {
        let names = self
            .attributes
            .get("serialization")
            .or(self.attributes.get("prefer.serialization"));
        names.is_some_and(|names| names.starts_with("fastjson2"))
    }

    /// Returns the start of a Dubbo provider and the length of its warm-up
    /// (`apache/dubbo:dubbo-cluster/.../loadbalance/AbstractLoadBalance.java`).
    pub(crate) fn dubbo_warmup(&self) -> Option<(SystemTime, Duration)> {
        const WARMUP_DEFAULT: Duration = Duration::from_secs(600);

        let start = self
            .duration_attribute("timestamp")
            .filter(|_| self.binding() != Binding::Bolt)?;
        let length = if self.attributes.contains_key("warmup") {
            self.duration_attribute("warmup")?
        } else {
            WARMUP_DEFAULT
        };
        Some((SystemTime::UNIX_EPOCH.checked_add(start)?, length))
    }

    /// Returns the weight at time `now`, taking warm-up into account.
    pub fn weight_at(&self, now: SystemTime) -> u32 {
        if self.warmup_until.is_none_or(|until| now >= until) {
            return self.weight;
        }

        let Some((start, length)) = self.dubbo_warmup() else {
            return self.warmup_weight;
        };

        // Dubbo's weight grows evenly from 1.
        let share = now
            .duration_since(start)
            .unwrap_or_default()
            .div_duration_f64(length);
        ((f64::from(self.weight) * share) as u32)
            .max(1)
            .min(self.weight)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sofarpc_provider_urls_are_parsed() {
        let url = "bolt://127.0.0.1:12200?version=1.0&weight=200&startTime=1000&warmupTime=500&warmupWeight=10";
        let provider = Provider::parse(url).unwrap();
        assert_eq!(provider.addr, "127.0.0.1:12200".parse().unwrap());
        assert_eq!(provider.attributes["version"], "1.0");
        let at = |ms| SystemTime::UNIX_EPOCH + Duration::from_millis(ms);
        assert_eq!(
            (provider.weight_at(at(1499)), provider.weight_at(at(1500))),
            (10, 200)
        );
        assert_eq!(
            Provider::parse("127.0.0.1:1").unwrap(),
            Provider::new("127.0.0.1:1".parse().unwrap())
        );
    }

    #[test]
    fn malformed_urls_get_specific_errors() {
        for (url, problem) in [
            (
                "rmi://127.0.0.1:1",
                "unsupported protocol rmi: this program supports bolt",
            ),
            (
                "bolt://127.0.0.1:1?weight=heavy",
                "weight is not a number: \"heavy\"",
            ),
            ("127.0.0.1", "invalid socket address"),
        ] {
            let error = Provider::parse(url).unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }
}
