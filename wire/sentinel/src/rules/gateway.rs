//! Validation of the rules that only Sentinel's gateway adapters enforce.
//!
//! Sources: `alibaba/Sentinel:sentinel-adapter/sentinel-api-gateway-adapter-common/.../`
//! `GatewayRuleManager.java`, `GatewayApiDefinitionManager.java` and
//! `SentinelGatewayConstants.java`.

use super::{Fields, RuleError};

/// The lowest `parseStrategy` that reads a named header, URL parameter or cookie.
const NAMED_STRATEGY_MIN: i32 = 2;

pub(super) fn validate_gateway_rule(rule: &Fields<'_>) -> Result<(), RuleError> {
    rule.required_text("resource")?;
    rule.enum_constant("resourceMode", 0, 1)?;
    rule.enum_constant("grade", 1, 1)?;
    rule.number_at_least("count", 0.0, 0.0)?;
    rule.positive_integer("intervalSec", 1)?;
    rule.integer("controlBehavior", 0, 0)?;
    rule.integer("burst", 0, 0)?;
    rule.integer("maxQueueingTimeoutMs", 500, 0)?;
    rule.flag("shadow", false)?;

    if let Some(item) = rule.object("paramItem")? {
        if item.enum_constant("paramItem.parseStrategy", 0, 4)? >= NAMED_STRATEGY_MIN {
            item.required_text("paramItem.fieldName")?;
        }
        item.text("paramItem.pattern")?;
        item.enum_constant("paramItem.matchStrategy", 0, 3)?;
    }
    Ok(())
}

pub(super) fn validate_api_group(group: &Fields<'_>) -> Result<(), RuleError> {
    group.required_text("apiName")?;
    if group.get("predicateItems").is_none() {
        return Err(group.missing("predicateItems"));
    }
    for item in group.objects("predicateItems")? {
        item.required_text("predicateItems.pattern")?;
        item.enum_constant("predicateItems.matchStrategy", 0, 2)?;
    }
    Ok(())
}
