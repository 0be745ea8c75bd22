//! A client for RocketMQ's remoting protocol that can send arbitrary commands.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use diwan_wire_rocketmq::{Command, Decoded, Form, decode};

/// One connection to a broker.
pub struct Client(pub TcpStream);

impl Client {
    /// Reads the next command. Returns `None` if the connection was closed.
    pub fn read_command(&mut self) -> Option<(Command, Vec<u8>)> {
        let mut buffer = Vec::new();
        loop {
            match decode(&buffer).unwrap() {
                Decoded::Whole { command, body, .. } => return Some((command, body.to_vec())),
                Decoded::Incomplete { bytes } => {
                    let mut chunk = vec![0; bytes - buffer.len()];
                    match self.0.read(&mut chunk) {
                        Ok(0) | Err(_) => return None,
                        Ok(count) => buffer.extend(&chunk[..count]),
                    }
                }
            }
        }
    }

    /// Sends a request without waiting for the response.
    pub fn send(&mut self, code: i32, fields: &[(&'static str, &str)], body: &[u8]) {
        let mut command = Command::request(code, 7);
        // The binary header has only 16 bits for the code.
        if i16::try_from(code).is_ok() {
            command.form = Form::Binary;
        }
        for (name, value) in fields {
            command.fields.add(name, value);
        }
        let mut out = Vec::new();
        command.write(body, &mut out);
        self.0.write_all(&out).unwrap();
    }

    pub fn call(
        &mut self,
        code: i32,
        fields: &[(&'static str, &str)],
        body: &[u8],
    ) -> (Command, Vec<u8>) {
        self.send(code, fields, body);
        // The server may send its own requests first, such as a change of a group's members.
        let mut frames = std::iter::from_fn(|| self.read_command());
        let (response, body) = frames.find(|(frame, _)| frame.is_response()).unwrap();
        assert_eq!(response.opaque, 7);
        (response, body)
    }
}
