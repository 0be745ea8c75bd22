//! A no-op RocketMQ broker that is its own name server. It acknowledges each send immediately, and
//! discards the message.

use std::io;
use std::net::SocketAddr;

use clap::Parser;
use diwan_bench::null_server::{self, Responder};
use diwan_wire_rocketmq::codes::{request, response};
use diwan_wire_rocketmq::name_server::{Queues, write_brokers};
use diwan_wire_rocketmq::{Broker, Decoded, Route, decode};

#[derive(Parser)]
struct Arguments {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:9876")]
    listen: SocketAddr,
}

/// Every topic has these queues.
const QUEUES: Queues = Queues {
    read: 8,
    write: 8,
    perm: 6,
};
/// An ID with the length of a real one.
const MESSAGE_ID: &str = "7F00000100002A9F0000000000000000";

struct NullBroker {
    cluster: String,
    route: String,
    last_offset: u64,
}

impl Responder for NullBroker {
    fn respond(&mut self, input: &[u8], output: &mut Vec<u8>) -> io::Result<Option<usize>> {
        let Decoded::Whole { command, bytes, .. } = decode(input).map_err(io::Error::other)? else {
            return Ok(None);
        };

        let mut reply = command.answer(response::SUCCESS, None);
        let body = match command.code {
            request::GET_BROKER_CLUSTER_INFO => &self.cluster,
            request::GET_ROUTEINFO_BY_TOPIC => &self.route,
            request::SEND_MESSAGE_V2 => {
                self.last_offset += 1;
                reply.fields.add("msgId", MESSAGE_ID);
                reply
                    .fields
                    .add("queueId", command.fields.get("e").unwrap_or("0"));
                reply.fields.add("queueOffset", self.last_offset);
                ""
            }
            _ => "",
        };

        if !command.is_oneway() {
            reply.write(body.as_bytes(), output);
        }
        Ok(Some(bytes))
    }
}

fn main() -> io::Result<()> {
    let address = Arguments::parse().listen;
    let broker = Broker {
        name: "null".to_owned(),
        cluster: "null".to_owned(),
        addresses: [(0, address.to_string())].into(),
    };
    let mut route = Route::default();
    route.add(broker, QUEUES);

    let responder = NullBroker {
        cluster: write_brokers(&route.brokers),
        route: route.write(false),
        last_offset: 0,
    };
    null_server::serve_forever(address, responder)
}
