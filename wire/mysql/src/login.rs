use crate::greeting::Capabilities;
use crate::reader::{Malformed, Reader, write_counted};

const TLS_WISH_BYTES: usize = 32;
const COM_CHANGE_USER: u8 = 17;
const UTF8MB4: u16 = 45;

/// The client's handshake response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    /// Capability flags that the client requests.
    pub capabilities: u32,
    /// Maximum packet size that the client accepts.
    pub packet_bytes_max: u32,
    /// The client's character set.
    pub charset: u8,
    /// MariaDB extended capability flags that the client requests.
    pub extended: u32,
    /// User name.
    pub user: Vec<u8>,
    /// Authentication response, derived from the password and the salt.
    pub proof: Vec<u8>,
    /// Initial database, or empty for none.
    pub database: Vec<u8>,
    /// Name of the authentication plugin, or empty if unspecified.
    pub plugin: Vec<u8>,
    /// Connection attributes in wire format.
    pub attributes: Vec<u8>,
}

impl Login {
    /// Parses a payload.
    ///
    /// # Errors
    ///
    /// Returns an error if the payload is not a handshake response. That includes an SSL request,
    /// which has only the leading fields.
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new("login", payload);
        let capabilities = reader.number(4)? as u32;
        let has = |capability: u32| capabilities & capability != 0;
        if !has(Capabilities::PROTOCOL_41) {
            return reader.fail();
        }
        let packet_bytes_max = reader.number(4)? as u32;
        let charset = reader.number(1)? as u8;
        reader.take(19)?;
        let extended = reader.number(4)? as u32;
        let user = reader.until_zero()?.to_vec();
        let proof = if has(Capabilities::PLUGIN_AUTH_COUNTED) {
            reader.counted()?
        } else if has(Capabilities::SECURE_CONNECTION) {
            let length = reader.number(1)?;
            reader.take(usize::try_from(length).unwrap_or(usize::MAX))?
        } else {
            reader.until_zero()?
        };
        let mut name = |there_is: bool| {
            if there_is && !reader.is_empty() {
                reader.until_zero()
            } else {
                Ok(&[][..])
            }
        };
        let database = name(has(Capabilities::DATABASE))?.to_vec();
        let plugin = name(has(Capabilities::PLUGIN_AUTH))?.to_vec();
        let attributes = if has(Capabilities::ATTRIBUTES) && !reader.is_empty() {
            reader.counted()?
        } else {
            &[]
        };
        Ok(Self {
            capabilities,
            packet_bytes_max,
            charset,
            extended,
            user,
            proof: proof.to_vec(),
            database,
            plugin,
            attributes: attributes.to_vec(),
        })
    }

    /// Returns whether a payload is an SSL request, which contains only the fields before the user
    /// name.
    pub fn is_tls_wish(payload: &[u8]) -> bool {
        let low = [payload.first(), payload.get(1)].map(|byte| byte.copied().unwrap_or(0));
        payload.len() == TLS_WISH_BYTES
            && u32::from(u16::from_le_bytes(low)) & Capabilities::TLS != 0
    }

    /// Encodes the SSL request that precedes this handshake response.
    pub fn write_tls_wish(&self) -> Vec<u8> {
        let mut wish = self.write();
        wish.truncate(TLS_WISH_BYTES);
        wish
    }

    /// Encodes the payload, setting the capability flags to match the fields that are present.
    pub fn write(&self) -> Vec<u8> {
        let mut capabilities = self.capabilities
            | Capabilities::PROTOCOL_41
            | Capabilities::SECURE_CONNECTION
            | Capabilities::PLUGIN_AUTH;
        let mut set = |capability: u32, is_set: bool| {
            if is_set {
                capabilities |= capability
            } else {
                capabilities &= !capability
            }
        };
        set(Capabilities::DATABASE, !self.database.is_empty());
        set(Capabilities::ATTRIBUTES, !self.attributes.is_empty());
        set(Capabilities::PLUGIN_AUTH_COUNTED, true);
        let mut out = capabilities.to_le_bytes().to_vec();
        out.extend_from_slice(&self.packet_bytes_max.to_le_bytes());
        out.push(self.charset);
        out.extend_from_slice(&[0; 19]);
        out.extend_from_slice(&self.extended.to_le_bytes());
        out.extend_from_slice(&self.user);
        out.push(0);
        write_counted(&mut out, &self.proof);
        if !self.database.is_empty() {
            out.extend_from_slice(&self.database);
            out.push(0);
        }
        out.extend_from_slice(&self.plugin);
        out.push(0);
        if !self.attributes.is_empty() {
            write_counted(&mut out, &self.attributes);
        }
        out
    }
}

/// A COM_CHANGE_USER request. Its authentication response is omitted, because the proxy challenges
/// the client again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeUser {
    /// Name of the new user.
    pub user: Vec<u8>,
    /// Initial database, or empty for none.
    pub database: Vec<u8>,
    /// The client's character set, if specified.
    pub charset: Option<u16>,
    /// Name of the authentication plugin, or empty if unspecified.
    pub plugin: Vec<u8>,
    /// Connection attributes, including their length prefix.
    pub attributes: Vec<u8>,
}

impl ChangeUser {
    /// Parses a payload.
    ///
    /// # Errors
    ///
    /// Returns an error if the payload is malformed.
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new("change user", payload);
        reader.take(1)?;
        let user = reader.until_zero()?.to_vec();
        let length = reader.number(1)?;
        reader.take(usize::try_from(length).unwrap_or(usize::MAX))?;
        let database = reader.until_zero()?.to_vec();
        let charset = if reader.is_empty() {
            None
        } else {
            Some(reader.number(2)? as u16)
        };
        let plugin = if reader.is_empty() {
            &[]
        } else {
            reader.until_zero()?
        };
        Ok(Self {
            user,
            database,
            charset,
            plugin: plugin.to_vec(),
            attributes: reader.rest().to_vec(),
        })
    }

    /// Encodes the payload. `proof` must have been computed with `plugin` and the salt of the
    /// server's handshake.
    pub fn write(&self, proof: &[u8], plugin: &[u8]) -> Vec<u8> {
        let mut out = vec![COM_CHANGE_USER];
        out.extend_from_slice(&self.user);
        out.push(0);
        // An authentication response has at most 32 bytes.
        out.push(proof.len() as u8);
        out.extend_from_slice(proof);
        out.extend_from_slice(&self.database);
        out.push(0);
        let charset = self.charset.unwrap_or(UTF8MB4);
        out.extend_from_slice(&charset.to_le_bytes());
        out.extend_from_slice(plugin);
        out.push(0);
        out.extend_from_slice(&self.attributes);
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wish_for_tls_is_the_beginning_of_a_login() {
        let login = Login {
            capabilities: Capabilities::TLS,
            user: b"ann".to_vec(),
            ..Login::default()
        };
        assert!(Login::is_tls_wish(&login.write_tls_wish()));
        assert!(!Login::is_tls_wish(&login.write()) && !Login::is_tls_wish(b""));
        assert!(!Login::is_tls_wish(&Login::default().write_tls_wish()));
    }

    #[test]
    fn a_change_of_the_user_is_read() {
        let read = ChangeUser::read(b"\x11ann\0\x02xybank\0\x2d\0native\0\x04\x01a\x01b").unwrap();
        assert_eq!(
            (&read.user[..], &read.database[..]),
            (&b"ann"[..], &b"bank"[..])
        );
        assert_eq!((read.charset, &read.plugin[..]), (Some(45), &b"native"[..]));
        assert_eq!(ChangeUser::read(&read.write(b"xyz", b"native")), Ok(read));
        assert!(ChangeUser::read(b"\x11ann").is_err());
    }
}
