use crate::handshake::Capabilities;
use crate::reader::{MalformedPacket, PayloadReader, write_length_encoded_bytes};

const TLS_REQUEST_BYTES: usize = 32;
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
    pub extended_capabilities: u32,
    /// User name.
    pub user: Vec<u8>,
    /// Authentication response, derived from the password and the salt.
    pub auth_response: Vec<u8>,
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
    pub fn read(payload: &[u8]) -> Result<Self, MalformedPacket> {
        let mut reader = PayloadReader::new("login", payload);
        let capabilities = reader.read_uint(4)? as u32;
        let has_capability = |capability: u32| capabilities & capability != 0;
        if !has_capability(Capabilities::PROTOCOL_41) {
            return reader.malformed_error();
        }

        let packet_bytes_max = reader.read_uint(4)? as u32;
        let charset = reader.read_uint(1)? as u8;
        // Of the 23 reserved bytes, MariaDB uses the last four for its own capabilities.
        reader.take(19)?;
        let extended_capabilities = reader.read_uint(4)? as u32;

        let user = reader.read_zero_terminated()?.to_vec();
        let auth_response = if has_capability(Capabilities::PLUGIN_AUTH_LENGTH_ENCODED) {
            reader.read_length_encoded_bytes()?
        } else if has_capability(Capabilities::SECURE_CONNECTION) {
            let length = reader.read_uint(1)?;
            reader.take(usize::try_from(length).unwrap_or(usize::MAX))?
        } else {
            reader.read_zero_terminated()?
        };

        let mut read_optional_name = |is_present: bool| {
            if is_present && !reader.is_empty() {
                reader.read_zero_terminated()
            } else {
                Ok(&[][..])
            }
        };
        let database = read_optional_name(has_capability(Capabilities::DATABASE))?.to_vec();
        let plugin = read_optional_name(has_capability(Capabilities::PLUGIN_AUTH))?.to_vec();
        let attributes = if has_capability(Capabilities::ATTRIBUTES) && !reader.is_empty() {
            reader.read_length_encoded_bytes()?
        } else {
            &[]
        };

        Ok(Self {
            capabilities,
            packet_bytes_max,
            charset,
            extended_capabilities,
            user,
            auth_response: auth_response.to_vec(),
            database,
            plugin,
            attributes: attributes.to_vec(),
        })
    }

    /// Returns whether a payload is an SSL request, which contains only the fields before the user
    /// name.
    pub fn is_tls_request(payload: &[u8]) -> bool {
        let low_capabilities =
            [payload.first(), payload.get(1)].map(|byte| byte.copied().unwrap_or(0));
        payload.len() == TLS_REQUEST_BYTES
            && u32::from(u16::from_le_bytes(low_capabilities)) & Capabilities::TLS != 0
    }

    /// Encodes the SSL request that precedes this handshake response.
    pub fn write_tls_request(&self) -> Vec<u8> {
        let mut request = self.write();
        request.truncate(TLS_REQUEST_BYTES);
        request
    }

    /// Encodes the payload, setting the capability flags to match the fields that are present.
    pub fn write(&self) -> Vec<u8> {
        let mut capabilities = self.capabilities
            | Capabilities::PROTOCOL_41
            | Capabilities::SECURE_CONNECTION
            | Capabilities::PLUGIN_AUTH;
        let mut set_capability = |capability: u32, is_set: bool| {
            if is_set {
                capabilities |= capability
            } else {
                capabilities &= !capability
            }
        };
        set_capability(Capabilities::DATABASE, !self.database.is_empty());
        set_capability(Capabilities::ATTRIBUTES, !self.attributes.is_empty());
        set_capability(Capabilities::PLUGIN_AUTH_LENGTH_ENCODED, true);

        let mut out = capabilities.to_le_bytes().to_vec();
        out.extend_from_slice(&self.packet_bytes_max.to_le_bytes());
        out.push(self.charset);
        out.extend_from_slice(&[0; 19]);
        out.extend_from_slice(&self.extended_capabilities.to_le_bytes());

        out.extend_from_slice(&self.user);
        out.push(0);
        write_length_encoded_bytes(&mut out, &self.auth_response);
        if !self.database.is_empty() {
            out.extend_from_slice(&self.database);
            out.push(0);
        }

        out.extend_from_slice(&self.plugin);
        out.push(0);
        if !self.attributes.is_empty() {
            write_length_encoded_bytes(&mut out, &self.attributes);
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
    pub fn read(payload: &[u8]) -> Result<Self, MalformedPacket> {
        let mut reader = PayloadReader::new("change user", payload);
        reader.take(1)?;

        let user = reader.read_zero_terminated()?.to_vec();
        let length = reader.read_uint(1)?;
        reader.take(usize::try_from(length).unwrap_or(usize::MAX))?;
        let database = reader.read_zero_terminated()?.to_vec();

        let charset = if reader.is_empty() {
            None
        } else {
            Some(reader.read_uint(2)? as u16)
        };
        let plugin = if reader.is_empty() {
            &[]
        } else {
            reader.read_zero_terminated()?
        };

        Ok(Self {
            user,
            database,
            charset,
            plugin: plugin.to_vec(),
            attributes: reader.take_rest().to_vec(),
        })
    }

    /// Encodes the payload. `auth_response` must have been computed with `plugin` and the salt of
    /// the server's handshake.
    pub fn write(&self, auth_response: &[u8], plugin: &[u8]) -> Vec<u8> {
        let mut out = vec![COM_CHANGE_USER];
        out.extend_from_slice(&self.user);
        out.push(0);

        // An authentication response has at most 32 bytes.
        out.push(auth_response.len() as u8);
        out.extend_from_slice(auth_response);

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
    fn only_a_short_login_with_the_tls_flag_is_a_tls_request() {
        let login = Login {
            capabilities: Capabilities::TLS,
            user: b"ann".to_vec(),
            ..Login::default()
        };
        assert!(Login::is_tls_request(&login.write_tls_request()));
        assert!(!Login::is_tls_request(&login.write()) && !Login::is_tls_request(b""));
        assert!(!Login::is_tls_request(
            &Login::default().write_tls_request()
        ));
    }

    #[test]
    fn change_user_request_round_trips() {
        let request =
            ChangeUser::read(b"\x11ann\0\x02xybank\0\x2d\0native\0\x04\x01a\x01b").unwrap();
        assert_eq!(
            (&request.user[..], &request.database[..]),
            (&b"ann"[..], &b"bank"[..])
        );
        assert_eq!(
            (request.charset, &request.plugin[..]),
            (Some(45), &b"native"[..])
        );
        assert_eq!(
            ChangeUser::read(&request.write(b"xyz", b"native")),
            Ok(request)
        );
        assert!(ChangeUser::read(b"\x11ann").is_err());
    }
}
