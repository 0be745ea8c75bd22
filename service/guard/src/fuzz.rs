//! Fuzz target of this crate and its seeds.

use diwan_storage_service_host::{Service as _, json};

use crate::share::{DecisionContext, Ledger, TokenDemand};
use crate::state::{
    ClusterRule, Command, FlowConfig, Quotas, RuleText, Ruleset, StoreRules, StoredRuleKind,
};

const SAMPLE_RULES: &str = r#"[{"resource": "r", "count": 20, "clusterMode": true, "clusterConfig": {"flowId": 1, "thresholdType": 1,
    "sampleCount": 10, "windowIntervalMs": 1000}, "paramFlowItemList": [{"object": "a", "classType": "java.lang.String", "count": 7}]}]"#;

/// Feeds `data` to every parser of the token server: commands, process reports, node messages, log
/// entries and snapshots. Any rules and token requests that parse are also run through the ledger.
pub fn fuzz_all(data: &[u8]) {
    crate::api::fuzz_parsers(data);
    let _ = Quotas::decode(data).len();
    if let Ok(quotas) = serde_json::from_slice::<Quotas>(data) {
        let _ = Ruleset::new(&quotas, &StoreRules::default());
    }

    let mut store = StoreRules::default();
    store.update(vec![diwan_service_role::ConfigValue {
        data_id: "fuzz-param-rules".into(),
        content: String::from_utf8_lossy(data).into(),
    }]);
    let _ = Ruleset::new(&Quotas::default(), &store);

    let list: Vec<RuleText> = json::decode(data);
    for kind in [StoredRuleKind::Flow, StoredRuleKind::Param] {
        for rule in ClusterRule::parse_list(kind, &list).0 {
            run_ledger(&rule, &sample_demands(rule.flow_id));
        }
    }

    let demands: Vec<TokenDemand> = json::decode(data);
    for rule in
        ClusterRule::parse_list(StoredRuleKind::Flow, &json::decode(SAMPLE_RULES.as_bytes())).0
    {
        for demand in &demands {
            let flow_id = demand.flow_id;
            let rule = ClusterRule {
                flow_id,
                ..rule.clone()
            };
            run_ledger(&rule, std::slice::from_ref(demand));
        }
    }
}

fn run_ledger(rule: &ClusterRule, demands: &[TokenDemand]) {
    let rules = Ruleset {
        rules: [((rule.kind, rule.flow_id), (rule.clone(), 0))].into(),
        namespaces: vec![("fuzz".into(), FlowConfig::default())],
        ..Ruleset::default()
    };

    let mut ledger = Ledger::default();
    for (step, demand) in (0..).zip(demands.iter().chain(demands)) {
        let context = DecisionContext {
            now_ms: 10_000_000 + step * 37,
            foreign_ms: 0,
            clients: &|_| 3,
        };
        let _ = ledger.decide(&rules, &context, demand);
    }
    let _ = ledger.rule_rates(rule, 20_000_000);
}

/// Returns sample flow and parameter token requests for a rule.
fn sample_demands(flow_id: i64) -> Vec<TokenDemand> {
    let text = |tokens: &str| {
        format!(r#"[{{"flow_id": {flow_id}, "count": 3, "tokens": {tokens}, "wish": 7}}]"#)
    };
    let flow = [false, true].map(|has| text(&format!(r#"{{"Flow": {{"has_priority": {has}}}}}"#)));
    let param = text(r#"{"Param": [[7, 0, 0, 0, 1, 97], []]}"#);
    let texts = flow.into_iter().chain([param]);
    texts
        .flat_map(|text| json::decode(text.as_bytes()))
        .collect()
}

/// Returns valid inputs as fuzz seeds.
pub fn seed_inputs() -> Vec<Vec<u8>> {
    let command = Command::Rollback {
        namespace: "shop".into(),
        revision: Some(7),
    };
    let quotas = r#"{"revision": 7, "namespaces": {"shop": {"rules": {"flow": RULES}, "config": {}, "revision": 7, "changed_ms": 1, "earlier": []}}}"#;

    let texts = [
        SAMPLE_RULES,
        &quotas.replace("RULES", SAMPLE_RULES),
        r#"[{"flow_id": 1, "count": 1, "tokens": {"Flow": {"has_priority": true}}, "wish": 5}]"#,
        r#"{"Ask": {"epoch": 3, "asks": [{"flow_id": 1, "count": 1, "tokens": {"Param": [[0, 0, 0, 0, 7]]}}]}}"#,
        r#"{"Confirm": {"epoch": 3, "clients": {"shop": 2}, "nodes": {"127.0.0.1:8701": "127.0.0.1:18730"}}}"#,
        r#"{"Granted": [{"status": 0, "remaining": 5, "wait_ms": 0, "extra": 3}]}"#,
        r#"{"app": "shop", "process": 7, "revision": 1, "resources": [{"resource": "pay", "pass": 5}], "recorded": [{"resource": "pay", "calls": []}]}"#,
        "type=flow&data=%5B%7B%22resource%22%3A%22pay%22%7D%5D",
        "1797863555000|pay|5|2|5|0|10|1|3|0\n",
    ];

    let texts = texts.iter().map(|text| text.as_bytes().to_vec());
    texts.chain([Quotas::encode(&[command]).to_vec()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_seeds_are_valid_inputs() {
        let seeds = seed_inputs();
        assert_eq!(
            ClusterRule::parse_list(StoredRuleKind::Flow, &json::decode(&seeds[0]))
                .0
                .len(),
            1
        );
        assert!(serde_json::from_slice::<Quotas>(&seeds[1]).is_ok());
        assert_eq!(json::decode::<TokenDemand>(&seeds[2]).len(), 1);
        assert_eq!(Quotas::decode(&seeds[9]).len(), 1);
        seeds.iter().for_each(|seed| fuzz_all(seed));
    }
}
