//! A minimal MySQL client that exposes each packet it receives.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use diwan_testkit::wait_timeout;
use diwan_wire_mysql::auth::compute_auth_response;
use diwan_wire_mysql::{
    AuthReply, Capabilities, ChangeUser, Command, ExecuteRequest, FetchRequest, Login, OkPacket,
    Parameter, PrepareResponse, ServerError, ServerHandshake, read_column_count, read_text_row,
    write_packet,
};

use diwan_proxy_sharding::Column;

/// The response to a statement.
#[derive(Clone, Debug, Default)]
pub struct QueryResult {
    /// Row values, with the string `NULL` for NULL.
    pub rows: Vec<Vec<String>>,
    /// The rows as they were received.
    pub payloads: Vec<Vec<u8>>,
    pub columns: Vec<Column>,
    pub done: OkPacket,
}

impl QueryResult {
    /// Formats the rows, with spaces between values and commas between rows.
    pub fn text(&self) -> String {
        let rows: Vec<String> = self.rows.iter().map(|row| row.join(" ")).collect();
        rows.join(", ")
    }
}

pub struct TestClient {
    stream: TcpStream,
    pub id: u32,
    sequence: u8,
}

impl TestClient {
    pub fn connect(
        address: SocketAddr,
        user: &str,
        password: &str,
        database: &str,
    ) -> io::Result<Self> {
        Self::connect_with_plugin(None, address, user, password, database)
    }

    /// Connects with a specific authentication plugin. Like MySQL's clients, sends no initial proof
    /// if the server names another plugin.
    pub fn connect_with_plugin(
        client_plugin: Option<&str>,
        address: SocketAddr,
        user: &str,
        password: &str,
        database: &str,
    ) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(wait_timeout()))?;
        stream.set_nodelay(true)?;
        let mut client = Self {
            stream,
            id: 0,
            sequence: 0,
        };

        let handshake = ServerHandshake::read(&client.read()?).map_err(io::Error::other)?;
        client.id = handshake.connection;
        let proof = match client_plugin {
            Some(name) if name.as_bytes() != handshake.plugin => Vec::new(),
            _ => compute_auth_response(&handshake.plugin, password.as_bytes(), &handshake.salt)
                .unwrap(),
        };
        let plugin = client_plugin.map_or(handshake.plugin, |name| name.as_bytes().to_vec());

        let login = Login {
            capabilities: Capabilities::PROTOCOL_41
                | Capabilities::TRANSACTIONS
                | Capabilities::LONG_FLAG
                | Capabilities::MULTI_STATEMENTS
                | Capabilities::MULTI_RESULTS
                | Capabilities::SESSION_TRACK
                | Capabilities::DEPRECATE_EOF,
            extended_capabilities: handshake.extended_capabilities
                & (Capabilities::EXTENDED_BULK | Capabilities::EXTENDED_METADATA),
            packet_bytes_max: 1 << 24,
            charset: 45, // utf8mb4_general_ci
            user: user.as_bytes().to_vec(),
            auth_response: proof,
            database: database.as_bytes().to_vec(),
            plugin,
            ..Login::default()
        };

        client.write(&login.write(), 1)?;
        client.authenticate(password)?;
        Ok(client)
    }

    /// Responds to authentication requests until the server accepts or rejects the login.
    fn authenticate(&mut self, password: &str) -> io::Result<()> {
        loop {
            let reply = self.read()?;
            match AuthReply::read(&reply).map_err(io::Error::other)? {
                AuthReply::Ok => return Ok(()),
                AuthReply::Error(..) => {
                    let error = ServerError::read(&reply).map_err(io::Error::other)?;
                    return Err(io::Error::other(error));
                }
                AuthReply::Switch { plugin, salt } => {
                    let proof = compute_auth_response(&plugin, password.as_bytes(), &salt).unwrap();
                    self.write(&proof, self.sequence)?;
                }
                AuthReply::More(_) => {}
            }
        }
    }

    /// Sends `COM_CHANGE_USER` and authenticates.
    pub fn change_user(
        &mut self,
        plugin: &str,
        user: &str,
        password: &str,
        database: &str,
    ) -> io::Result<()> {
        let request = ChangeUser {
            user: user.as_bytes().to_vec(),
            database: database.as_bytes().to_vec(),
            ..ChangeUser::default()
        };
        self.write(&request.write(&[], plugin.as_bytes()), 0)?;
        self.authenticate(password)
    }

    fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut head = [0; 4];
        self.stream.read_exact(&mut head)?;
        self.sequence = head[3].wrapping_add(1);
        let length = u32::from_le_bytes([head[0], head[1], head[2], 0]);
        let mut payload = vec![0; length as usize];
        self.stream.read_exact(&mut payload)?;
        Ok(payload)
    }

    fn write(&mut self, payload: &[u8], sequence: u8) -> io::Result<()> {
        let mut packet = Vec::new();
        write_packet(&mut packet, sequence, payload);
        self.stream.write_all(&packet)
    }

    /// Returns a clone of the TCP stream.
    pub fn stream(&mut self) -> TcpStream {
        self.stream.try_clone().unwrap()
    }

    /// Returns true if the connection closes without delivering another packet.
    pub fn is_closed(&mut self) -> bool {
        self.read().is_err()
    }

    /// Sends a command without reading a response.
    pub fn send_command(&mut self, payload: &[u8]) {
        // The proxy may have closed the session.
        let _ = self.write(payload, 0);
    }

    /// Sends a command and returns the first response packet.
    pub fn command(&mut self, payload: &[u8]) -> io::Result<Vec<u8>> {
        self.write(payload, 0)?;
        self.read()
    }

    fn read_response(&mut self) -> io::Result<Result<QueryResult, ServerError>> {
        let first = self.read()?;
        if let Ok(error) = ServerError::read(&first) {
            return Ok(Err(error));
        }

        if first[0] == 0 {
            let done = OkPacket::read(&first).map_err(io::Error::other)?;
            return Ok(Ok(QueryResult {
                done,
                ..QueryResult::default()
            }));
        }

        let mut columns = Vec::new();
        for _ in 0..read_column_count(&first).map_err(io::Error::other)? {
            columns.push(Column::read(&self.read()?).unwrap());
        }
        Ok(self
            .read_rows()?
            .map(|result| QueryResult { columns, ..result }))
    }

    fn read_rows(&mut self) -> io::Result<Result<QueryResult, ServerError>> {
        let mut result = QueryResult::default();
        loop {
            let payload = self.read()?;
            if let Ok(error) = ServerError::read(&payload) {
                return Ok(Err(error));
            }
            if OkPacket::ends_rows(&payload) {
                result.done = OkPacket::read(&payload).map_err(io::Error::other)?;
                return Ok(Ok(result));
            }

            let text = |value: Option<&[u8]>| match value {
                Some(value) => String::from_utf8_lossy(value).into_owned(),
                None => "NULL".to_owned(),
            };
            // Binary rows start with a zero byte. Tests compare them without decoding.
            let row = match payload.first() {
                Some(0) => vec![format!("{payload:?}")],
                _ => read_text_row(&payload)
                    .unwrap()
                    .into_iter()
                    .map(text)
                    .collect(),
            };

            result.rows.push(row);
            result.payloads.push(payload);
        }
    }

    /// Runs a statement. The outer error means that the connection was lost.
    pub fn try_query(&mut self, sql: &str) -> io::Result<Result<QueryResult, ServerError>> {
        self.write(&[&[Command::QUERY][..], sql.as_bytes()].concat(), 0)?;
        self.read_response()
    }

    /// Reads the next result of a multi-statement query.
    pub fn next_result(&mut self) -> Result<QueryResult, ServerError> {
        self.read_response().unwrap()
    }

    pub fn query(&mut self, sql: &str) -> Result<QueryResult, ServerError> {
        self.try_query(sql)
            .unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Runs a statement that must succeed.
    pub fn query_ok(&mut self, sql: &str) -> QueryResult {
        self.query(sql)
            .unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Creates an empty database, replacing any that has this name.
    pub fn recreate_database(&mut self, name: &str) {
        self.query_ok(&format!("DROP DATABASE IF EXISTS `{name}`"));
        self.query_ok(&format!("CREATE DATABASE `{name}` CHARACTER SET utf8mb4"));
    }

    /// Runs a statement and returns its formatted rows.
    pub fn query_text(&mut self, sql: &str) -> String {
        self.query_ok(sql).text()
    }

    /// Runs a statement that must fail and returns its error number.
    pub fn query_error(&mut self, sql: &str) -> u16 {
        match self.query(sql) {
            Ok(result) => panic!("{sql}: {result:?}"),
            Err(error) => error.number,
        }
    }

    /// Prepares a statement and returns its ID and parameter count.
    pub fn prepare(&mut self, sql: &str) -> Result<PrepareResponse, ServerError> {
        let payload = [&[Command::STMT_PREPARE][..], sql.as_bytes()].concat();
        let reply = self.command(&payload).unwrap();
        if let Ok(error) = ServerError::read(&reply) {
            return Err(error);
        }
        let prepared = PrepareResponse::read(&reply).unwrap();
        for _ in 0..prepared.parameters + prepared.columns {
            self.read().unwrap();
        }
        Ok(prepared)
    }

    pub fn fetch(&mut self, statement: u32, rows: u32) -> Result<QueryResult, ServerError> {
        self.write(&FetchRequest { statement, rows }.write(), 0)
            .unwrap();
        self.read_rows().unwrap()
    }

    pub fn execute(
        &mut self,
        statement: u32,
        parameters: &[Parameter],
    ) -> Result<QueryResult, ServerError> {
        let parameters: Vec<&Parameter> = parameters.iter().collect();
        self.write(&ExecuteRequest::write(statement, &parameters), 0)
            .unwrap();
        self.read_response().unwrap()
    }
}
