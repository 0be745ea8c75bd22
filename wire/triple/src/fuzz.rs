//! Fuzz target of this crate. The test suite runs it on seed inputs, and cargo-fuzz runs it from
//! `fuzz/`.

use bytes::Bytes;

use crate::{Deframer, RequestWrapper, ResponseWrapper, Status, frame_message, parse_timeout};

/// Returns the messages of a stream that arrives in chunks of `size` bytes. The first error
/// ends the stream.
fn split_messages(stream: &[u8], size: usize) -> Vec<Bytes> {
    let mut deframer = Deframer::new(1 << 20);
    let mut messages = Vec::new();
    deframer.accept_gzip();
    for chunk in stream.chunks(size) {
        deframer.push(Bytes::copy_from_slice(chunk));
        loop {
            match deframer.next_message() {
                Ok(Some(message)) => messages.push(message),
                Ok(None) => break,
                Err(_) => return messages,
            }
        }
    }
    messages
}

/// Checks that nothing panics, that the messages do not depend on the chunks, and that wrappers
/// survive a round trip.
pub fn fuzz_stream(data: &[u8]) {
    let found = split_messages(data, usize::MAX);
    assert_eq!(found, split_messages(data, 1 + data.len() % 7));

    for message in &found {
        let mut encoded = Vec::new();
        if let Ok(request) = RequestWrapper::read(message) {
            request.write(&mut encoded);
            assert_eq!(RequestWrapper::read(&encoded), Ok(request));
        }

        encoded.clear();
        if let Ok(response) = ResponseWrapper::read(message) {
            response.write(&mut encoded);
            assert_eq!(ResponseWrapper::read(&encoded), Ok(response));
        }
    }

    let _ = parse_timeout(data);
    assert!(Status::read(data, data).encoded_message().is_ascii());
}

/// Returns the seed corpus: a stream of two wrappers, and a timeout.
pub fn seeds() -> Vec<Vec<u8>> {
    let request = RequestWrapper {
        serialization: "hessian4",
        arguments: vec![b"\x02hi", b"\x91"],
        types: vec!["java.lang.String", "int"],
    };
    let message = frame_message(|out| request.write(out));
    vec![message.repeat(2), b"3000m".to_vec()]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::{Code, FramingError, format_timeout};

    #[test]
    fn invalid_frames_are_reported() {
        let limit = 9;
        for (stream, error) in [
            (&[1, 0, 0, 0, 0][..], FramingError::Compressed(1)),
            (
                &[0, 0, 0, 0, 10],
                FramingError::TooLarge { bytes: 10, limit },
            ),
            (&[0, 0, 0, 0, 2, 7], FramingError::Truncated(6)),
        ] {
            let mut deframer = Deframer::new(limit);
            deframer.push(Bytes::from_static(stream));
            assert_eq!(
                deframer.next_message().and_then(|_| deframer.finish()),
                Err(error)
            );
        }
    }

    #[test]
    fn a_compressed_message_is_bounded_and_verified() {
        let read_message = |stream: Bytes| {
            let mut deframer = Deframer::new(1_000);
            deframer.accept_gzip();
            deframer.push(stream);
            deframer.next_message()
        };
        let zeros =
            |count| crate::compress_message(&frame_message(|out| out.extend(vec![0; count])));

        assert_eq!(read_message(zeros(1_000)), Ok(Some(vec![0; 1_000].into())));
        assert!(matches!(
            read_message(zeros(50_000)),
            Err(FramingError::TooLarge { .. })
        ));
        assert_eq!(
            read_message(Bytes::from_static(&[1, 0, 0, 0, 1, 7])),
            Err(FramingError::Gzip)
        );
    }

    #[test]
    fn a_message_that_is_not_gzip_ends_the_stream_in_any_chunking() {
        let mut stream = seeds().remove(0);
        stream[0] = 1;
        for size in 1..=stream.len() {
            assert!(split_messages(&stream, size).is_empty(), "{size}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(50), ..ProptestConfig::default() })]

        #[test]
        fn messages_survive_any_chunking(sent: Vec<Vec<u8>>, size in 1..40_usize) {
            let stream: Vec<u8> = sent.iter().flat_map(|one| frame_message(|out| out.extend(one))).collect();
            prop_assert_eq!(split_messages(&stream, size), sent);
        }

        #[test]
        fn corrupt_streams_do_not_panic(at: prop::sample::Index, byte: u8) {
            for mut seed in seeds() {
                *at.get_mut(&mut seed) = byte;
                fuzz_stream(&seed);
            }
        }

        #[test]
        fn header_values_survive_a_round_trip(message in ".{0,200}", ms in 1..99_999_999_u64) {
            let status = Status::new(Code::INTERNAL, message);
            prop_assert_eq!(Status::read(b"13", status.encoded_message().as_bytes()), status);
            let timeout = Duration::from_millis(ms);
            prop_assert_eq!(parse_timeout(format_timeout(timeout).as_bytes()), Some(timeout));
        }
    }
}
