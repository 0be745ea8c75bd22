//! The superclasses of exceptions, which no protocol transmits.
//!
//! The node that makes a call writes them into its outcome. Replicas therefore agree on the rules that
//! match, even if their releases or their types files differ.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::engine::Exception;

pub(super) const SOFA: &str = "com.alipay.sofa.rpc.core.exception.SofaRpcException";
pub(super) const SOFA_ROUTE: &str = "com.alipay.sofa.rpc.core.exception.SofaRouteException";
pub(super) const SOFA_TIMEOUT: &str = "com.alipay.sofa.rpc.core.exception.SofaTimeOutException";
pub(super) const DUBBO: &str = "org.apache.dubbo.rpc.RpcException";
pub(super) const SPRING_PACKAGE: &str = "org.springframework.web.client.";
pub(super) const SPRING_ACCESS: &str = "org.springframework.web.client.ResourceAccessException";

const THROWABLE: &str = "java.lang.Throwable";
const ERROR: &str = "java.lang.Error";
const CHECKED: &str = "java.lang.Exception";
const UNCHECKED: &str = "java.lang.RuntimeException";

/// Maximum depth of inheritance, which also ends a cycle in a types file.
const DEPTH_MAX: usize = 64;

/// Packages whose exceptions can arise anywhere in a participant, so also after its booking.
const LIBRARY_PACKAGES: &[&str] = &[
    "java.",
    "javax.",
    "jakarta.",
    "org.springframework.",
    "org.apache.",
    "com.alibaba.dubbo.",
    "com.alipay.sofa.",
    "io.seata.",
    "io.grpc.",
    "feign.",
    "io.netty.",
    "okhttp3.",
    "com.alipay.remoting.",
    "com.caucho.",
    "com.alibaba.fastjson.",
    "com.alibaba.fastjson2.",
    "com.alibaba.druid.",
    "com.alibaba.nacos.",
    "com.fasterxml.",
    "org.mybatis.",
    "com.baomidou.",
    "org.hibernate.",
    "com.zaxxer.",
    "com.mysql.",
    "org.mariadb.",
    "org.postgresql.",
    "oracle.",
    "com.mongodb.",
    "redis.clients.",
    "io.lettuce.",
    "org.redisson.",
    "com.rabbitmq.",
];

/// Returns whether a class belongs neither to the JDK nor to a common framework.
pub(crate) fn is_application_class(class: &str) -> bool {
    !LIBRARY_PACKAGES.iter().any(|name| class.starts_with(name))
}

/// The superclass of each of an application's exception classes.
///
/// An unknown class is assumed to extend `java.lang.RuntimeException`.
#[derive(Clone, Debug, Default)]
pub struct Superclasses(BTreeMap<String, String>);

impl Superclasses {
    /// Creates the table from pairs of a class and its superclass.
    pub fn new<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let pairs = pairs
            .into_iter()
            .map(|(class, parent)| (class.to_owned(), parent.to_owned()));
        Self(pairs.collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Creates an exception that a participant has thrown, with its superclasses.
    #[must_use]
    pub fn exception(&self, class: &str, message: impl Into<String>) -> Exception {
        let ancestors = std::iter::successors(self.parent(class), |class| self.parent(class));
        Exception {
            ancestors: ancestors.take(DEPTH_MAX).map(Arc::from).collect(),
            ..Exception::business(class, message)
        }
    }

    /// Returns the application's exceptions that are subclasses of one of `classes`.
    pub(crate) fn subclasses<'a>(&'a self, classes: &'a [&str]) -> impl Iterator<Item = &'a str> {
        self.0.keys().map(String::as_str).filter(|class| {
            let ancestors = self.exception(class, "").ancestors;
            let is_listed =
                |name: &Arc<str>| is_application_class(name) && classes.contains(&&**name);
            ancestors.iter().any(is_listed)
        })
    }

    /// Returns the superclass, unless that is `Throwable`, which matches every exception anyway.
    fn parent<'a>(&'a self, class: &'a str) -> Option<&'a str> {
        let parent = self.0.get(class).map(String::as_str);
        Some(parent.unwrap_or_else(|| library_parent(class))).filter(|name| *name != THROWABLE)
    }
}

/// Returns the superclass of an exception class of the JDK, Spring or an RPC framework. An unknown
/// class is treated as an unchecked exception.
fn library_parent(class: &str) -> &str {
    if let Some(name) = class.strip_prefix(SPRING_PACKAGE) {
        return match name {
            // The class of a status is nested in that of its range.
            _ if name.contains('$') => class.split('$').next().unwrap_or(UNCHECKED),
            "HttpClientErrorException" | "HttpServerErrorException" => {
                "org.springframework.web.client.HttpStatusCodeException"
            }
            "HttpStatusCodeException" | "UnknownHttpStatusCodeException" => {
                "org.springframework.web.client.RestClientResponseException"
            }
            "RestClientException" => "org.springframework.core.NestedRuntimeException",
            _ => "org.springframework.web.client.RestClientException",
        };
    }

    match class {
        THROWABLE | ERROR | CHECKED => THROWABLE,
        SOFA_ROUTE | SOFA_TIMEOUT => SOFA,
        "org.apache.dubbo.rpc.StatusRpcException" | "com.alibaba.dubbo.rpc.RpcException" => DUBBO,
        // The status of a Triple call, for which Dubbo's client throws a `StatusRpcException`.
        "io.grpc.StatusRuntimeException" => DUBBO,
        "java.lang.NumberFormatException" => "java.lang.IllegalArgumentException",
        "java.lang.ArrayIndexOutOfBoundsException"
        | "java.lang.StringIndexOutOfBoundsException" => "java.lang.IndexOutOfBoundsException",
        "java.util.concurrent.CancellationException" => "java.lang.IllegalStateException",
        "java.time.format.DateTimeParseException" => "java.time.DateTimeException",
        "java.net.ConnectException" => "java.net.SocketException",
        "java.net.SocketTimeoutException" => "java.io.InterruptedIOException",
        "java.io.UncheckedIOException" => UNCHECKED,
        UNCHECKED
        | "java.io.IOException"
        | "java.sql.SQLException"
        | "java.text.ParseException"
        | "java.lang.ClassNotFoundException"
        | "java.lang.InterruptedException"
        | "java.util.concurrent.ExecutionException"
        | "java.util.concurrent.TimeoutException" => CHECKED,
        _ if class.starts_with("java.") && class.ends_with("Error") => ERROR,
        _ if class.starts_with("java.io.") || class.starts_with("java.net.") => {
            "java.io.IOException"
        }
        _ if class.starts_with("java.sql.") => "java.sql.SQLException",
        _ => UNCHECKED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exception_matches_its_superclasses() {
        let superclasses = Superclasses::new([
            ("com.x.NoFunds", "com.x.BizException"),
            ("com.x.Refused", CHECKED),
            ("com.x.Cycle", "com.x.Cycle"),
        ]);
        let cases = [
            ("com.x.NoFunds", "com.x.BizException", true),
            ("com.x.NoFunds", UNCHECKED, true),
            ("com.x.BizException", "com.x.NoFunds", false),
            ("com.x.Refused", UNCHECKED, false),
            ("com.x.Refused", CHECKED, true),
            ("com.x.Cycle", UNCHECKED, false),
            ("io.grpc.StatusRuntimeException", DUBBO, true),
            ("java.net.UnknownHostException", "java.io.IOException", true),
            ("java.sql.SQLTimeoutException", UNCHECKED, false),
            ("java.lang.OutOfMemoryError", CHECKED, false),
            ("java.lang.OutOfMemoryError", ERROR, true),
        ];

        for (class, ancestor, is_match) in cases {
            let exception = superclasses.exception(class, "");
            assert_eq!(exception.is_a(ancestor), is_match, "{class} and {ancestor}");
        }
    }
}
