//! A minimal MySQL client that exposes raw packets.

use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpStream;

use diwan_mysql::{Capabilities, Greeting, Login, Reply, write_packet};
use diwan_sharding::{Column, Format, Value};

/// Capabilities for protocol 4.1, authentication plugins and an initial database.
const CAPABILITIES: u32 = Capabilities::MYSQL
    | Capabilities::DATABASE
    | Capabilities::PROTOCOL_41
    | Capabilities::SECURE_CONNECTION
    | Capabilities::PLUGIN_AUTH;
const QUERY: u8 = 3;
const PREPARE: u8 = 22;
const EXECUTE: u8 = 23;
const CLOSE: u8 = 25;
/// Statement ID that means the most recently prepared statement, so the client need not wait for
/// the real ID. Source: MariaDB/server:sql/sql_prepare.cc, find_prepared_statement
const LAST: [u8; 4] = [0xff; 4];

pub struct Client {
    stream: BufReader<TcpStream>,
}

/// A server's response to a statement.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueryResult {
    pub affected: u64,
    pub columns: Vec<Column>,
    pub rows: Vec<Vec<u8>>,
}

/// An error number and message.
pub type Error = (u16, String);

impl Client {
    /// Logs in as root without a password.
    pub fn connect(port: u16, database: &str) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_nodelay(true).unwrap();
        let mut client = Self {
            stream: BufReader::new(stream),
        };
        Greeting::read(&client.packet()).unwrap();
        let login = Login {
            capabilities: CAPABILITIES,
            packet_bytes_max: 1 << 24,
            charset: 45,
            user: b"root".to_vec(),
            database: database.as_bytes().to_vec(),
            plugin: b"mysql_native_password".to_vec(),
            ..Login::default()
        };
        client.send(1, &[&login.write()]);
        assert_eq!(Reply::read(&client.packet()).unwrap(), Reply::Ok);
        client
    }

    fn send(&mut self, sequence: u8, payloads: &[&[u8]]) {
        let mut out = Vec::new();
        for payload in payloads {
            write_packet(&mut out, sequence, payload);
        }
        self.stream.get_mut().write_all(&out).unwrap();
    }

    fn packet(&mut self) -> Vec<u8> {
        let mut head = [0; 4];
        self.stream.read_exact(&mut head).unwrap();
        let length = u32::from_le_bytes([head[0], head[1], head[2], 0]);
        let mut payload = vec![0; length as usize];
        self.stream.read_exact(&mut payload).unwrap();
        payload
    }

    /// Reads packets up to the next EOF packet.
    fn until_eof(&mut self) -> Result<Vec<Vec<u8>>, Error> {
        let mut packets = Vec::new();
        loop {
            let packet = self.packet();
            match packet.first() {
                Some(0xfe) if packet.len() < 9 => return Ok(packets),
                Some(0xff) => return Err(error(&packet)),
                _ => packets.push(packet),
            }
        }
    }

    fn answer(&mut self) -> Result<QueryResult, Error> {
        let first = self.packet();
        match first[0] {
            0xff => Err(error(&first)),
            0 => Ok(QueryResult {
                affected: u64::from(first[1]),
                ..QueryResult::default()
            }),
            _ => {
                let columns = self.until_eof()?;
                let columns = columns
                    .iter()
                    .map(|column| Column::read(column, false).unwrap());
                Ok(QueryResult {
                    affected: 0,
                    columns: columns.collect(),
                    rows: self.until_eof()?,
                })
            }
        }
    }

    /// Runs a statement with the protocol that yields rows in `format`.
    pub fn ask(
        &mut self,
        sql: &[u8],
        parameters: &[Value],
        format: Format,
    ) -> Result<QueryResult, Error> {
        self.tell(sql, parameters, format);
        self.hear(format)
    }

    /// Sends a statement without waiting. Call [`Self::hear`] to read the response.
    pub fn tell(&mut self, sql: &[u8], parameters: &[Value], format: Format) {
        if format == Format::Text {
            assert!(parameters.is_empty());
            return self.send(0, &[&[&[QUERY], sql].concat()]);
        }
        let mut execute = [&[EXECUTE], &LAST[..], &[0, 1, 0, 0, 0]].concat();
        if !parameters.is_empty() {
            let mut nulls = vec![0u8; parameters.len().div_ceil(8)];
            let (mut types, mut values) = (Vec::new(), Vec::new());
            for (at, parameter) in parameters.iter().enumerate() {
                match parameter {
                    Value::Null => {
                        nulls[at / 8] |= 1 << (at % 8);
                        types.extend([6, 0]);
                    }
                    Value::Integer(value) => {
                        types.extend([8, 0]);
                        values.extend((*value as i64).to_le_bytes());
                    }
                    Value::Double(value) => {
                        types.extend([5, 0]);
                        values.extend(value.to_le_bytes());
                    }
                    Value::Text(text) => {
                        types.extend([253, 0]);
                        values.push(u8::try_from(text.len()).unwrap());
                        values.extend(text);
                    }
                }
            }
            execute.extend(nulls);
            execute.push(1);
            execute.extend(types);
            execute.extend(values);
        }
        let prepare = [&[PREPARE], sql].concat();
        self.send(0, &[&prepare, &execute, &[&[CLOSE], &LAST[..]].concat()]);
    }

    /// Reads the next response.
    pub fn hear(&mut self, format: Format) -> Result<QueryResult, Error> {
        if format == Format::Text {
            return self.answer();
        }
        let prepared = self.packet();
        if prepared[0] == 0xff {
            // The pipelined execute fails as well.
            assert!(self.answer().is_err());
            return Err(error(&prepared));
        }
        let counts =
            [&prepared[5..7], &prepared[7..9]].map(|it| u16::from_le_bytes([it[0], it[1]]));
        for _ in counts.iter().filter(|&&count| count > 0) {
            self.until_eof()?;
        }
        self.answer()
    }
}

fn error(packet: &[u8]) -> Error {
    match Reply::read(packet) {
        Ok(Reply::Error(number, text)) => (number, text),
        other => panic!("{other:?}"),
    }
}
