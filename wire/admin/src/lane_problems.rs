//! The warnings in a lane's status, in a form that the console can translate.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A reason why a lane may not work as its definition suggests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LaneProblem {
    pub kind: LaneProblemKind,
    /// The node, service, instance, job, expression, namespace or number that the kind refers to.
    pub subject: String,
    /// An address, or the cause in English.
    pub detail: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LaneProblemKind {
    MissingNode,
    LaggingNode,
    EmptyBase,
    UnknownSubscribers,
    SharedAddress,
    TwoLanes,
    UnselectedConfiguration,
    StartedOutsideLane,
    RegisteredElsewhere,
    NoConfigurationClient,
    MissingJob,
    NoGateway,
    ConditionWithoutData,
    InvalidCondition,
    IgnoredNamespace,
    DeniedCaller,
    OnlyFallbacks,
    /// A kind from a newer release. Servers never send this value.
    #[default]
    #[serde(other)]
    #[cfg_attr(test, schemars(skip))]
    Unknown,
}

impl LaneProblemKind {
    pub fn about(self, subject: impl fmt::Display) -> LaneProblem {
        self.with_detail(subject, "")
    }

    pub fn with_detail(self, subject: impl fmt::Display, detail: impl fmt::Display) -> LaneProblem {
        LaneProblem {
            kind: self,
            subject: subject.to_string(),
            detail: detail.to_string(),
        }
    }
}

impl fmt::Display for LaneProblem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        use LaneProblemKind as Kind;
        let template = match self.kind {
            Kind::MissingNode => "the node {} {detail}",
            Kind::LaggingNode => "the node {} has not applied the lane",
            Kind::EmptyBase => "the base has no instance of {}",
            Kind::UnknownSubscribers => {
                "members connect from {}, where subscribers such as SOFARPC's have no address of \
                 their own and call the base"
            }
            Kind::SharedAddress => {
                "several processes share {}, because {detail}; only the connections that match a \
                 selector are in the lane"
            }
            Kind::TwoLanes => "{} is in two lanes, so it receives no work",
            Kind::UnselectedConfiguration => {
                "{} may have started with the base's configuration: select it by its address, or \
                 give its configuration client the label"
            }
            Kind::StartedOutsideLane => {
                "{} has started before it was a member, and may still use the base's \
                 configuration: restart it"
            }
            Kind::RegisteredElsewhere => {
                "{} has registered from {detail}, and gets the lane's configuration only if a \
                 selector matches its client there"
            }
            Kind::NoConfigurationClient => {
                "{} has no connected configuration client with its address or name, so it may lack \
                 the lane's configuration"
            }
            Kind::MissingJob => "the job {} does not exist",
            Kind::NoGateway => {
                "no managed proxy or gateway with the starter is running, so nothing applies the \
                 entry rule{}"
            }
            Kind::ConditionWithoutData => "the abort condition has no data for {}",
            Kind::InvalidCondition => "the abort condition cannot be evaluated: {}{detail}",
            Kind::IgnoredNamespace => {
                "the figures omit the calls from the namespace and group {}, which has no member"
            }
            Kind::DeniedCaller => {
                "the figures omit the calls from {}, because its account may not register it"
            }
            Kind::OnlyFallbacks => "no request has reached a member; {} fell back to the base",
            Kind::Unknown => "{} {detail}",
        };

        let (before, after) = template.split_once("{}").unwrap_or_default();
        let after = after.replace("{detail}", &self.detail);
        write!(out, "{before}{}{after}", self.subject)
    }
}
