use diwan_wire_hessian::Encoder;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::attachments::Entries;
use crate::client::Provider;

const PROVIDERS: [&str; 4] = [
    "10.0.0.1:1?region=east",
    "10.0.0.2:2?region=west&env=blue",
    "10.0.1.3:3?region=west",
    "10.0.1.4:4?region=east&dubbo.tag=gray",
];

fn consumer_parameters() -> Parameters {
    let parameters = [
        ("application", "front"),
        ("host", "10.0.0.9"),
        ("interface", "com.x.Shop"),
        ("region", "west"),
    ];
    parameters
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
}

fn parse_rules(key: &str, text: &str) -> Rules {
    Rules(
        Rule::parse(key, text)
            .unwrap()
            .map(Arc::new)
            .into_iter()
            .collect(),
    )
}

/// Returns the ports of the providers to which `find("tea", 42)` may go.
fn routed_ports(rules: &Rules, attachments: &str) -> String {
    let entries = attachments
        .split(' ')
        .filter_map(|pair| pair.split_once('='));
    let entries: Vec<_> = entries
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();

    let call = RoutedCall {
        method: "find",
        entries: Entries(&entries),
        arguments: Some(&|encoder: &mut Encoder<'_>| {
            encoder.str("tea");
            encoder.int(42);
        }),
    };

    let providers = PROVIDERS.map(|url| Provider::parse(url).unwrap());
    let mut candidates = providers.iter().enumerate().collect();
    rules.route(&consumer_parameters(), &call, &mut candidates);
    candidates
        .iter()
        .map(|(_, provider)| provider.addr.port().to_string())
        .collect()
}

#[test]
fn tags_select_providers_as_in_dubbo() {
    let by_address = "tags:\n- name: canary\n  addresses: ['10.0.0.1:1', '10.0.1.1-3']\n- name: gone\n  addresses: [10.9.9.9]";
    let forced = format!("force: true\n{by_address}");
    let disabled = format!("enabled: false\n{by_address}");
    let by_match = "configVersion: v3.0\ntags:\n- name: blue\n  match:\n  - key: env\n    value: {regex: 'bl.*'}";

    for (rule, attachments, ports) in [
        ("", "", "123"),
        ("", "dubbo.tag=gray", "4"),
        ("", "dubbo.tag=other", "123"),
        ("", "dubbo.tag=other dubbo.force.tag=true", ""),
        (by_address, "", "2"),
        (by_address, "dubbo.tag=canary", "13"),
        (by_address, "dubbo.tag=canary|team", "13"),
        (by_address, "dubbo.tag=gray", "4"),
        (by_address, "dubbo.tag=gone", "2"),
        (&forced, "dubbo.tag=gone", ""),
        (&disabled, "", "123"),
        (by_match, "", "13"),
        (by_match, "dubbo.tag=blue", "2"),
    ] {
        assert_eq!(
            routed_ports(&parse_rules(TAGS, rule), attachments),
            ports,
            "{rule} {attachments}"
        );
    }
}

#[test]
fn conditions_select_providers_as_in_dubbo() {
    for (condition, is_forced, ports) in [
        ("=> host != 10.0.0.2", false, "13"),
        ("method = fi*,list => region = east", false, "1"),
        ("method != find => region = east", false, "123"),
        (
            "consumer.host = 10.0.0.* & application = front => provider.port = 2,3",
            false,
            "23",
        ),
        ("=> region = $region & address != *:3", false, "2"),
        (
            "arguments[0] = tea & arguments[1] = 1~50 => port = 1",
            false,
            "1",
        ),
        ("arguments[1] = 43~ => port = 1", false, "123"),
        ("attachments[tenantId] = t1 => env = blue", false, "2"),
        ("=> env != green", false, "2"),
        ("=> region = north", false, "123"),
        ("=> region = north", true, ""),
        ("application = front =>", false, ""),
    ] {
        let rule = format!("\u{feff}force: {is_forced}\r\nconditions:\r\n- '{condition}'\r\n");
        assert_eq!(
            routed_ports(&parse_rules(CONDITIONS, &rule), "tenantId=t1"),
            ports,
            "{condition}"
        );
    }

    let weighted = "configVersion: v3.1\nconditions:\n- from: {match: method=find}\n  to:\n  \
        - {match: region=east, weight: 0}\n  - {match: region=north}\n  - {match: region=west}";
    assert_eq!(routed_ports(&parse_rules(CONDITIONS, weighted), ""), "23");
}

#[test]
fn overrides_apply_to_their_side() {
    // A row has the service or application that owns the rule, the rule's conditions, and whether
    // it applies. `front` is the consumer's application, and `shop` is the provider's.
    for (owner, item, applies) in [
        ("com.x.Shop::", "side: consumer", true),
        (
            "com.x.Shop::",
            "side: consumer, applications: [back]",
            false,
        ),
        (
            "com.x.Shop::",
            "side: consumer, addresses: [10.0.0.9], providerAddresses: ['10.0.0.1:1']",
            true,
        ),
        (
            "com.x.Shop::",
            "side: provider, addresses: ['10.0.0.1:2']",
            false,
        ),
        (
            "com.x.Shop::",
            "side: provider, addresses: ['0.0.0.0:1']",
            true,
        ),
        (
            "com.x.Shop::",
            "side: provider, type: weight, enabled: false",
            false,
        ),
        ("front", "side: consumer, services: [com.x.Shop]", true),
        ("front", "side: provider", false),
        (
            "shop",
            "side: provider, match: {address: {cird: 10.0.0.0/24}}",
            true,
        ),
        (
            "shop",
            "side: provider, match: {service: {oneof: [{prefix: org.}]}}",
            false,
        ),
    ] {
        let rule = format!("configs:\n- {{{item}, parameters: {{weight: 7}}}}");
        let mut provider = Record {
            host: "10.0.0.1".to_owned(),
            port: 1,
            parameters: [("application".to_owned(), "shop".to_owned())].into(),
        };

        parse_rules(&format!("{owner}{OVERRIDES}"), &rule)
            .apply_overrides(&consumer_parameters(), &mut provider);
        assert_eq!(provider.get("weight") == "7", applies, "{owner} {item}");
    }
}

#[test]
fn an_override_for_consumers_tags_their_calls() {
    let rule = "configs: [{side: consumer, parameters: {dubbo.tag: gray}}]";
    let rules = parse_rules(&format!("front{OVERRIDES}"), rule);
    let mut provider = Record::default();
    rules.apply_overrides(&consumer_parameters(), &mut provider);

    assert_eq!(provider.get("dubbo.tag"), "");
    assert_eq!(rules.tag_calls(consumer_parameters())["dubbo.tag"], "gray");
}

#[test]
fn an_invalid_rule_names_its_line() {
    for (key, rule, message) in [
        (
            CONDITIONS,
            "force: true\nconditions:\n- = a => b",
            "line 3: unexpected `=`",
        ),
        (
            CONDITIONS,
            "conditions:\n- a == b",
            "line 2: unexpected `==`",
        ),
        (TAGS, "tags:\n- addresses: []", "line 2: a tag needs a name"),
        (
            OVERRIDES,
            "configs:\n- parameters: {a: 1}",
            "line 2: `side` must be",
        ),
        (
            OVERRIDES,
            "[\"override://0.0.0.0\"]",
            "line 1: expected a YAML object",
        ),
    ] {
        let error = Rule::parse(key, rule).err().unwrap().to_string();

        assert!(error.starts_with(message), "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(64), ..ProptestConfig::default() })]

    #[test]
    fn any_condition_is_rejected_or_selects_a_subset(condition in r"(host|port|=>|[ &!=,~*$1é\[\]]){0,20}") {
        if let Ok(Some(rule)) = Rule::parse(CONDITIONS, &format!("conditions: ['{condition}']")) {
            let ports = routed_ports(&Rules(vec![Arc::new(rule)]), "");
            prop_assert!(ports.chars().all(|port| "123".contains(port)));
        }
    }
}
