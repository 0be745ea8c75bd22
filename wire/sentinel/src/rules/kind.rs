//! The kinds of rule, with their names and fields.
//!
//! Sources: `alibaba/Sentinel:sentinel-core/.../slots/block/*/*Rule.java`,
//! `sentinel-extension/sentinel-parameter-flow-control/.../ParamFlowRule.java` and
//! `sentinel-adapter/sentinel-api-gateway-adapter-common/.../{rule,api}`.

use std::str::FromStr;

use serde_json::Value as Json;

use super::RuleError;

/// A kind of rule. Kinds are ordered so that API groups precede the gateway rules that use them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RuleKind {
    /// Limits the calls of a resource.
    Flow,
    /// A circuit breaker.
    Degrade,
    /// Limits the calls for each value of an argument.
    Param,
    /// Limits the whole process.
    System,
    /// Allows or denies callers.
    Authority,
    /// A named set of URL patterns in a gateway.
    ApiGroup,
    /// Limits a route or an API group of a gateway.
    Gateway,
}

impl RuleKind {
    /// All kinds, in order.
    pub const ALL: [Self; 7] = [
        Self::Flow,
        Self::Degrade,
        Self::Param,
        Self::System,
        Self::Authority,
        Self::ApiGroup,
        Self::Gateway,
    ];

    /// Returns the key of this kind in a rule file. The gateway kinds have the names of Spring
    /// Cloud Alibaba's `rule-type`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Flow => "flow",
            Self::Degrade => "degrade",
            Self::Param => "param",
            Self::System => "system",
            Self::Authority => "authority",
            Self::ApiGroup => "gw-api-group",
            Self::Gateway => "gw-flow",
        }
    }

    /// Returns whether only Sentinel's gateway adapters enforce this kind.
    pub fn is_for_gateways(self) -> bool {
        matches!(self, Self::ApiGroup | Self::Gateway)
    }

    /// Returns whether a rule of this kind has the field. `shadow` is Diwan's own field.
    pub(super) fn has_field(self, field: &str) -> bool {
        let kind_fields = match self {
            Self::Flow => {
                "grade count strategy refResource controlBehavior warmUpPeriodSec \
                 maxQueueingTimeMs clusterMode clusterConfig"
            }
            Self::Degrade => {
                "grade count timeWindow minRequestAmount slowRatioThreshold statIntervalMs"
            }
            Self::Param => {
                "grade paramIdx count controlBehavior maxQueueingTimeMs burstCount durationInSec \
                 paramFlowItemList clusterMode clusterConfig"
            }
            Self::System => "highestSystemLoad highestCpuUsage qps avgRt maxThread",
            Self::Authority => "strategy",
            Self::ApiGroup => "apiName predicateItems",
            Self::Gateway => {
                "resource resourceMode grade count intervalSec controlBehavior burst \
                 maxQueueingTimeoutMs paramItem shadow"
            }
        };

        let is_common = matches!(field, "id" | "resource" | "limitApp" | "regex" | "shadow");
        is_common && !self.is_for_gateways()
            || kind_fields
                .split(' ')
                .any(|kind_fields| kind_fields == field)
    }

    /// Infers the kind of a rule from its fields. Returns `None` if it has no distinctive field.
    pub(super) fn infer_from_fields(rule: &Json) -> Option<Self> {
        let rule = rule.as_object()?;
        let has_value = |field: &str| rule.get(field).is_some_and(|value| !value.is_null());

        let distinctive = [
            (Self::ApiGroup, "apiName"),
            (Self::Param, "paramIdx"),
            (Self::Degrade, "timeWindow"),
            (
                Self::Gateway,
                "resourceMode intervalSec burst maxQueueingTimeoutMs paramItem",
            ),
            (
                Self::System,
                "highestSystemLoad highestCpuUsage qps avgRt maxThread",
            ),
            (Self::Flow, "warmUpPeriodSec refResource"),
        ];

        let mut distinctive = distinctive.into_iter();
        if let Some((kind, _)) = distinctive.find(|(_, fields)| fields.split(' ').any(has_value)) {
            // A system rule has no resource, so this is another kind with a wrong field.
            return (kind != Self::System || !has_value("resource")).then_some(kind);
        }

        // A flow rule with a misspelt `count` must not become an allow list.
        let is_authority = has_value("limitApp")
            && rule["limitApp"] != "default"
            && rule.keys().all(|field| Self::Authority.has_field(field));
        is_authority.then_some(Self::Authority)
    }
}

impl FromStr for RuleKind {
    type Err = RuleError;

    fn from_str(name: &str) -> Result<Self, RuleError> {
        // This is Spring Cloud Alibaba's name.
        if name == "param-flow" {
            return Ok(Self::Param);
        }
        let kind = Self::ALL.into_iter().find(|kind| kind.name() == name);
        kind.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            RuleError::whole(format!("unknown rule kind {name:?}: expected {names}"))
        })
    }
}
