//! Fuzz targets of this crate.

use crate::rules::{self, RuleLists};
use crate::{Body, argument_text, read_reply, read_request};

/// Decodes the input as a response and as a sequence of requests.
pub fn fuzz_tokens(mut data: &[u8]) {
    let _ = read_reply(data);
    let _ = data.get(2..).and_then(read_reply);
    while let Ok(Some((request, length))) = read_request(data) {
        if let Body::Param { values, .. } = &request.body {
            for value in values {
                let _ = argument_text(value);
            }
        }
        data = &data[length..];
    }
}

/// Reads the input as a rule file, and runs every check on its rules.
pub fn fuzz_rule_files(data: &[u8]) {
    let Ok(json) = rules::parse_json(&String::from_utf8_lossy(data)) else {
        return;
    };
    let file = RuleLists::read(&json, None).unwrap_or_else(|_| RuleLists::from_stored(&json));
    for (&kind, list) in &file.lists {
        let _ = rules::find_rule_errors(kind, list);
        let _ = rules::unknown_fields(kind, list);
        let _ = rules::duplicate_flow_ids(kind, list);
        let _ = rules::are_same_rules(list, list);
    }
}

/// Returns the seed corpus of [`fuzz_rule_files`].
pub fn rule_file_seeds() -> Vec<Vec<u8>> {
    let seeds = [
        r#"[{"resource": "r", "count": "5", "clusterMode": true, /* a */ "clusterConfig": {"flowId": 1,}}] // b"#,
        r#"{"success": true, "data": [{"app": "a", "resource": "r", "count": 1, "interval": 2, "intervalUnit": 1,
            "paramItem": {"parseStrategy": 2, "fieldName": "x"}}]}"#,
        r#"{"gw-api-group": [{"apiName": "a", "predicateItems": [{"pattern": "/a", "matchStrategy": 1}]}],
            "param": [{"rule": {"count": 1, "paramFlowItemList": [{"object": "7", "classType": "int", "count": 2}]}}]}"#,
    ];
    seeds.map(|seed| seed.as_bytes().to_vec()).into()
}

/// Returns the seed corpus of [`fuzz_tokens`].
pub fn seeds() -> Vec<Vec<u8>> {
    let ping = b"\0\x14\0\0\0\x07\0\0\0\0\x0bdiwan-check".to_vec();
    let flow = b"\0\x12\0\0\0\x01\x01\0\0\0\0\0\0\x23\x29\0\0\0\x01\x01".to_vec();
    let mut param = b"\0\x20\0\0\0\x01\x02\0\0\0\0\0\0\x23\x8d\0\0\0\x01\0\0\0\x02".to_vec();
    for (text, class) in [("a", "java.lang.String"), ("7", "int")] {
        param.extend(crate::encode_argument(text, class).unwrap_or_default());
    }
    let mut response = Vec::new();
    crate::write_token_response(&mut response, (7, 1), crate::Status::Ok, 3, 0);
    let all_requests = [&ping[..], &flow, &param].concat();
    vec![ping, flow, param, response, all_requests]
}
