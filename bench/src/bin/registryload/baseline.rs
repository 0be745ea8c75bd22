//! The baseline server: an epoll loop that only writes a frame to every subscriber and reads the
//! acknowledgements.

use std::collections::HashSet;
use std::io::{ErrorKind, Write as _};
use std::net::SocketAddr;
use std::time::Duration;

use diwan_wire_bolt::{Head, Status};
use diwan_wire_registry::{Answer, DataBox, Push, ReceivedData, RegisterResponse, Zones};
use mio::net::TcpListener;
use mio::{Interest, Token};

use crate::BenchResult;
use crate::connections::{self, CODEC, ConnectionSet, ReceivedFrame};
use crate::requests::{STAMP_DIGITS, find_stamp, registration_id, stamped_data};

/// Acknowledges every registration, and pushes each published change to all subscribers.
pub(crate) fn run_baseline_server(listen: SocketAddr) -> BenchResult {
    let mut links = ConnectionSet::new()?;
    let mut listener = TcpListener::bind(listen)?;
    let listener_token = Token(usize::MAX);
    links
        .poll
        .registry()
        .register(&mut listener, listener_token, Interest::READABLE)?;

    let mut subscribers: HashSet<usize> = HashSet::new();
    // The push is encoded once. Each later change only overwrites its stamp.
    let mut push = Vec::new();
    let mut stamp_offset = 0;

    loop {
        let mut published_stamp = None;
        let has_new_connections = links.poll_once(Duration::from_secs(1), |link, incoming, out| {
            let ReceivedFrame::Request(frame) = incoming else {
                return;
            };
            acknowledge_registration(frame.head, out);

            if frame.class.ends_with(b"SubscriberRegister") {
                subscribers.insert(link);
                out.extend_from_slice(&push);
            } else {
                published_stamp = find_stamp(frame.content).map(|(stamp, _)| stamp);
            }
        });

        let has_new_connections = match has_new_connections {
            Ok(has_new_connections) => has_new_connections,
            // The load generator has disconnected. Reset the state for the next run.
            Err(_) => {
                for link in &mut links.links {
                    let _ = links.poll.registry().deregister(&mut link.stream);
                }
                links.links.clear();
                subscribers.clear();
                continue;
            }
        };

        if has_new_connections {
            loop {
                match listener.accept() {
                    Ok((stream, _)) => drop(links.add(stream)?),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error.into()),
                }
            }
        }

        // From now on a subscriber sends only acknowledgements, which need no decoding.
        for link in &subscribers {
            links.links[*link].discards_input = links.links[*link].output.is_empty();
        }

        let Some(stamp) = published_stamp else {
            continue;
        };
        if push.is_empty() {
            push = encode_push(stamp)?;
            stamp_offset = find_stamp(&push).map_or(0, |(_, offset)| offset);
        }

        push[stamp_offset..stamp_offset + STAMP_DIGITS]
            .copy_from_slice(format!("{stamp:0STAMP_DIGITS$}").as_bytes());
        for link in &subscribers {
            links.links[*link].stream.write_all(&push)?;
        }
    }
}

/// Appends a successful response to the registration whose header is `request`.
fn acknowledge_registration(request: Head, out: &mut Vec<u8>) {
    let response = Answer::RegisterResponse(RegisterResponse {
        success: true,
        version: 1,
        ..RegisterResponse::default()
    });
    let head = request.response(Status::Success);
    let written = connections::write_frame(out, head, response.class(CODEC), |out| {
        response.encode(CODEC, out);
    });
    assert!(written.is_ok());
}

/// Encodes the frame that pushes one instance, whose data contains `stamp`.
fn encode_push(stamp: usize) -> BenchResult<Vec<u8>> {
    let mut zones = Zones::new();
    let data = DataBox {
        data: Some(stamped_data(stamp, 200)),
    };
    zones.insert("DEFAULT_ZONE".into(), vec![data]);
    let received = Push::ReceivedData(ReceivedData {
        data_id: Some(format!("load.change.{}", std::process::id())),
        group: Some("DEFAULT_GROUP".into()),
        instance_id: Some("DEFAULT_INSTANCE_ID".into()),
        segment: Some("DefaultDataCenter".into()),
        scope: Some("global".into()),
        subscriber_regist_ids: Some(vec![registration_id(2, 0)]),
        data: Some(zones),
        version: Some(1),
        local_zone: Some("DEFAULT_ZONE".into()),
        data_count: Some(Default::default()),
    });

    let mut push = Vec::new();
    let head = Head::request(1, CODEC.byte(), 3000);
    connections::write_frame(&mut push, head, received.class(CODEC), |out| {
        received.encode(CODEC, out);
    })?;
    Ok(push)
}
