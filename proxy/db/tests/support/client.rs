//! A minimal MySQL client that exposes each packet it receives.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use diwan_mysql::auth::prove;
use diwan_mysql::{
    Capabilities, ChangeUser, Command, Done, Execute, Fetch, Greeting, Login, Parameter, Prepared,
    Reply, ServerError, read_column_count, read_text_row, write_packet,
};
use diwan_testkit::wait_timeout;

use diwan_sharding::Column;

/// The response to a statement.
#[derive(Clone, Debug, Default)]
pub struct QueryResult {
    /// Row values, with the string `NULL` for NULL.
    pub rows: Vec<Vec<String>>,
    /// The rows as they were received.
    pub payloads: Vec<Vec<u8>>,
    pub columns: Vec<Column>,
    pub done: Done,
}

impl QueryResult {
    /// Formats the rows, with spaces between values and commas between rows.
    pub fn text(&self) -> String {
        let rows: Vec<String> = self.rows.iter().map(|row| row.join(" ")).collect();
        rows.join(", ")
    }
}

pub struct Client {
    stream: TcpStream,
    pub id: u32,
    sequence: u8,
}

impl Client {
    pub fn connect(
        address: SocketAddr,
        user: &str,
        password: &str,
        database: &str,
    ) -> io::Result<Self> {
        Self::connect_by(None, address, user, password, database)
    }

    /// Connects with a specific authentication plugin. Like MySQL's clients, sends no initial proof
    /// if the server names another plugin.
    pub fn connect_by(
        own_plugin: Option<&str>,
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
        let greeting = Greeting::read(&client.read()?).map_err(io::Error::other)?;
        client.id = greeting.connection;
        let proof = match own_plugin {
            Some(own) if own.as_bytes() != greeting.plugin => Vec::new(),
            _ => prove(&greeting.plugin, password.as_bytes(), &greeting.salt).unwrap(),
        };
        let plugin = own_plugin.map_or(greeting.plugin, |own| own.as_bytes().to_vec());
        let login = Login {
            capabilities: Capabilities::PROTOCOL_41
                | Capabilities::TRANSACTIONS
                | Capabilities::LONG_FLAG
                | Capabilities::MULTI_STATEMENTS
                | Capabilities::MULTI_RESULTS
                | Capabilities::SESSION_TRACK
                | Capabilities::DEPRECATE_EOF,
            extended: greeting.extended
                & (Capabilities::EXTENDED_BULK | Capabilities::EXTENDED_METADATA),
            packet_bytes_max: 1 << 24,
            charset: 45,
            user: user.as_bytes().to_vec(),
            proof,
            database: database.as_bytes().to_vec(),
            plugin,
            ..Login::default()
        };
        client.write(&login.write(), 1)?;
        client.prove(password)?;
        Ok(client)
    }

    /// Responds to authentication requests until the server accepts or rejects the login.
    fn prove(&mut self, password: &str) -> io::Result<()> {
        loop {
            let reply = self.read()?;
            match Reply::read(&reply).map_err(io::Error::other)? {
                Reply::Ok => return Ok(()),
                Reply::Error(..) => {
                    let error = ServerError::read(&reply).map_err(io::Error::other)?;
                    return Err(io::Error::other(error));
                }
                Reply::Switch { plugin, salt } => {
                    let proof = prove(&plugin, password.as_bytes(), &salt).unwrap();
                    self.write(&proof, self.sequence)?;
                }
                Reply::More(_) => {}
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
        let wish = ChangeUser {
            user: user.as_bytes().to_vec(),
            database: database.as_bytes().to_vec(),
            ..ChangeUser::default()
        };
        self.write(&wish.write(&[], plugin.as_bytes()), 0)?;
        self.prove(password)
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
    pub fn is_ended(&mut self) -> bool {
        self.read().is_err()
    }

    /// Sends a command without reading a response.
    pub fn write_only(&mut self, payload: &[u8]) {
        // The proxy may have closed the session.
        let _ = self.write(payload, 0);
    }

    /// Sends a command and returns the first response packet.
    pub fn command(&mut self, payload: &[u8]) -> io::Result<Vec<u8>> {
        self.write(payload, 0)?;
        self.read()
    }

    fn answer(&mut self) -> io::Result<Result<QueryResult, ServerError>> {
        let first = self.read()?;
        if let Ok(error) = ServerError::read(&first) {
            return Ok(Err(error));
        }
        if first[0] == 0 {
            let done = Done::read(&first).map_err(io::Error::other)?;
            return Ok(Ok(QueryResult {
                done,
                ..QueryResult::default()
            }));
        }
        let mut columns = Vec::new();
        for _ in 0..read_column_count(&first).map_err(io::Error::other)? {
            columns.push(Column::read(&self.read()?).unwrap());
        }
        Ok(self.rows()?.map(|result| QueryResult { columns, ..result }))
    }

    fn rows(&mut self) -> io::Result<Result<QueryResult, ServerError>> {
        let mut answer = QueryResult::default();
        loop {
            let payload = self.read()?;
            if let Ok(error) = ServerError::read(&payload) {
                return Ok(Err(error));
            }
            if Done::ends_rows(&payload) {
                answer.done = Done::read(&payload).map_err(io::Error::other)?;
                return Ok(Ok(answer));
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
            answer.rows.push(row);
            answer.payloads.push(payload);
        }
    }

    /// Runs a statement. The outer error means that the connection was lost.
    pub fn try_query(&mut self, sql: &str) -> io::Result<Result<QueryResult, ServerError>> {
        self.write(&[&[Command::QUERY][..], sql.as_bytes()].concat(), 0)?;
        self.answer()
    }

    /// Reads the next result of a multi-statement query.
    pub fn next(&mut self) -> Result<QueryResult, ServerError> {
        self.answer().unwrap()
    }

    pub fn query(&mut self, sql: &str) -> Result<QueryResult, ServerError> {
        self.try_query(sql)
            .unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Runs a statement that must succeed.
    pub fn ok(&mut self, sql: &str) -> QueryResult {
        self.query(sql)
            .unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Creates an empty database, replacing any that has this name.
    pub fn recreate(&mut self, name: &str) {
        self.ok(&format!("DROP DATABASE IF EXISTS `{name}`"));
        self.ok(&format!("CREATE DATABASE `{name}` CHARACTER SET utf8mb4"));
    }

    /// Runs a statement and returns its formatted rows.
    pub fn text(&mut self, sql: &str) -> String {
        self.ok(sql).text()
    }

    /// Runs a statement that must fail and returns its error number.
    pub fn error(&mut self, sql: &str) -> u16 {
        match self.query(sql) {
            Ok(answer) => panic!("{sql}: {answer:?}"),
            Err(error) => error.number,
        }
    }

    /// Prepares a statement and returns its ID and parameter count.
    pub fn prepare(&mut self, sql: &str) -> Result<Prepared, ServerError> {
        let payload = [&[Command::STMT_PREPARE][..], sql.as_bytes()].concat();
        let reply = self.command(&payload).unwrap();
        if let Ok(error) = ServerError::read(&reply) {
            return Err(error);
        }
        let prepared = Prepared::read(&reply).unwrap();
        for _ in 0..prepared.parameters + prepared.columns {
            self.read().unwrap();
        }
        Ok(prepared)
    }

    pub fn fetch(&mut self, statement: u32, rows: u32) -> Result<QueryResult, ServerError> {
        self.write(&Fetch { statement, rows }.write(), 0).unwrap();
        self.rows().unwrap()
    }

    pub fn execute(
        &mut self,
        statement: u32,
        parameters: &[Parameter],
    ) -> Result<QueryResult, ServerError> {
        let parameters: Vec<&Parameter> = parameters.iter().collect();
        self.write(&Execute::write(statement, &parameters), 0)
            .unwrap();
        self.answer().unwrap()
    }
}
