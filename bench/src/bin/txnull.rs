//! A no-op Seata coordinator that responds to each request immediately.
//!
//! It shows the maximum throughput of Seata's clients. A benchmark result that is close to this
//! maximum measures the client and not the coordinator.

use std::io;
use std::net::SocketAddr;

use clap::Parser;
use diwan_bench::null_server::{self, Responder};
use diwan_wire_seata::frame::{Decoded, EncodingCodes, FRAME_BYTES_MAX, Kind, decode, write};
use diwan_wire_seata::{GlobalStatus, IdentifyResponse, Message, Outcome, binary};

#[derive(Parser)]
struct Arguments {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:8091")]
    listen: SocketAddr,
}

struct Coordinator {
    last_xid: i64,
}

impl Responder for Coordinator {
    fn respond(&mut self, input: &[u8], output: &mut Vec<u8>) -> io::Result<Option<usize>> {
        let decoded = decode(input, FRAME_BYTES_MAX).map_err(io::Error::other)?;
        let Decoded::Frame { frame, bytes } = decoded else {
            return Ok(None);
        };

        if frame.kind == Kind::Ping {
            write(output, Kind::Pong, EncodingCodes::DEFAULT, frame.id, |_| {});
            return Ok(Some(bytes));
        }

        let request = binary::decode(frame.body).map_err(io::Error::other)?;
        if let Some(response) = response_to(&request, &mut self.last_xid) {
            let encode = |out: &mut Vec<u8>| binary::encode(&response, out);
            write(
                output,
                Kind::Response,
                EncodingCodes::DEFAULT,
                frame.id,
                encode,
            );
        }
        Ok(Some(bytes))
    }
}

fn response_to(request: &Message, last_xid: &mut i64) -> Option<Message> {
    let identified = || IdentifyResponse {
        accepted: true,
        version: "2.6.0".to_owned(),
    };

    Some(match request {
        Message::RegisterTm(_) => Message::RegisterTmResult(identified()),
        Message::RegisterRm { .. } => Message::RegisterRmResult(identified()),
        Message::GlobalBegin { .. } => {
            *last_xid += 1;
            Message::GlobalBeginResult {
                outcome: Outcome::SUCCESS,
                xid: format!("127.0.0.1:8091:{last_xid}"),
                extra_data: String::new(),
            }
        }
        Message::GlobalCommit(_) => {
            Message::GlobalCommitResult(Outcome::SUCCESS, GlobalStatus::Committed)
        }
        Message::GlobalRollback(_) => {
            Message::GlobalRollbackResult(Outcome::SUCCESS, GlobalStatus::Rollbacked)
        }
        _ => return None,
    })
}

fn main() -> io::Result<()> {
    null_server::serve_forever(Arguments::parse().listen, Coordinator { last_xid: 0 })
}
