//! The ways in which a call of a participant can fail.
//!
//! A node builds its exceptions from this table, and the checker explores the same table. Each
//! failure has the class that Seata's engine would receive from the binding's Java client.

mod superclasses;

pub use superclasses::Superclasses;
pub(crate) use superclasses::is_application_class;

use crate::engine::{Exception, Kind, Status};
use crate::lang::{Service, StatusWhen, Task};
use superclasses::{DUBBO, SOFA, SOFA_ROUTE, SOFA_TIMEOUT, SPRING_ACCESS, SPRING_PACKAGE};

/// A family of protocols whose Java clients throw the same exceptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Binding {
    Bolt,
    /// Dubbo2 and Triple.
    Dubbo,
    Http,
}

impl Binding {
    /// Returns the bindings over which a node may call `service`.
    pub(crate) fn possible_for(service: &Service) -> &'static [Self] {
        let scheme = service.name.split_once("://").map(|(scheme, _)| scheme);
        let is_bean = !service.name.contains(['.', ':', '/']);

        match scheme
            .unwrap_or(&service.kind)
            .to_ascii_lowercase()
            .as_str()
        {
            "http" | "https" | "rest" => &[Self::Http],
            _ if service.method.contains('/') => &[Self::Http],
            // `saga.services` can map the name to a URL with any scheme.
            _ if is_bean => &[Self::Bolt, Self::Dubbo, Self::Http],
            "dubbo" | "tri" | "triple" => &[Self::Dubbo],
            _ => &[Self::Bolt],
        }
    }
}

/// A failure of a call, other than an exception that the participant has thrown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No provider was reachable.
    NoProvider,
    /// The node could not find the service or build the request.
    NotCalled,
    /// The provider was busy, lacked the method, or could not decode the request.
    NotAccepted,
    Timeout,
    /// The connection closed, the response was invalid, or the provider's framework failed.
    Broken,
    /// An HTTP status other than 2xx.
    Status(u16),
}

/// The effect that a failed call can have had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// This attempt had no effect, but an earlier one may have had.
    NoneInThisAttempt,
    /// The participant has decided that the call has no effect.
    Rejected,
    Unknown,
}

/// The statuses for which Spring has a subclass
/// (`spring-projects/spring-framework:spring-web/src/main/java/org/springframework/web/client`).
const STATUS_CLASSES: [(u16, &str); 16] = [
    (409, "Conflict"),
    (400, "BadRequest"),
    (401, "Unauthorized"),
    (403, "Forbidden"),
    (404, "NotFound"),
    (405, "MethodNotAllowed"),
    (406, "NotAcceptable"),
    (410, "Gone"),
    (415, "UnsupportedMediaType"),
    (422, "UnprocessableEntity"),
    (429, "TooManyRequests"),
    (500, "InternalServerError"),
    (501, "NotImplemented"),
    (502, "BadGateway"),
    (503, "ServiceUnavailable"),
    (504, "GatewayTimeout"),
];
/// One status for each further combination of class, kind and effect.
const OTHER_STATUSES: [u16; 6] = [303, 402, 408, 425, 499, 524];

impl Failure {
    /// Returns the failures of a binding. Every other HTTP status is equivalent to one of them.
    pub(crate) fn all_for_binding(binding: Binding) -> impl Iterator<Item = Self> {
        let common = [
            Self::NoProvider,
            Self::NotCalled,
            Self::NotAccepted,
            Self::Timeout,
            Self::Broken,
        ];
        let statuses = STATUS_CLASSES
            .into_iter()
            .map(|(status, _)| status)
            .chain(OTHER_STATUSES)
            .map(Self::Status);

        let statuses = statuses.filter(move |_| binding == Binding::Http);
        common.into_iter().chain(statuses)
    }

    pub(crate) fn effect(self) -> Effect {
        match self {
            Self::NoProvider | Self::NotCalled | Self::NotAccepted => Effect::NoneInThisAttempt,
            Self::Status(408 | 499) => Effect::Unknown,
            // A gateway sends these without asking the participant about earlier attempts.
            Self::Status(401 | 403..=405 | 407 | 421 | 425 | 429) => Effect::NoneInThisAttempt,
            // An idempotency layer sends this while an earlier attempt is still running.
            Self::Status(409) => Effect::NoneInThisAttempt,
            Self::Status(400..=499) => Effect::Rejected,
            Self::Timeout | Self::Broken | Self::Status(_) => Effect::Unknown,
        }
    }

    /// Returns the exception that `task` receives.
    ///
    /// Release 0.2 raised a class without superclasses, so a rule that maps `RuntimeException` to FA
    /// did not apply to a timeout. Such a task still receives that class, because FA would skip the
    /// compensation of a call that may have taken effect.
    pub(crate) fn exception_for_task(
        self,
        task: &Task,
        binding: Binding,
        message: String,
    ) -> Exception {
        let exception = self.exception(binding, message);

        let is_at_risk = task.is_for_update
            && self.effect() == Effect::Unknown
            && is_mapped_to_failed(task, &exception);
        let Some(class) = self.former_class().filter(|_| is_at_risk) else {
            return exception;
        };

        let former = Exception {
            class: class.into(),
            ancestors: Vec::new(),
            ..exception.clone()
        };

        if is_mapped_to_failed(task, &former) {
            exception
        } else {
            former
        }
    }

    /// Returns the exception that the binding's Java client throws.
    pub(crate) fn exception(self, binding: Binding, message: String) -> Exception {
        let mut exception =
            Superclasses::default().exception(&self.exception_class(binding), message);
        exception.kind = self.kind();

        if let Some(former) = self.former_class().filter(|class| !exception.is_a(class)) {
            exception.ancestors.push(former.into());
        }
        exception
    }

    fn kind(self) -> Kind {
        match self {
            Self::NoProvider | Self::NotCalled | Self::NotAccepted => Kind::Connect,
            Self::Timeout | Self::Broken | Self::Status(408 | 499 | 502..=504) => Kind::ReadTimeout,
            // As a network failure, it cannot turn an earlier unknown outcome into FA.
            Self::Status(_) if self.effect() == Effect::NoneInThisAttempt => Kind::ReadTimeout,
            Self::Status(_) => Kind::Business,
        }
    }

    fn exception_class(self, binding: Binding) -> String {
        let class = match (self, binding) {
            // Spring reports these timeouts as client errors, but they are not rejections.
            (Self::Status(408 | 499), _) => SPRING_ACCESS,
            (Self::Status(status), _) => return class_of_status(status),
            (_, Binding::Http) => SPRING_ACCESS,
            (_, Binding::Dubbo) => DUBBO,
            (Self::NoProvider | Self::NotCalled, Binding::Bolt) => SOFA_ROUTE,
            (Self::Timeout, Binding::Bolt) => SOFA_TIMEOUT,
            (Self::NotAccepted | Self::Broken, Binding::Bolt) => SOFA,
        };
        class.to_owned()
    }

    /// Returns the class that release 0.2 raised on every binding, which still matches.
    fn former_class(self) -> Option<&'static str> {
        match self {
            Self::NotCalled => Some(SOFA_ROUTE),
            Self::Status(408 | 502..=504) => Some(SOFA),
            Self::Status(499) => Some("org.springframework.web.client.RestClientResponseException"),
            Self::Status(_) => None,
            _ => Some(SOFA),
        }
    }
}

fn is_mapped_to_failed(task: &Task, exception: &Exception) -> bool {
    let mut rules = task.status.iter();
    let rule = rules
        .find(|rule| matches!(&rule.when, StatusWhen::Exception(class) if exception.is_a(class)));
    rule.is_some_and(|rule| rule.status == Status::Failed)
}

fn class_of_status(status: u16) -> String {
    let class = match status {
        400..=499 => "HttpClientErrorException",
        500..=599 => "HttpServerErrorException",
        _ => "RestClientResponseException",
    };

    match STATUS_CLASSES
        .iter()
        .find(|(candidate, _)| *candidate == status)
    {
        Some((_, subclass)) => format!("{SPRING_PACKAGE}{class}${subclass}"),
        None => format!("{SPRING_PACKAGE}{class}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checker_has_an_equivalent_of_every_status() {
        let row = |failure: Failure| {
            let exception = failure.exception(Binding::Http, String::new());
            (exception, failure.effect())
        };
        let rows: Vec<_> = Failure::all_for_binding(Binding::Http).map(row).collect();

        for status in (100..200).chain(300..1_000) {
            assert!(rows.contains(&row(Failure::Status(status))), "{status}");
        }
    }

    #[test]
    fn a_conflict_does_not_settle_an_earlier_attempt() {
        let exception = |status| Failure::Status(status).exception(Binding::Http, String::new());

        assert!(exception(409).is_of_network());
        assert!(!exception(422).is_of_network());
    }

    #[test]
    fn failures_match_the_classes_of_java_and_of_the_last_release() {
        let spring = |class: &str| format!("{SPRING_PACKAGE}{class}");
        let cases = [
            (Binding::Dubbo, Failure::Timeout, DUBBO.to_owned(), true),
            (Binding::Dubbo, Failure::Timeout, SOFA.into(), true),
            (Binding::Dubbo, Failure::NotCalled, SOFA_ROUTE.into(), true),
            (Binding::Bolt, Failure::Timeout, SOFA_TIMEOUT.into(), true),
            (Binding::Bolt, Failure::Timeout, DUBBO.into(), false),
            (Binding::Http, Failure::Status(503), SOFA.into(), true),
            (
                Binding::Http,
                Failure::Status(499),
                spring("RestClientResponseException"),
                true,
            ),
            (
                Binding::Http,
                Failure::Status(409),
                spring("RestClientResponseException"),
                true,
            ),
            (
                Binding::Http,
                Failure::Status(409),
                spring("HttpClientErrorException"),
                true,
            ),
            (
                Binding::Http,
                Failure::Status(408),
                spring("HttpClientErrorException"),
                false,
            ),
            (
                Binding::Http,
                Failure::Status(500),
                spring("HttpClientErrorException"),
                false,
            ),
        ];

        for (binding, failure, class, is_match) in cases {
            let exception = failure.exception(binding, String::new());
            assert_eq!(exception.is_a(&class), is_match, "{failure:?} and {class}");
            assert!(exception.is_a("java.lang.RuntimeException"), "{failure:?}");
        }
    }
}
