//! Fuzz target of this crate, run on seeds by the test suite and by cargo-fuzz from `fuzz/`.

use bytes::Bytes;
use diwan_service_host::Service as _;

use crate::state::{Broker, Command, StoredMessage};

/// Fuzzes the decoders of log entries, command results, snapshots and client handles.
pub fn fuzz_log(data: &[u8]) {
    let entry = Bytes::copy_from_slice(data);
    let commands = Broker::decode(&entry);
    assert!(commands.len() <= data.len() / 8 + 1);
    let is_small = |command: &&Command| !matches!(command, Command::Put(_) | Command::Move(_));
    let small: Vec<Command> = commands.iter().filter(is_small).cloned().collect();
    assert_eq!(Broker::decode(&Broker::encode(&small)), small);
    for at in (0..data.len()).step_by(16) {
        let _ = StoredMessage::read(&entry, at);
    }
    let answers = Broker::decode_answers(data);
    assert_eq!(
        Broker::decode_answers(&Broker::encode_answers(&answers)),
        answers
    );
    let _ = crate::state::read_snapshot(&mut &data[..]);
    crate::api::fuzz_handles(&String::from_utf8_lossy(data));
}

/// Returns a valid log entry, snapshot and receipt handle as fuzz seeds.
pub fn seeds() -> Vec<Vec<u8>> {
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
    seeds.push(b"MSBnIHQgMSAyIDM".to_vec());
    seeds
}
