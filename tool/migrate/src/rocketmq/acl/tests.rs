use proptest::prelude::*;
use serde_json::json;

use super::rules::{Right, Rule, pattern_covers};
use super::*;

fn existing_names() -> ExistingNames<'static> {
    ExistingNames {
        topics: vec!["orders", "orders-eu", "salaries"],
        groups: vec!["audit", "billing"],
    }
}

const FILE: &str = "
globalWhiteRemoteAddresses: [10.0.0.*]
accounts:
  - {accessKey: root, secretKey: 12345678, admin: true}
  - accessKey: shop
    secretKey: shop-secret
    whiteRemoteAddress:
    defaultTopicPerm: PUB|SUB
    defaultGroupPerm: DENY
    topicPerms: [salaries=SUB, 'orders*=DENY']
    groupPerms: [billing=SUB, audit=SUB, audit=PUB]
  - {accessKey: idle, secretKey: idle-secret}
  - {accessKey: spaced, secretKey: two words, defaultTopicPerm: PUB}
";

#[test]
fn a_plain_acl_file_becomes_lines_of_the_users_file() {
    let file = version_1::parse_acl_file(FILE).unwrap();
    assert!(file.has_global_addresses);

    let mut plan = AccessKeyPlan {
        path: Some(PathBuf::new()),
        lines: [("root".to_owned(), "other admin".to_owned())].into(),
        ..AccessKeyPlan::default()
    };
    plan.compare(file.accounts, &existing_names(), false);

    assert_eq!(
        Vec::from_iter(plan.lines.values()),
        [
            "other admin",
            "shop-secret consume:* consume:salaries group:billing send:RMQ_SYS_TRACE_TOPIC \
             send:orders send:orders-eu"
        ]
    );

    let remaining = Vec::from_iter(
        plan.remaining
            .iter()
            .map(|finding| (&*finding.name, &finding.state)),
    );
    assert!(matches!(
        remaining[..],
        [
            ("shop", State::Omitted(_)),
            ("idle", State::Omitted(_)),
            ("root", State::ChangedOnTarget),
            ("spaced", State::Failed(_)),
        ]
    ));
}

#[test]
fn an_invalid_acl_file_is_rejected_with_its_line() {
    for (text, line, expected) in [
        ("other: 1", 1, "the key accounts"),
        ("\naccounts: 1", 2, "a list"),
        ("accounts:\n- accessKey: a", 2, "secretKey"),
        (
            "accounts:\n- accessKey: a\n  secretKey: b\n  topicPerms: [t]",
            4,
            "NAME=PERMISSION",
        ),
    ] {
        let error = version_1::parse_acl_file(text).err();
        assert_eq!(error, Some(AclFileError::Content(line, expected)));
    }
}

#[test]
fn policies_keep_their_precedence() {
    let entry = |resource: &str, action: &str, decision: &str| json!({"resource": resource, "actions": [action], "decision": decision});
    let mut office = entry("Group:audit", "Sub", "Allow");
    office["sourceIps"] = json!(["10.0.0.0/8"]);

    let acls = json!([
        {"subject": "User:other", "policies": [{"entries": [entry("*", "All", "Allow")]}]},
        {"subject": "User:a", "policies": [
            {"policyType": "Default", "entries": [entry("Topic:orders", "Pub", "Deny")]},
            {"policyType": "Custom", "entries": [
                entry("Topic:*", "Sub", "Allow"),
                entry("Topic:orders*", "Sub", "Deny"),
                entry("Topic:orders-eu", "Sub", "Allow"),
                entry("Topic:ord*", "Pub", "Allow"),
                entry("Group:billing", "All", "Allow"),
                office,
            ]},
        ]},
    ]);

    let mut account = version_2::fuzz_account(acls.to_string().as_bytes()).unwrap();
    assert_eq!(
        account.users_file_definition(&existing_names()).unwrap(),
        "secret consume:orders-eu consume:salaries group:billing send:ord*"
    );
    assert_eq!(account.omissions.len(), 3, "{:?}", account.omissions);
}

proptest! {
    #[test]
    fn permissions_never_exceed_the_rules_and_equal_them_for_existing_names(
        rules in prop::collection::vec(("[ab]{1,2}|[ab]{0,2}\\*", any::<bool>()), 0..6),
        existing in prop::collection::vec("[ab]{1,3}", 0..5),
        name in "[ab]{1,3}",
    ) {
        let first = rules.iter().find(|(pattern, _)| pattern_covers(pattern, &name));
        let is_allowed = first.is_some_and(|(_, allows)| *allows);
        let rules = rules.into_iter().map(|(pattern, allows)| Rule { right: Right::Send, pattern, allows });
        let mut account = Account { rules: rules.collect(), ..Account::default() };
        let names = ExistingNames { topics: existing.iter().map(String::as_str).collect(), groups: vec![] };
        let permissions = account.permissions(&names);
        let is_granted = permissions.iter().any(|it| pattern_covers(it, &format!("send:{name}")));
        prop_assert!(is_allowed || !is_granted);
        if existing.contains(&name) || account.omissions.is_empty() {
            prop_assert_eq!(is_granted, is_allowed);
        }
    }

    #[test]
    fn a_changed_acl_file_causes_no_panic(at: prop::sample::Index, byte: u8) {
        let mut data = FILE.as_bytes().to_vec();
        data[at.index(FILE.len())] = byte;
        fuzz_acl_conversion(&data);
    }
}
