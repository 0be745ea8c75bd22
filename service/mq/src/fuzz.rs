//! Fuzz target of this crate, run on seeds by the test suite and by cargo-fuzz from `fuzz/`.

use bytes::Bytes;
use diwan_storage_service_host::Service as _;

use crate::state::{Broker, Command, StoredMessage};

/// Fuzzes the decoders of log entries, command results, snapshots, segment files, client handles,
/// filters and the URL of the tier.
pub fn fuzz_log(data: &[u8]) {
    let entry = Bytes::copy_from_slice(data);
    let commands = Broker::decode(&entry);
    assert!(commands.len() <= data.len() / 8 + 1);
    let is_small = |command: &&Command| !matches!(command, Command::Put(_) | Command::Append(_));
    let small: Vec<Command> = commands.iter().filter(is_small).cloned().collect();
    assert_eq!(Broker::decode(&Broker::encode(&small)), small);

    for offset in (0..data.len()).step_by(16) {
        let _ = StoredMessage::read(&entry, offset);
    }

    let results = Broker::decode_responses(data);
    assert_eq!(
        Broker::decode_responses(&Broker::encode_responses(&results)),
        results
    );

    let _ = crate::state::read_snapshot(&mut &data[..]);
    crate::segment::fuzz_file(data);

    let text = String::from_utf8_lossy(data);
    crate::api::fuzz_handles(&text);
    crate::api::fuzz_filter(&text);
    let _ = text.parse::<diwan_storage_objects::Location>();
}

/// Returns a valid log entry, snapshot, receipt handle and filters as fuzz seeds.
pub fn seed_inputs() -> Vec<Vec<u8>> {
    let commands = [
        Command::NewGroup("g".into()),
        Command::Tick,
        Command::Lock {
            group: "g".into(),
            client: "c".into(),
            queues: vec![("t".into(), 1)],
            ms: 1,
        },
    ];

    let mut seeds = vec![Broker::encode(&commands).to_vec()];
    let mut snapshot = Vec::new();
    // Writing to a `Vec` cannot fail.
    let _ = crate::state::write_snapshot(&Broker::default(), &mut snapshot);
    seeds.push(snapshot);

    let table = r#"{"at":9,"rows":1025,"first_keys":[1,7]}"#;
    let run = r#"{"topic":"t","queue":0,"offsets":{"start":3,"end":5},"row":0}"#;
    let tables = format!(r#""records":{table},"placements":{table},"keys":{table}"#);
    let head = r#""name":"1-2","message_bytes":5,"blocks":[[0,5]]"#;
    seeds.push(format!(r#"{{{head},"runs":[{run}],{tables}}}"#).into_bytes());

    seeds.push(b"s3://b/p?endpoint=http://h:1&region=r".to_vec());
    seeds.push(b"MSBnIHQgMSAyIDM".to_vec());

    for filter in [
        "(n BETWEEN -1 AND 2.5e1 OR s IN ('a', 'it''s')) AND NOT (x IS NULL) -- c\n",
        "s NOT STARTSWITH 'a' /* c */ OR n >= 3000000000L AND x <> TRUE",
    ] {
        seeds.push(format!("{filter}\0n\u{1}7\u{2}s\u{1}ab\u{2}x\u{1}1.5\u{2}").into_bytes());
    }
    seeds
}
