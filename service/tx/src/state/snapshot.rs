//! Snapshots of the coordinator: a header followed by all open transactions.

use std::io::{self, Read, Write};

use diwan_storage_log::SnapshotWriter;
use prost::Message;

use super::coordinator::{Config, Coordinator};
use super::record::GlobalRecord;

const SNAPSHOT_VERSION: u32 = 1;
/// Maximum encoded size of a transaction with all its branches, in bytes.
const GLOBAL_BYTES_MAX: usize = 1 << 30;

/// Header of a snapshot.
#[derive(Clone, PartialEq, Message)]
struct SnapshotHeader {
    #[prost(uint32, tag = "1")]
    version: u32,
    #[prost(sint64, tag = "2")]
    last_id: i64,
    #[prost(uint64, tag = "3")]
    now_us: u64,
    #[prost(uint64, tag = "4")]
    globals: u64,
}

impl Coordinator {
    /// Freezes the state and returns a function that writes it as a snapshot.
    pub fn snapshot(&self) -> SnapshotWriter {
        let header = SnapshotHeader {
            version: SNAPSHOT_VERSION,
            last_id: self.last_id,
            now_us: self.now_us,
            globals: self.globals.len() as u64,
        };

        let globals = self.globals.clone();
        Box::new(move |out: &mut dyn Write| {
            write_framed(out, &header)?;
            for (_, global) in globals.iter() {
                write_framed(out, &GlobalRecord::from(&**global))?;
            }
            Ok(())
        })
    }

    /// Restores a coordinator from a snapshot.
    ///
    /// # Errors
    ///
    /// Returns an error if the snapshot has an unsupported version or is corrupt.
    pub fn from_snapshot(config: Config, seed: u64, snapshot: &mut dyn Read) -> io::Result<Self> {
        let header: SnapshotHeader = read_framed(snapshot)?;
        if header.version != SNAPSHOT_VERSION {
            let reason = format!(
                "unsupported coordinator snapshot version {}",
                header.version
            );
            return Err(invalid_data(&reason));
        }

        let mut state = Self::new(config, seed);
        state.last_id = header.last_id;
        state.now_us = header.now_us;

        for _ in 0..header.globals {
            let record: GlobalRecord = read_framed(snapshot)?;
            let global = record.into_state(&mut state.pools).ok_or_else(|| {
                invalid_data(
                    "corrupt coordinator snapshot: an XID does not end with its transaction ID",
                )
            })?;
            state.restore_transaction(global);
        }

        Ok(state)
    }
}

fn write_framed(out: &mut dyn Write, message: &impl Message) -> io::Result<()> {
    let bytes = message.encode_length_delimited_to_vec();
    out.write_all(&bytes)
}

fn invalid_data(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_owned())
}

fn read_framed<M: Message + Default>(input: &mut dyn Read) -> io::Result<M> {
    let mut prefix = Vec::new();

    // The length prefix is a varint, which ends with the first byte whose top bit is clear.
    loop {
        let mut byte = [0];
        input.read_exact(&mut byte)?;
        prefix.push(byte[0]);
        if byte[0] < 0x80 {
            break;
        }
        if prefix.len() == 10 {
            return Err(invalid_data(
                "corrupt coordinator snapshot: a length prefix is longer than ten bytes",
            ));
        }
    }

    let length = prost::decode_length_delimiter(&prefix[..])
        .map_err(|error| invalid_data(&error.to_string()))?;
    if length > GLOBAL_BYTES_MAX {
        return Err(invalid_data(
            "corrupt coordinator snapshot: a transaction is larger than 1 GiB",
        ));
    }

    let mut bytes = Vec::new();
    input.take(length as u64).read_to_end(&mut bytes)?;
    if bytes.len() != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }

    M::decode(&bytes[..]).map_err(|error| invalid_data(&error.to_string()))
}
