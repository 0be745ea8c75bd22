//! Tests with real client messages and with malformed ones.
#![allow(clippy::unwrap_used, reason = "tests")]

use diwan_wire_nacos::{
    Code, Failure, Instance, ListeningError, Metadata, Payload, Request, RequestError,
    read_listening, response_payload, write_changed,
};
use proptest::prelude::*;

fn parse_request(class: &str, json: &str) -> Result<Request, RequestError> {
    Request::read(&Payload::new(class, json.into()))
}

#[test]
fn missing_and_null_fields_get_defaults() {
    let json = r#"{"requestId":"1","listen":true,"configListenContexts":[{"group":"g","md5":null,"dataId":"d"}]}"#;
    let Request::ConfigListen(listen) = parse_request("ConfigBatchListenRequest", json).unwrap()
    else {
        panic!();
    };
    let context = &listen.config_listen_contexts[0];
    assert_eq!(
        (&*context.data_id, &*context.md5, &*context.tenant),
        ("d", "", "")
    );

    let json = r#"{"type":"registerInstance","instance":{"ip":"10.0.0.1","port":80,"metadata":{"a":null}}}"#;
    let Request::Instance(registration) = parse_request("InstanceRequest", json).unwrap() else {
        panic!();
    };
    assert!(registration.instance.healthy && registration.instance.ephemeral);
    assert_eq!(registration.instance.metadata["a"], None);
}

#[test]
fn errors_name_the_invalid_request_class() {
    let malformed = parse_request("ConfigQueryRequest", r#"{"dataId":7}"#).unwrap_err();
    assert!(
        malformed
            .to_string()
            .starts_with("ConfigQueryRequest: invalid type")
    );

    let unknown = parse_request("McpRequest", "{}").unwrap_err();
    assert!(unknown.to_string().contains("McpRequest"));
    assert!(matches!(
        Request::read(&Payload::default()),
        Err(RequestError::NoClass)
    ));

    let deep = "[".repeat(100_000);
    assert!(parse_request("ConfigQueryRequest", &deep).is_err());
}

#[test]
fn responses_have_both_a_result_code_and_a_success_flag() {
    let success = response_payload("HealthCheckResponse", Ok(()));
    assert_eq!(
        std::str::from_utf8(success.json()).unwrap(),
        r#"{"resultCode":200,"errorCode":0,"success":true}"#
    );
    let failure = Failure::new(Code::NotFound, "config data not exist");
    let error_response = response_payload::<()>("ConfigQueryResponse", Err(failure));
    assert_eq!(
        std::str::from_utf8(error_response.json()).unwrap(),
        r#"{"resultCode":500,"errorCode":300,"message":"config data not exist","success":false}"#
    );
}

#[test]
fn key_list_is_parsed_completely_or_rejected() {
    let keys = read_listening("a\u{2}g\u{2}m\u{1}b\u{2}g\u{2}\u{2}t\u{1}").unwrap();
    assert_eq!((keys.len(), keys[1].tenant.as_deref()), (2, Some("t")));
    assert_eq!(write_changed(&keys), "a\u{2}g\u{1}b\u{2}g\u{2}t\u{1}");

    let result = read_listening("a\u{2}g\u{2}m\u{1}b\u{2}g\u{1}");
    assert_eq!(
        result,
        Err(ListeningError::Parts {
            number: 2,
            parts: 2
        })
    );

    assert_eq!(
        read_listening(&"a\u{2}g\u{2}\u{1}".repeat(10_001)),
        Err(ListeningError::TooMany)
    );
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_request_causes_a_panic(class in "(Config(Query|Publish|BatchListen)|Instance|Subscribe.{0,3})Request", json in any::<Vec<u8>>()) {
        let _ = Request::read(&Payload::new(&class, json));
    }

    #[test]
    fn instances_round_trip(ip in ".*", port: u16, hundredths in 0..10_000_u32, keys in prop::collection::btree_map(".*", prop::option::of(".*"), 0..4)) {
        let weight = f64::from(hundredths) / 100.0;
        let instance = Instance { ip, port, weight, metadata: keys, ..Instance::default() };
        let json = serde_json::to_string(&instance).unwrap();
        prop_assert_eq!(serde_json::from_str::<Instance>(&json).unwrap(), instance);
    }

    #[test]
    fn payloads_round_trip(class in ".*", json in any::<Vec<u8>>()) {
        let payload = Payload::new(&class, json);
        let bytes = prost::Message::encode_to_vec(&payload);
        prop_assert_eq!(&<Payload as prost::Message>::decode(&bytes[..]).unwrap(), &payload);
        let class = payload.metadata.map(|Metadata { r#type, .. }| r#type);
        prop_assert!(class.is_some());
    }
}
