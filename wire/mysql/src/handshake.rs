use crate::auth::{NATIVE_PASSWORD, SALT_BYTES};
use crate::reader::{MalformedPacket, PayloadReader};

/// Capability flags of clients and servers.
pub struct Capabilities;

impl Capabilities {
    /// Set by MySQL. MariaDB clears it to signal that four reserved bytes hold its extended
    /// capabilities.
    pub const MYSQL: u32 = 1;
    /// Affected rows count matched rows rather than changed rows.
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
    /// The 4.1 protocol is supported.
    pub const PROTOCOL_41: u32 = 1 << 9;
    /// TLS is negotiated after the server's handshake packet.
    pub const TLS: u32 = 1 << 11;
    /// Responses report whether a transaction is open.
    pub const TRANSACTIONS: u32 = 1 << 13;
    /// The authentication response has a length prefix.
    pub const SECURE_CONNECTION: u32 = 1 << 15;
    /// A query may contain several statements.
    pub const MULTI_STATEMENTS: u32 = 1 << 16;
    /// A statement may return several result sets.
    pub const MULTI_RESULTS: u32 = 1 << 17;
    /// A prepared statement may return several result sets.
    pub const PREPARED_MULTI_RESULTS: u32 = 1 << 18;
    /// Authentication plugins are negotiated by name.
    pub const PLUGIN_AUTH: u32 = 1 << 19;
    /// The client sends connection attributes.
    pub const ATTRIBUTES: u32 = 1 << 20;
    /// The authentication response has a length-encoded prefix, which may span several bytes.
    pub const PLUGIN_AUTH_LENGTH_ENCODED: u32 = 1 << 21;
    /// Responses report changes of session state.
    pub const SESSION_TRACK: u32 = 1 << 23;
    /// Result sets end with an OK packet instead of an EOF packet.
    pub const DEPRECATE_EOF: u32 = 1 << 24;
    /// Packets are compressed with zstd.
    pub const ZSTD: u32 = 1 << 26;
    /// MariaDB extended capability for COM_STMT_BULK_EXECUTE.
    pub const EXTENDED_BULK: u32 = 1 << 2;
    /// MariaDB extended capability for type names such as `json` in column definitions.
    pub const EXTENDED_METADATA: u32 = 1 << 3;
}

/// The server's initial handshake packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerHandshake {
    /// Server version string, which clients parse.
    pub version: Vec<u8>,
    /// Connection ID, as used by `KILL`.
    pub connection: u32,
    /// The server's capability flags.
    pub capabilities: u32,
    /// The server's default character set.
    pub charset: u8,
    /// Server status flags, such as autocommit.
    pub status: u16,
    /// MariaDB's extended capability flags.
    pub extended_capabilities: u32,
    /// Random challenge for password authentication.
    pub salt: [u8; SALT_BYTES],
    /// Name of the default authentication plugin.
    pub plugin: Vec<u8>,
}

const PROTOCOL_VERSION: u64 = 10;

impl ServerHandshake {
    /// Parses a payload.
    ///
    /// # Errors
    ///
    /// Returns an error if the payload is not a handshake packet.
    pub fn read(payload: &[u8]) -> Result<Self, MalformedPacket> {
        let mut reader = PayloadReader::new("greeting", payload);
        if reader.read_uint(1)? != PROTOCOL_VERSION {
            return reader.malformed_error();
        }

        let version = reader.read_zero_terminated()?.to_vec();
        let connection = reader.read_uint(4)? as u32;
        // The salt and the capabilities are each split in two parts. A filler byte follows the
        // first.
        let mut salt = [0; SALT_BYTES];
        salt[..8].copy_from_slice(reader.take(8)?);
        reader.take(1)?;

        let low_capabilities = reader.read_uint(2)?;
        let charset = reader.read_uint(1)? as u8;
        let status = reader.read_uint(2)? as u16;
        let capabilities = (reader.read_uint(2)? << 16 | low_capabilities) as u32;
        if capabilities & Capabilities::PROTOCOL_41 == 0 {
            return reader.malformed_error();
        }

        // The second part of the salt has at least 13 bytes, including its terminating zero.
        let salt_rest_length = reader.read_uint(1)?.max(21) - 8;
        // Of the ten reserved bytes, MariaDB uses the last four for its own capabilities.
        reader.take(6)?;
        let extended_capabilities = reader.read_uint(4)? as u32;
        let salt_rest = reader.take(usize::try_from(salt_rest_length).unwrap_or(usize::MAX))?;
        salt[8..].copy_from_slice(&salt_rest[..SALT_BYTES - 8]);

        let plugin = if reader.is_empty() {
            NATIVE_PASSWORD.as_bytes()
        } else {
            // Old servers omit the terminating zero byte.
            reader.take_rest()
        };
        let plugin = plugin.split(|byte| *byte == 0).next().unwrap_or_default();

        Ok(Self {
            version,
            connection,
            capabilities,
            charset,
            status,
            extended_capabilities: if capabilities & Capabilities::MYSQL == 0 {
                extended_capabilities
            } else {
                0
            },
            salt,
            plugin: plugin.to_vec(),
        })
    }

    /// Writes the payload.
    pub fn write(&self) -> Vec<u8> {
        let mut out = vec![PROTOCOL_VERSION as u8];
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
        out.extend_from_slice(&self.extended_capabilities.to_le_bytes());
        out.extend_from_slice(&self.salt[8..]);
        out.push(0);

        out.extend_from_slice(&self.plugin);
        out.push(0);
        out
    }
}
