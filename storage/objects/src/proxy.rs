//! Chooses the HTTP proxy of a request from the usual environment variables.

use std::io;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use diwan_core_http::client::{Origin, Proxy};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;

/// Returns the value of an environment variable.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(crate) fn proxy_for(origin: &Origin, variables: Variables<'_>) -> io::Result<Option<Proxy>> {
    let first_set = |names: &[&'static str]| {
        let mut values = names
            .iter()
            .filter_map(|name| Some((*name, variables(name)?)));
        values.find(|(_, value)| !value.trim().is_empty())
    };

    let host = origin.server_name().to_ascii_lowercase();
    let address = host.parse::<IpAddr>().ok();
    // A proxy cannot reach the services of this host or pod that issue credentials.
    let is_link_local = matches!(address, Some(IpAddr::V4(address)) if address.is_link_local());
    let (_, exclusions) =
        first_set(&["AWS_PROXY_EXCLUDES", "no_proxy", "NO_PROXY"]).unwrap_or_default();
    let is_excluded = exclusions
        .split([',', ' '])
        .any(|exclusion| covers_server(exclusion, &host, origin));
    if is_link_local || is_excluded {
        return Ok(None);
    }

    let is_loopback = host == "localhost" || address.is_some_and(|address| address.is_loopback());
    let names: &[_] = if is_loopback {
        &["AWS_PROXY_URL"]
    } else if origin.is_tls() {
        &["AWS_PROXY_URL", "https_proxy", "HTTPS_PROXY"]
    } else {
        &["AWS_PROXY_URL", "http_proxy", "HTTP_PROXY"]
    };
    let Some((name, url)) = first_set(names) else {
        return Ok(None);
    };

    // The message omits the value, which may have a password.
    let invalid = || io::Error::other(format!("{name} must have the form http://HOST:PORT"));
    parse_proxy(url.trim()).map(Some).ok_or_else(invalid)
}

/// Returns whether one item of `NO_PROXY` covers a server.
fn covers_server(item: &str, host: &str, origin: &Origin) -> bool {
    if let (Ok(network), Ok(address)) = (item.parse::<IpNet>(), host.parse::<IpAddr>()) {
        return network.contains(&address);
    }

    let domain = item.trim_start_matches(['*', '.']).to_ascii_lowercase();
    let is_in_domain = |name: &str| name == domain || name.ends_with(&format!(".{domain}"));
    item == "*" || !domain.is_empty() && (is_in_domain(host) || is_in_domain(origin.address()))
}

fn parse_proxy(url: &str) -> Option<Proxy> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let (login, address) = rest.rsplit_once('@').unzip();
    let (origin, _) = Origin::parse(address.unwrap_or(rest)).ok()?;

    let authorization = login.and_then(|login| {
        let encoded = STANDARD.encode(Vec::from_iter(percent_decode_str(login)));
        format!("Basic {encoded}").parse().ok()
    });
    scheme.eq_ignore_ascii_case("http").then(|| Proxy {
        address: origin.address().to_owned(),
        authorization,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(url: &str, environment: &str) -> io::Result<Option<Proxy>> {
        let variables = |name: &str| {
            let mut pairs = environment
                .split(';')
                .filter_map(|pair| pair.split_once('='));
            pairs
                .find(|(key, _)| *key == name)
                .map(|(_, value)| value.to_owned())
        };
        proxy_for(&Origin::parse(url).unwrap().0, &variables)
    }

    #[test]
    fn the_variables_choose_the_proxy() {
        for (url, environment, is_proxied) in [
            ("https://s3.test", "", false),
            ("https://s3.test", "HTTPS_PROXY=http://p:1/", true),
            ("https://s3.test", "HTTP_PROXY=p:1", false),
            ("http://s3.test", "http_proxy=p:1;no_proxy=3.test,", true),
            ("http://s3.test", "http_proxy=p:1;NO_PROXY=a, .TEST", false),
            (
                "http://s3.test:9",
                "http_proxy=p:1;no_proxy=s3.test:9",
                false,
            ),
            (
                "http://10.1.2.3",
                "http_proxy=p:1;no_proxy=10.0.0.0/8",
                false,
            ),
            ("http://127.0.0.1", "http_proxy=p:1", false),
            ("http://127.0.0.1", "AWS_PROXY_URL=p:1", true),
            ("http://169.254.1.1", "AWS_PROXY_URL=p:1", false),
        ] {
            let address = choose(url, environment).unwrap().map(|proxy| proxy.address);
            assert_eq!(
                address.as_deref(),
                is_proxied.then_some("p:1"),
                "{url} {environment}"
            );
        }
    }

    #[test]
    fn a_login_is_sent_to_the_proxy_and_never_shown() {
        let proxy = choose("http://s3.test", "http_proxy=http://ann:a%40b@p:1").unwrap();
        assert_eq!(proxy.unwrap().authorization.unwrap(), "Basic YW5uOmFAYg==");

        let error = choose("http://s3.test", "http_proxy=socks5://ann:sesame@p:1").unwrap_err();
        assert_eq!(
            error.to_string(),
            "http_proxy must have the form http://HOST:PORT"
        );
    }
}
