//! Tests with real client messages and with malformed ones.
#![allow(clippy::unwrap_used, reason = "tests")]

use diwan_nacos::{
    Code, Failure, Instance, ListeningError, Metadata, Payload, Request, RequestError,
    read_listening, response, write_changed,
};
use proptest::prelude::*;

fn request(class: &str, json: &str) -> Result<Request, RequestError> {
    Request::read(&Payload::new(class, json.into()))
}

#[test]
fn what_is_missing_or_null_is_empty() {
    let json = r#"{"requestId":"1","listen":true,"configListenContexts":[{"group":"g","md5":null,"dataId":"d"}]}"#;
    let Request::ConfigListen(listen) = request("ConfigBatchListenRequest", json).unwrap() else {
        panic!();
    };
    let context = &listen.config_listen_contexts[0];
    assert_eq!(
        (&*context.data_id, &*context.md5, &*context.tenant),
        ("d", "", "")
    );
    let json = r#"{"type":"registerInstance","instance":{"ip":"10.0.0.1","port":80,"metadata":{"a":null}}}"#;
    let Request::Instance(one) = request("InstanceRequest", json).unwrap() else {
        panic!();
    };
    assert!(one.instance.healthy && one.instance.ephemeral);
    assert_eq!(one.instance.metadata["a"], None);
}

#[test]
fn what_is_no_request_is_named() {
    let malformed = request("ConfigQueryRequest", r#"{"dataId":7}"#).unwrap_err();
    assert!(
        malformed
            .to_string()
            .starts_with("ConfigQueryRequest: invalid type")
    );
    let unknown = request("McpRequest", "{}").unwrap_err();
    assert!(unknown.to_string().contains("McpRequest"));
    assert!(matches!(
        Request::read(&Payload::default()),
        Err(RequestError::NoClass)
    ));
    let deep = "[".repeat(100_000);
    assert!(request("ConfigQueryRequest", &deep).is_err());
}

#[test]
fn answers_say_whether_they_are_good_for_every_client() {
    let good = response("HealthCheckResponse", Ok(()));
    assert_eq!(
        std::str::from_utf8(good.json()).unwrap(),
        r#"{"resultCode":200,"errorCode":0,"success":true}"#
    );
    let failure = Failure::new(Code::NotFound, "config data not exist");
    let bad = response::<()>("ConfigQueryResponse", Err(failure));
    assert_eq!(
        std::str::from_utf8(bad.json()).unwrap(),
        r#"{"resultCode":500,"errorCode":300,"message":"config data not exist","success":false}"#
    );
}

#[test]
fn a_list_of_keys_is_read_whole_or_refused() {
    let keys = read_listening("a\u{2}g\u{2}m\u{1}b\u{2}g\u{2}\u{2}t\u{1}").unwrap();
    assert_eq!((keys.len(), keys[1].tenant.as_deref()), (2, Some("t")));
    assert_eq!(write_changed(&keys), "a\u{2}g\u{1}b\u{2}g\u{2}t\u{1}");
    let broken = read_listening("a\u{2}g\u{2}m\u{1}b\u{2}g\u{1}");
    assert_eq!(
        broken,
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
    fn nothing_that_comes_panics(class in "(Config(Query|Publish|BatchListen)|Instance|Subscribe.{0,3})Request", json in any::<Vec<u8>>()) {
        let _ = Request::read(&Payload::new(&class, json));
    }

    #[test]
    fn instances_come_back(ip in ".*", port: u16, hundredths in 0..10_000_u32, keys in prop::collection::btree_map(".*", prop::option::of(".*"), 0..4)) {
        let weight = f64::from(hundredths) / 100.0;
        let instance = Instance { ip, port, weight, metadata: keys, ..Instance::default() };
        let json = serde_json::to_string(&instance).unwrap();
        prop_assert_eq!(serde_json::from_str::<Instance>(&json).unwrap(), instance);
    }

    #[test]
    fn payloads_come_back(class in ".*", json in any::<Vec<u8>>()) {
        let payload = Payload::new(&class, json);
        let bytes = prost::Message::encode_to_vec(&payload);
        prop_assert_eq!(&<Payload as prost::Message>::decode(&bytes[..]).unwrap(), &payload);
        let class = payload.metadata.map(|Metadata { r#type, .. }| r#type);
        prop_assert!(class.is_some());
    }
}
