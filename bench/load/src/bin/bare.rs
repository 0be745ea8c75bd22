//! A baseline Bolt v1 server: one thread that uses system calls directly.
//!
//! The server splits the stream into frames by their lengths and does not parse them further. It
//! responds to each frame with the same bytes and the request's ID. Its cost is the lower bound for
//! a real server.

use std::collections::HashMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;

const REQUEST_HEADER: usize = 22;
const BUFFER_BYTES: usize = 128 << 10;

struct Connection {
    stream: TcpStream,
    received: Vec<u8>,
    responses: Vec<u8>,
}

/// Runs a single-threaded epoll server that responds to every request with the content of a file.
fn main() -> io::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let (Some(addr), Some(response_file)) = (arguments.next(), arguments.next()) else {
        eprintln!("usage: bare HOST:PORT RESPONSE_FILE");
        std::process::exit(2);
    };

    let response = std::fs::read(response_file)?;
    let listener = TcpListener::bind(&addr)?;
    listener.set_nonblocking(true)?;
    println!("listening on {addr}");

    // SAFETY: `epoll_create1` has no preconditions.
    let epoll = unsafe { libc::epoll_create1(0) };
    add_to_epoll(epoll, listener.as_raw_fd());
    let mut connections: HashMap<i32, Connection> = HashMap::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut events = [libc::epoll_event { events: 0, u64: 0 }; 256];

    loop {
        // SAFETY: the length passed is the length of `events`.
        let count =
            unsafe { libc::epoll_wait(epoll, events.as_mut_ptr(), events.len() as i32, -1) };
        for event in &events[..count.max(0) as usize] {
            // Each socket is registered with its file descriptor as the event data.
            let descriptor = event.u64 as i32;
            if descriptor == listener.as_raw_fd() {
                while let Ok((stream, _)) = listener.accept() {
                    stream.set_nonblocking(true)?;
                    stream.set_nodelay(true)?;
                    add_to_epoll(epoll, stream.as_raw_fd());
                    let connection = Connection {
                        stream,
                        received: Vec::new(),
                        responses: Vec::new(),
                    };
                    connections.insert(connection.stream.as_raw_fd(), connection);
                }
            } else if let Some(connection) = connections.get_mut(&descriptor)
                && !connection.serve_requests(&mut buffer, &response)
            {
                connections.remove(&descriptor);
            }
        }
    }
}

fn add_to_epoll(epoll: i32, descriptor: i32) {
    let mut event = libc::epoll_event {
        events: libc::EPOLLIN as u32,
        u64: descriptor as u64,
    };
    // SAFETY: both descriptors are open.
    unsafe { libc::epoll_ctl(epoll, libc::EPOLL_CTL_ADD, descriptor, &mut event) };
}

impl Connection {
    /// Reads once and writes the responses. Returns false if the connection is closed.
    fn serve_requests(&mut self, buffer: &mut [u8], response: &[u8]) -> bool {
        match self.stream.read(buffer) {
            Ok(0) => return false,
            Ok(count) if self.received.is_empty() => {
                let used = respond_to_frames(&buffer[..count], response, &mut self.responses);
                self.received.extend_from_slice(&buffer[used..count]);
            }
            Ok(count) => {
                self.received.extend_from_slice(&buffer[..count]);
                let used = respond_to_frames(&self.received, response, &mut self.responses);
                self.received.drain(..used);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
            Err(_) => return false,
        }

        let mut written = 0;
        while written < self.responses.len() {
            match self.stream.write(&self.responses[written..]) {
                Ok(count) => written += count,
                // The load generator reads continuously, so the socket will be writable again soon.
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::yield_now(),
                Err(_) => return false,
            }
        }

        self.responses.clear();
        true
    }
}

fn respond_to_frames(input: &[u8], response: &[u8], responses: &mut Vec<u8>) -> usize {
    let u16_at =
        |offset: usize| usize::from(u16::from_be_bytes([input[offset], input[offset + 1]]));
    let mut offset = 0;
    while input.len() - offset >= REQUEST_HEADER {
        let content = u16_at(offset + 18) << 16 | u16_at(offset + 20);
        let bytes = REQUEST_HEADER + u16_at(offset + 14) + u16_at(offset + 16) + content;
        if input.len() - offset < bytes {
            break;
        }

        let start = responses.len();
        responses.extend_from_slice(response);

        // Bytes 5 to 8 of both frames hold the request ID.
        responses[start + 5..start + 9].copy_from_slice(&input[offset + 5..offset + 9]);
        offset += bytes;
    }
    offset
}
