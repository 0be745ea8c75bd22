use crate::auth::{NATIVE, SALT_BYTES};
use crate::reader::{Malformed, Reader};

/// What a server and a client can do: a bit for each.
pub struct Capabilities;

impl Capabilities {
    /// Unset by MariaDB: then four reserved bytes hold capabilities of its own.
    pub const MYSQL: u32 = 1;
    /// Rows that were found count as affected, changed or not.
    pub const FOUND_ROWS: u32 = 1 << 1;
    /// Columns have two bytes of flags.
    pub const LONG_FLAG: u32 = 1 << 2;
    /// The login names a database.
    pub const DATABASE: u32 = 1 << 3;
    /// Packets are compressed.
    pub const COMPRESS: u32 = 1 << 5;
    /// LOAD DATA LOCAL is possible.
    pub const LOCAL_FILES: u32 = 1 << 7;
    /// `sql_mode` has IGNORE_SPACE.
    pub const IGNORE_SPACE: u32 = 1 << 8;
    /// Both sides speak the protocol of 4.1.
    pub const PROTOCOL_41: u32 = 1 << 9;
    /// TLS begins after the greeting.
    pub const TLS: u32 = 1 << 11;
    /// Answers tell whether a transaction is open.
    pub const TRANSACTIONS: u32 = 1 << 13;
    /// The proof of a password has a length.
    pub const SECURE_CONNECTION: u32 = 1 << 15;
    /// Several statements may stand in one QUERY.
    pub const MULTI_STATEMENTS: u32 = 1 << 16;
    /// A statement may have several answers.
    pub const MULTI_RESULTS: u32 = 1 << 17;
    /// So may a prepared one.
    pub const PREPARED_MULTI_RESULTS: u32 = 1 << 18;
    /// The way to prove a password has a name.
    pub const PLUGIN_AUTH: u32 = 1 << 19;
    /// The client says what it is.
    pub const ATTRIBUTES: u32 = 1 << 20;
    /// The length of that proof is one of several bytes.
    pub const PLUGIN_AUTH_COUNTED: u32 = 1 << 21;
    /// Answers tell what has changed in the session.
    pub const SESSION_TRACK: u32 = 1 << 23;
    /// Rows end with an OK packet.
    pub const DEPRECATE_EOF: u32 = 1 << 24;
    /// Packets are compressed in another way.
    pub const ZSTD: u32 = 1 << 26;
    /// Among those of MariaDB's own: COM_STMT_BULK_EXECUTE.
    pub const EXTENDED_BULK: u32 = 1 << 2;
}

/// A server's first packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// Its version, as clients take it apart.
    pub version: Vec<u8>,
    /// The connection's number, by which it can be killed.
    pub connection: u32,
    /// What it can do.
    pub capabilities: u32,
    /// Its character set.
    pub charset: u8,
    /// Whether it commits by itself, and so on.
    pub status: u16,
    /// What MariaDB can do besides.
    pub extended: u32,
    /// Proofs are made with it.
    pub salt: [u8; SALT_BYTES],
    /// How a password is proved.
    pub plugin: Vec<u8>,
}

const VERSION: u64 = 10;

impl Greeting {
    /// Reads a payload.
    /// # Errors
    /// It is another packet.
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new("greeting", payload);
        if reader.number(1)? != VERSION {
            return reader.fail();
        }
        let version = reader.until_zero()?.to_vec();
        let connection = reader.number(4)? as u32;
        let mut salt = [0; SALT_BYTES];
        salt[..8].copy_from_slice(reader.take(8)?);
        reader.take(1)?;
        let low = reader.number(2)?;
        let charset = reader.number(1)? as u8;
        let status = reader.number(2)? as u16;
        let capabilities = (reader.number(2)? << 16 | low) as u32;
        if capabilities & Capabilities::PROTOCOL_41 == 0 {
            return reader.fail();
        }
        let salted = reader.number(1)?.max(21) - 8;
        reader.take(6)?;
        let extended = reader.number(4)? as u32;
        let rest = reader.take(usize::try_from(salted).unwrap_or(usize::MAX))?;
        salt[8..].copy_from_slice(&rest[..SALT_BYTES - 8]);
        let plugin = if reader.is_empty() {
            NATIVE.as_bytes()
        } else {
            // Old servers leave the zero out.
            reader.rest()
        };
        let plugin = plugin.split(|byte| *byte == 0).next().unwrap_or_default();
        Ok(Self {
            version,
            connection,
            capabilities,
            charset,
            status,
            extended: if capabilities & Capabilities::MYSQL == 0 {
                extended
            } else {
                0
            },
            salt,
            plugin: plugin.to_vec(),
        })
    }

    /// Writes the payload.
    pub fn write(&self) -> Vec<u8> {
        let mut out = vec![VERSION as u8];
        out.extend_from_slice(&self.version);
        out.push(0);
        out.extend_from_slice(&self.connection.to_le_bytes());
        out.extend_from_slice(&self.salt[..8]);
        out.push(0);
        let capabilities = self.capabilities.to_le_bytes();
        out.extend_from_slice(&capabilities[..2]);
        out.push(self.charset);
        out.extend_from_slice(&self.status.to_le_bytes());
        out.extend_from_slice(&capabilities[2..]);
        out.push(SALT_BYTES as u8 + 1);
        out.extend_from_slice(&[0; 6]);
        out.extend_from_slice(&self.extended.to_le_bytes());
        out.extend_from_slice(&self.salt[8..]);
        out.push(0);
        out.extend_from_slice(&self.plugin);
        out.push(0);
        out
    }
}
