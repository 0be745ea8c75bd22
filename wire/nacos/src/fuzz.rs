//! Fuzz target of this crate. The test suite runs it on seed inputs, and cargo-fuzz runs it from
//! `fuzz/`.

use prost::Message as _;

use crate::{Parameters, Payload, Request, read_listening, write_changed};

/// Parses the input as a gRPC payload and as a long-poll body, and checks that a payload survives a
/// round trip.
pub fn fuzz_messages(data: &[u8]) {
    if let Ok(payload) = Payload::decode(data) {
        // Parsing may fail, but must not panic.
        let _ = Request::read(&payload);
        assert_eq!(Payload::decode(&payload.encode_to_vec()[..]), Ok(payload));
    }

    let parameter = String::from_utf8_lossy(data);
    let _ = crate::read_beat(&parameter);
    let _ = crate::read_instances(&parameter);
    let _ = crate::read_metadata(&parameter);

    let text = Parameters::new(None, data)
        .get("Listening-Configs")
        .to_owned();
    if let Ok(keys) = read_listening(&text) {
        let changed_keys = write_changed(&keys);
        assert!(changed_keys.len() <= text.len() + 1);
    }
}

/// Returns typical client requests as the seed corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let requests = [
        (
            "ConfigQueryRequest",
            r#"{"dataId":"d","group":"g","tenant":""}"#,
        ),
        (
            "ConfigPublishRequest",
            r#"{"dataId":"d","group":"g","content":"a: 1","additionMap":{"type":"yaml","betaIps":null}}"#,
        ),
        (
            "ConfigBatchListenRequest",
            r#"{"listen":true,"configListenContexts":[{"dataId":"d","group":"g","md5":"x"}]}"#,
        ),
        (
            "InstanceRequest",
            r#"{"type":"registerInstance","serviceName":"s","instance":{"ip":"10.0.0.1","port":80,"weight":1.5,"metadata":{"a":"b"}}}"#,
        ),
        (
            "ReleaseMcpServerRequest",
            r#"{"serverSpecification":{"name":"s","versionDetail":{"version":"1"},"remoteServerConfig":{"exportPath":"/sse"},"icons":[]},"endpointSpecification":{"type":"DIRECT","data":{"port":"80"}}}"#,
        ),
        (
            "ReleaseAgentCardRequest",
            r#"{"agentCard":{"name":"a b","version":"1","skills":[{"id":"x"}],"provider":null},"setAsLatest":true}"#,
        ),
        (
            "ConfigFuzzyWatchRequest",
            r#"{"groupKeyPattern":"public>>g*>>*","receivedGroupKeys":["d+g+public"],"watchType":"WATCH"}"#,
        ),
    ];

    let messages = requests.map(|(class, json)| Payload::new(class, json.into()).encode_to_vec());
    let poll = b"Listening-Configs=d%02g%02m%01e%02g%02%02t%01".to_vec();
    let beat = br#"{"ip":"127.0.0.1","port":"80","cluster":"a","metadata":{"a":1}}"#.to_vec();
    messages.into_iter().chain([poll, beat]).collect()
}
