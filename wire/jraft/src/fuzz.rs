//! Fuzz target of this crate. The test suite runs it on seed inputs, and cargo-fuzz runs it from
//! `fuzz/`.

use bytes::{Bytes, BytesMut};

use crate::{Message, SnapshotFiles};

/// Checks that every decodable message survives a round trip. The input is a class name, a zero
/// byte and the content.
pub fn fuzz_messages(data: &[u8]) {
    let class_end = data
        .iter()
        .position(|byte| *byte == 0)
        .unwrap_or(data.len());
    let content = Bytes::copy_from_slice(data.get(class_end + 1..).unwrap_or(&[]));

    if let Ok(files) = SnapshotFiles::read(content.clone()) {
        assert_eq!(SnapshotFiles::read(files.write()).as_ref(), Ok(&files));
    }

    if let Ok(message) = Message::decode(&data[..class_end], content) {
        let mut encoded = BytesMut::new();
        message.encode(&mut encoded);
        assert_eq!(
            Message::decode(&data[..class_end], encoded.freeze()).as_ref(),
            Ok(&message),
            "a decoded message must survive a round trip"
        );
    }
}
