//! Compressed pushes. As in SOFARegistry, they are sent only to protobuf clients that announce
//! support for them.
//!
//! Sources:
//! sofastack/sofa-registry:server/common/util/.../compress/{CompressConstants,CompressUtils}.java
//! and sofastack/sofa-registry:server/server/session/.../converter/pb/ReceivedDataConvertor.java

use std::io::Write as _;

use diwan_wire_registry::{Codec, SubscriberRegister};
use flate2::write::GzEncoder;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use crate::state::InstanceList;

/// Minimum size of an instance list that is compressed, in bytes.
const COMPRESSION_BYTES_MIN: usize = 4 << 10;

/// Compression algorithm for an instance list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Zstd,
    Gzip,
}

impl Encoding {
    const ALL: [Self; 2] = [Self::Zstd, Self::Gzip];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Zstd => "zstd",
            Self::Gzip => "gzip",
        }
    }

    fn compress(self, bytes: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Zstd => Some(compress_to_vec(bytes, CompressionLevel::Fastest)),
            Self::Gzip => {
                let mut out = GzEncoder::new(Vec::new(), flate2::Compression::fast());
                out.write_all(bytes).ok()?;
                out.finish().ok()
            }
        }
    }
}

/// Push formats that a connection supports. SOFARegistry tracks them per subscriber, but all
/// subscribers of a client use the same ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AcceptedFormats {
    /// Whether the client accepts the lists of several data centres in one push.
    pub(super) multi: bool,
    /// The first supported compression algorithm that the client lists.
    pub(super) encoding: Option<Encoding>,
}

impl AcceptedFormats {
    /// Reads the supported formats from a subscription. Only the protobuf encoding can express
    /// them.
    pub(super) fn from_subscription(subscriber: &SubscriberRegister, codec: Codec) -> Self {
        if codec != Codec::Protobuf {
            return Self::default();
        }

        let mut names = subscriber
            .accept_encoding
            .as_deref()
            .unwrap_or_default()
            .split(',')
            .map(str::trim);
        Self {
            multi: subscriber.accept_multi,
            encoding: names.find_map(|name| {
                let mut supported = Encoding::ALL.into_iter();
                supported.find(|encoding| encoding.name().eq_ignore_ascii_case(name))
            }),
        }
    }
}

/// A compressed instance list.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CompressedList<'a> {
    pub(super) encoding: Encoding,
    pub(super) body: &'a [u8],
    /// Size before compression, in bytes.
    pub(super) bytes: usize,
}

/// Returns the compressed instance list, or `None` if compression would not help. The result is
/// cached for all subscribers.
///
/// The input is the list as encoded in a push, because it has the same field number in
/// SOFARegistry's `ReceivedDataBodyPb`.
pub(super) fn compress_instances(
    instances: &InstanceList,
    encoding: Option<Encoding>,
) -> Option<CompressedList<'_>> {
    let encoding = encoding?;

    let uncompressed = instances.encoded(Codec::Protobuf);
    if uncompressed.len() < COMPRESSION_BYTES_MIN {
        return None;
    }

    // Each encoding has its own slot in the cache.
    let cache_index = usize::from(encoding == Encoding::Gzip);
    let body = instances.compressed(cache_index, || encoding.compress(uncompressed))?;
    (body.len() < uncompressed.len()).then_some(CompressedList {
        encoding,
        body,
        bytes: uncompressed.len(),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]
    use std::io::Read as _;

    use diwan_wire_registry::DataBox;

    use super::*;

    fn sample_instances(count: usize) -> InstanceList {
        let instance = |number: usize| DataBox {
            data: Some(format!(
                "10.0.{}.{}:12200?_TIMEOUT=3000&p=1&_SERIALIZETYPE=hessian2&_WEIGHT=100&app_name=app",
                number / 250,
                number % 250
            )),
        };
        InstanceList::new([("cell".to_owned(), (0..count).map(instance).collect())].into())
    }

    #[test]
    fn long_lists_round_trip_and_short_ones_are_not_compressed() {
        for encoding in Encoding::ALL {
            let long_list = sample_instances(1_000);
            let result = compress_instances(&long_list, Some(encoding)).unwrap();
            assert_eq!(result.bytes, long_list.encoded(Codec::Protobuf).len());
            assert!(
                result.body.len() * 4 < result.bytes,
                "{} of {}",
                result.body.len(),
                result.bytes
            );

            let mut out = Vec::new();
            match encoding {
                Encoding::Zstd => {
                    let mut reader = ruzstd::decoding::StreamingDecoder::new(result.body).unwrap();
                    reader.read_to_end(&mut out).unwrap();
                }
                Encoding::Gzip => {
                    flate2::read::GzDecoder::new(result.body)
                        .read_to_end(&mut out)
                        .unwrap();
                }
            }
            assert_eq!(out, long_list.encoded(Codec::Protobuf));

            assert_eq!(
                compress_instances(&sample_instances(10), Some(encoding)),
                None
            );
        }

        assert_eq!(compress_instances(&sample_instances(1_000), None), None);
    }

    #[test]
    fn first_supported_encoding_is_selected() {
        let accepts = |text: Option<&str>, codec| {
            let subscriber = SubscriberRegister {
                accept_encoding: text.map(Into::into),
                accept_multi: true,
                ..SubscriberRegister::default()
            };
            AcceptedFormats::from_subscription(&subscriber, codec)
        };

        for (text, encoding) in [
            (None, None),
            (Some(""), None),
            (Some("br, gzip,zstd"), Some(Encoding::Gzip)),
            (Some("zstd,gzip"), Some(Encoding::Zstd)),
        ] {
            let multi = true;
            assert_eq!(
                accepts(text, Codec::Protobuf),
                AcceptedFormats { multi, encoding }
            );
        }

        let hessian = Codec::Hessian(diwan_wire_hessian::Dialect::Draft);
        assert_eq!(accepts(Some("zstd"), hessian), AcceptedFormats::default());
    }
}
