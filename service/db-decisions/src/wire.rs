//! Wire format of decision log requests and responses.
//!
//! Each message is a kind byte followed by its fields. Integers are big-endian. Strings and byte
//! arrays are length-prefixed.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use diwan_storage_external_protocol::{Failure, Head, Reply, Request, Seen};

/// Error for bytes that are not a valid request or response in this protocol version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "incompatible decision log protocol: the cluster's nodes and this proxy run different versions"
)]
pub(super) struct VersionMismatch;

const LOOK: u8 = 1;
const TAKE: u8 = 2;
const BEAT: u8 = 3;
const RESIGN: u8 = 4;
const APPEND: u8 = 5;
const READ: u8 = 6;
const PUT_PIECE: u8 = 7;
const SEAL: u8 = 8;
const GET_PIECE: u8 = 9;
const CLEAN: u8 = 10;

const HEAD: u8 = 1;
const TAKEN: u8 = 2;
const DONE: u8 = 3;
const REFUSED: u8 = 4;
const BLOCKS: u8 = 5;
const PIECE: u8 = 6;
const CLEANED: u8 = 7;
const NO_SPACE: u8 = 8;
const OTHER_VERSION: u8 = 9;

fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    out.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    out.put_slice(bytes);
}

fn put_option(out: &mut BytesMut, bytes: Option<&[u8]>) {
    out.put_u8(u8::from(bytes.is_some()));
    if let Some(bytes) = bytes {
        put_bytes(out, bytes);
    }
}

fn put_seen(out: &mut BytesMut, seen: Seen) {
    for number in [seen.term, seen.beat, seen.next] {
        out.put_u64(number);
    }
}

struct MessageReader(Bytes);

type DecodeResult<T> = Result<T, VersionMismatch>;

impl MessageReader {
    fn read_u8(&mut self) -> DecodeResult<u8> {
        self.0.try_get_u8().map_err(|_| VersionMismatch)
    }

    fn read_u64(&mut self) -> DecodeResult<u64> {
        self.0.try_get_u64().map_err(|_| VersionMismatch)
    }

    fn read_u32(&mut self) -> DecodeResult<u32> {
        self.0.try_get_u32().map_err(|_| VersionMismatch)
    }

    fn read_bytes(&mut self) -> DecodeResult<Bytes> {
        let length = self.read_u32()? as usize;
        if length <= self.0.len() {
            Ok(self.0.split_to(length))
        } else {
            Err(VersionMismatch)
        }
    }

    fn read_string(&mut self) -> DecodeResult<String> {
        String::from_utf8(self.read_bytes()?.to_vec()).map_err(|_| VersionMismatch)
    }

    fn read_option<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> DecodeResult<T>,
    ) -> DecodeResult<Option<T>> {
        match self.read_u8()? {
            0 => Ok(None),
            1 => read(self).map(Some),
            _ => Err(VersionMismatch),
        }
    }

    fn read_seen(&mut self) -> DecodeResult<Seen> {
        Ok(Seen {
            term: self.read_u64()?,
            beat: self.read_u64()?,
            next: self.read_u64()?,
        })
    }

    fn finish<T>(&self, value: T) -> DecodeResult<T> {
        if self.0.is_empty() {
            Ok(value)
        } else {
            Err(VersionMismatch)
        }
    }
}

/// Encodes a request for the named log, to be sent to a node.
pub fn write_request(log: &str, request: &Request) -> Bytes {
    let mut out = BytesMut::new();
    let mut put_header = |kind: u8, numbers: &[u64]| {
        out.put_u8(kind);
        put_bytes(&mut out, log.as_bytes());
        numbers.iter().for_each(|number| out.put_u64(*number));
    };

    match request {
        Request::Look => put_header(LOOK, &[]),
        Request::Take { seen, owner } => {
            put_header(TAKE, &[]);
            put_seen(&mut out, *seen);
            put_bytes(&mut out, owner.as_bytes());
        }
        Request::Beat { term } => put_header(BEAT, &[*term]),
        Request::Resign { term } => put_header(RESIGN, &[*term]),
        Request::Append {
            term,
            number,
            block,
        } => {
            put_header(APPEND, &[*term, *number]);
            put_bytes(&mut out, block);
        }
        Request::Read { from, bytes_max } => put_header(READ, &[*from, *bytes_max as u64]),
        Request::PutPiece {
            term,
            snapshot,
            piece,
            data,
        } => {
            put_header(PUT_PIECE, &[*term, *snapshot]);
            out.put_u32(*piece);
            put_bytes(&mut out, data);
        }
        Request::Seal {
            term,
            over,
            snapshot,
        } => {
            put_header(SEAL, &[*term]);
            put_option(&mut out, over.as_deref().map(str::as_bytes));
            put_bytes(&mut out, snapshot.as_bytes());
        }
        Request::GetPiece { snapshot, piece } => {
            put_header(GET_PIECE, &[*snapshot]);
            out.put_u32(*piece);
        }
        Request::Clean { term, keep, below } => put_header(CLEAN, &[*term, *keep, *below]),
    }

    out.freeze()
}

/// Returns whether an encoded request modifies a log.
pub(super) fn is_change(request: &[u8]) -> bool {
    !matches!(request.first(), Some(&(LOOK | READ | GET_PIECE)) | None)
}

/// Decodes a request encoded by [`write_request`].
pub(super) fn read_request(bytes: Bytes) -> DecodeResult<(String, Request)> {
    let mut reader = MessageReader(bytes);
    let kind = reader.read_u8()?;
    let log = reader.read_string()?;

    let request = match kind {
        LOOK => Request::Look,
        TAKE => Request::Take {
            seen: reader.read_seen()?,
            owner: reader.read_string()?,
        },
        BEAT => Request::Beat {
            term: reader.read_u64()?,
        },
        RESIGN => Request::Resign {
            term: reader.read_u64()?,
        },
        APPEND => Request::Append {
            term: reader.read_u64()?,
            number: reader.read_u64()?,
            block: reader.read_bytes()?,
        },
        READ => Request::Read {
            from: reader.read_u64()?,
            bytes_max: usize::try_from(reader.read_u64()?).unwrap_or(usize::MAX),
        },
        PUT_PIECE => Request::PutPiece {
            term: reader.read_u64()?,
            snapshot: reader.read_u64()?,
            piece: reader.read_u32()?,
            data: reader.read_bytes()?,
        },
        SEAL => Request::Seal {
            term: reader.read_u64()?,
            over: reader.read_option(MessageReader::read_string)?,
            snapshot: reader.read_string()?,
        },
        GET_PIECE => Request::GetPiece {
            snapshot: reader.read_u64()?,
            piece: reader.read_u32()?,
        },
        CLEAN => Request::Clean {
            term: reader.read_u64()?,
            keep: reader.read_u64()?,
            below: reader.read_u64()?,
        },
        _ => return Err(VersionMismatch),
    };

    reader.finish((log, request))
}

/// Encodes a node's response.
pub(super) fn write_reply(reply: &Result<Reply, Failure>) -> Bytes {
    let mut out = BytesMut::new();
    match reply {
        Ok(Reply::Head(head)) => {
            out.put_u8(HEAD);
            put_seen(&mut out, head.seen);
            put_option(&mut out, head.owner.as_deref().map(str::as_bytes));
            put_option(&mut out, head.snapshot.as_deref().map(str::as_bytes));
        }
        Ok(Reply::Taken { term }) => {
            out.put_u8(TAKEN);
            out.put_u64(*term);
        }
        Ok(Reply::Done) => out.put_u8(DONE),
        Ok(Reply::Refused) => out.put_u8(REFUSED),
        Ok(Reply::Blocks(blocks)) => {
            out.put_u8(BLOCKS);
            out.put_u32(u32::try_from(blocks.len()).unwrap_or(u32::MAX));
            blocks.iter().for_each(|block| put_bytes(&mut out, block));
        }
        Ok(Reply::Piece(piece)) => {
            out.put_u8(PIECE);
            put_option(&mut out, piece.as_deref());
        }
        Ok(Reply::Cleaned { more }) => {
            out.put_u8(CLEANED);
            out.put_u8(u8::from(*more));
        }
        Err(Failure::NoSpace(_)) => out.put_u8(NO_SPACE),
        Err(_) => out.put_u8(OTHER_VERSION),
    }

    out.freeze()
}

/// Decodes a node's response.
///
/// # Errors
///
/// Fails if the node reported an error or the response cannot be decoded.
pub fn read_reply(bytes: Bytes) -> Result<Reply, Failure> {
    let mut reader = MessageReader(bytes);
    let mut read = || -> DecodeResult<Result<Reply, Failure>> {
        let reply = match reader.read_u8()? {
            HEAD => Reply::Head(Head {
                seen: reader.read_seen()?,
                owner: reader.read_option(MessageReader::read_string)?,
                snapshot: reader.read_option(MessageReader::read_string)?,
            }),
            TAKEN => Reply::Taken {
                term: reader.read_u64()?,
            },
            DONE => Reply::Done,
            REFUSED => Reply::Refused,
            BLOCKS => {
                let mut blocks = Vec::new();
                for _ in 0..reader.read_u32()? {
                    blocks.push(reader.read_bytes()?);
                }
                Reply::Blocks(blocks)
            }
            PIECE => Reply::Piece(reader.read_option(MessageReader::read_bytes)?),
            CLEANED => Reply::Cleaned {
                more: reader.read_u8()? != 0,
            },
            NO_SPACE => {
                let reason =
                    "the decision log has reached the size limit of the cluster's nodes".to_owned();
                return reader.finish(Err(Failure::NoSpace(reason)));
            }
            _ => return Err(VersionMismatch),
        };

        reader.finish(Ok(reply))
    };

    read().unwrap_or_else(|error| Err(Failure::Foreign(error.to_string())))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Generates requests of all ten kinds, each filled from the same set of random values.
    fn arbitrary_request() -> impl Strategy<Value = Request> {
        let bytes = || proptest::collection::vec(any::<u8>(), 0..30).prop_map(Bytes::from);
        let numbers = any::<(u64, u64, u64)>();

        (
            0..10,
            numbers,
            any::<u32>(),
            bytes(),
            "[a-z ]*",
            proptest::option::of("[a-z]*"),
        )
            .prop_map(
                |(kind, (first, second, third), piece, data, text, option)| match kind {
                    0 => Request::Look,
                    1 => Request::Take {
                        seen: Seen {
                            term: first,
                            beat: second,
                            next: third,
                        },
                        owner: text,
                    },
                    2 => Request::Beat { term: first },
                    3 => Request::Resign { term: first },
                    4 => Request::Append {
                        term: first,
                        number: second,
                        block: data,
                    },
                    5 => Request::Read {
                        from: first,
                        bytes_max: second as usize,
                    },
                    6 => Request::PutPiece {
                        term: first,
                        snapshot: second,
                        piece,
                        data,
                    },
                    7 => Request::Seal {
                        term: first,
                        over: option,
                        snapshot: text,
                    },
                    8 => Request::GetPiece {
                        snapshot: first,
                        piece,
                    },
                    _ => Request::Clean {
                        term: first,
                        keep: second,
                        below: third,
                    },
                },
            )
    }

    fn arbitrary_reply() -> impl Strategy<Value = Reply> {
        let bytes = || proptest::collection::vec(any::<u8>(), 0..30).prop_map(Bytes::from);
        prop_oneof![
            (any::<(u64, u64, u64)>(), proptest::option::of("[a-z]*")).prop_map(
                |((term, beat, next), owner)| Reply::Head(Head {
                    seen: Seen { term, beat, next },
                    snapshot: owner.clone(),
                    owner,
                })
            ),
            any::<u64>().prop_map(|term| Reply::Taken { term }),
            Just(Reply::Done),
            Just(Reply::Refused),
            proptest::collection::vec(bytes(), 0..5).prop_map(Reply::Blocks),
            proptest::option::of(bytes()).prop_map(Reply::Piece),
            any::<bool>().prop_map(|more| Reply::Cleaned { more }),
        ]
    }

    proptest! {
        #[test]
        fn requests_and_replies_round_trip(request in arbitrary_request(), reply in arbitrary_reply(), cut: prop::sample::Index) {
            let written = write_request("db-7", &request);
            let cut = cut.index(written.len());
            prop_assert_eq!(read_request(written.slice(..cut)), Err(VersionMismatch));
            prop_assert_eq!(read_request(written), Ok(("db-7".to_owned(), request)));
            prop_assert_eq!(read_reply(write_reply(&Ok(reply.clone()))), Ok(reply));
        }

        #[test]
        fn arbitrary_bytes_are_decoded_or_rejected(bytes: Vec<u8>) {
            let bytes = Bytes::from(bytes);
            if let Ok((log, request)) = read_request(bytes.clone()) {
                prop_assert_eq!(write_request(&log, &request), bytes.clone());
            }
            let _ = read_reply(bytes);
        }
    }
}
