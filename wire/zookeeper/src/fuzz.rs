//! Fuzz target of this crate. The test suite runs it on seed inputs, and cargo-fuzz runs it from
//! `fuzz/`.

use std::fmt::Debug;

use crate::{
    Acl, Buffer, ConnectRequest, ConnectResponse, CreateRequest, DeleteRequest, Op, PathRequest,
    Record, ReplyHeader, Request, Response, ServerPacket, Stat, WatcherEvent, next_packet,
};

const PACKET_BYTES_MAX: usize = 1 << 20;

/// Decodes the input as every kind of packet, and checks that whatever decodes survives a round
/// trip.
pub fn fuzz_packets(data: &[u8]) {
    let _ = next_packet(data, PACKET_BYTES_MAX);
    check_round_trip::<ConnectRequest>(data);
    check_round_trip::<ConnectResponse>(data);

    if let Ok((xid, request)) = Request::decode(data) {
        let mut encoded = Vec::new();
        request.write(xid, &mut encoded);
        assert_eq!(Request::decode(&encoded), Ok((xid, request)));
    }

    match ServerPacket::decode(data) {
        Ok(ServerPacket::Event(event)) => {
            let mut encoded = Vec::new();
            ServerPacket::write_event(&event, &mut encoded);
            assert_eq!(
                ServerPacket::decode(&encoded),
                Ok(ServerPacket::Event(event))
            );
        }
        Ok(ServerPacket::Reply(header)) => {
            for op in [
                Op::Create,
                Op::Delete,
                Op::Exists,
                Op::GetData,
                Op::Children,
            ] {
                if let Ok(response) = Response::decode(op, data) {
                    let mut encoded = Vec::new();
                    response.write(&header, &mut encoded);
                    assert_eq!(Response::decode(op, &encoded), Ok(response));
                }
            }
        }
        Err(_) => {}
    }
}

fn check_round_trip<T: Record + PartialEq + Debug>(data: &[u8]) {
    if let Ok(record) = T::decode(data) {
        let mut encoded = Vec::new();
        record.write(&mut encoded);
        assert_eq!(T::decode(&encoded), Ok(record));
    }
}

/// Returns the seed corpus: one packet of each kind.
pub fn seeds() -> Vec<Vec<u8>> {
    let path = "/sofa-rpc/com.x.Hello/providers".to_owned();
    let path_request = PathRequest {
        path: path.clone(),
        watch: true,
    };
    let requests = [
        Request::Create(CreateRequest {
            path: path.clone(),
            data: Buffer(vec![1]),
            acl: vec![Acl::open_to_anyone()],
            flags: CreateRequest::EPHEMERAL,
        }),
        Request::Delete(DeleteRequest {
            path: path.clone(),
            version: -1,
        }),
        Request::Exists(path_request.clone()),
        Request::Children(path_request),
        Request::Ping,
        Request::Close,
    ];

    let responses = [
        Response::Done,
        Response::Created(path.clone()),
        Response::Stat(Stat::default()),
        Response::Children(vec!["a".to_owned(), "b".to_owned()], Stat::default()),
    ];

    let seed = |write: &dyn Fn(&mut Vec<u8>)| {
        let mut seed = Vec::new();
        write(&mut seed);
        seed
    };
    // The children of the node have changed (4), in a connected session (3).
    let event = WatcherEvent {
        kind: 4,
        state: 3,
        path,
    };

    let mut seeds = vec![
        seed(&|out| ConnectRequest::default().write(out)),
        seed(&|out| ConnectResponse::default().write(out)),
        seed(&|out| ServerPacket::write_event(&event, out)),
    ];

    let requests = requests.iter();
    seeds.extend(requests.map(|request| seed(&|out| request.write(7, out))));
    let responses = responses.iter();
    let header = ReplyHeader::default();
    seeds.extend(responses.map(|response| seed(&|out| response.write(&header, out))));
    seeds
}
