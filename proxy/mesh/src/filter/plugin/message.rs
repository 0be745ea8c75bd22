//! The messages of `proto.Plugin/Call`, with the fields that the mesh uses.
//! Source: mosn/mosn:pkg/plugin/proto/plugin.proto

use prost::Message;

/// A gRPC message starts with a compression flag and a 32-bit length.
const PREFIX_BYTES: usize = 5;

#[derive(Message)]
struct Request {
    /// `map<string, string>`, declared as a list to keep the order of the headers.
    #[prost(message, repeated, tag = "1")]
    header: Vec<Header>,
}

#[derive(Message)]
struct Header {
    #[prost(string, required, tag = "1")]
    key: String,
    #[prost(string, required, tag = "2")]
    value: String,
}

#[derive(Message)]
struct Response {
    #[prost(int32, tag = "4")]
    status: i32,
}

/// Encodes a request with its gRPC prefix.
pub(super) fn encode_request(headers: &[(String, String)]) -> Vec<u8> {
    let header = headers
        .iter()
        .cloned()
        .map(|(key, value)| Header { key, value });
    let message = Request {
        header: header.collect(),
    }
    .encode_to_vec();
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat()
}

/// Returns the status in a response with its gRPC prefix, or `None` if it is malformed.
pub(super) fn decode_status(message: &[u8]) -> Option<i32> {
    let ([0, length @ ..], rest) = message.split_first_chunk::<PREFIX_BYTES>()? else {
        return None;
    };
    let message = rest.get(..u32::from_be_bytes(*length) as usize)?;
    Some(Response::decode(message).ok()?.status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_match_the_protobuf_encoding() {
        let encoded = encode_request(&[("user".to_owned(), "admin".to_owned())]);
        assert_eq!(encoded, b"\0\0\0\0\x0f\x0a\x0d\x0a\x04user\x12\x05admin");
        // A header, then -1, which takes ten bytes.
        let rejection =
            b"\0\0\0\0\x13\x0a\x06\x0a\x01a\x12\x01b\x20\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
        assert_eq!(decode_status(rejection), Some(-1));
        assert_eq!(decode_status(b"\0\0\0\0\0"), Some(0));
        for length in 0..rejection.len() {
            assert_eq!(decode_status(&rejection[..length]), None, "{length} bytes");
        }
    }
}
