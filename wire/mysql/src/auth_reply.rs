use crate::auth::SALT_BYTES;
use crate::reader::{MalformedPacket, PayloadReader};

/// A server's packet during authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthReply {
    /// Authentication succeeded.
    Ok,
    /// Authentication failed, with an error number and message.
    Error(u16, String),
    /// The server requests a different authentication plugin.
    Switch {
        /// Name of the plugin.
        plugin: Vec<u8>,
        /// Salt to use with the plugin.
        salt: Vec<u8>,
    },
    /// Additional data for the current authentication plugin.
    More(Vec<u8>),
}

impl AuthReply {
    /// Parses a payload.
    ///
    /// # Errors
    ///
    /// Returns an error if the payload is not an authentication response.
    pub fn read(payload: &[u8]) -> Result<Self, MalformedPacket> {
        let mut reader = PayloadReader::new("authentication response", payload);
        Ok(match reader.read_uint(1)? {
            0x00 => Self::Ok,
            0x01 => Self::More(reader.take_rest().to_vec()),
            0xfe => {
                let plugin = reader.read_zero_terminated()?.to_vec();
                let rest = reader.take_rest();
                let salt = rest.get(..SALT_BYTES).unwrap_or(rest).to_vec();
                Self::Switch { plugin, salt }
            }
            0xff => {
                let number = reader.read_uint(2)? as u16;
                let text = String::from_utf8_lossy(reader.take_rest());
                // Strip the SQL state, such as `#HY000`, that precedes the message.
                let text = match text.strip_prefix('#') {
                    Some(text) => text.get(5..).unwrap_or_default().to_owned(),
                    None => text.into_owned(),
                };
                Self::Error(number, text)
            }
            _ => return reader.malformed_error(),
        })
    }
}

/// Writes an error's payload.
pub fn write_error(number: u16, state: &[u8; 5], text: &str) -> Vec<u8> {
    let mut out = vec![0xff];
    out.extend_from_slice(&number.to_le_bytes());
    out.push(b'#');
    out.extend_from_slice(state);
    out.extend_from_slice(text.as_bytes());
    out
}
