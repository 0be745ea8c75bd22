use crate::greeting::Capabilities;
use crate::reader::{Malformed, Reader, write_counted};

const TLS_WISH_BYTES: usize = 32;
const COM_CHANGE_USER: u8 = 17;
const UTF8MB4: u16 = 45;

/// A client's answer to the greeting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    /// What it can do, and wants.
    pub capabilities: u32,
    /// The longest packet that it takes.
    pub packet_bytes_max: u32,
    /// Its character set.
    pub charset: u8,
    /// What it can do of what only MariaDB can.
    pub extended: u32,
    /// Who.
    pub user: Vec<u8>,
    /// That it knows the password.
    pub proof: Vec<u8>,
    /// Where it wants to work; empty for nowhere.
    pub database: Vec<u8>,
    /// How the proof was made; empty if it does not say.
    pub plugin: Vec<u8>,
    /// What it says of itself, as it is.
    pub attributes: Vec<u8>,
}

impl Login {
    /// Reads a payload.
    /// # Errors
    /// It is another packet, or the wish for TLS, which ends behind the first fields.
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

    /// Whether a payload is the wish for TLS: the fields before the user's name, and no more.
    pub fn is_tls_wish(payload: &[u8]) -> bool {
        let low = [payload.first(), payload.get(1)].map(|byte| byte.copied().unwrap_or(0));
        payload.len() == TLS_WISH_BYTES
            && u32::from(u16::from_le_bytes(low)) & Capabilities::TLS != 0
    }

    /// Writes the wish for TLS that comes before this login.
    pub fn write_tls_wish(&self) -> Vec<u8> {
        let mut wish = self.write();
        wish.truncate(TLS_WISH_BYTES);
        wish
    }

    /// Writes the payload. Its capabilities follow from what is there.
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

/// COM_CHANGE_USER: who the client wants to be from now on. Its proof is left out, because it is asked for again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeUser {
    /// Who.
    pub user: Vec<u8>,
    /// Where it wants to work; empty for nowhere.
    pub database: Vec<u8>,
    /// Its character set, if it says.
    pub charset: Option<u16>,
    /// How it can prove its password; empty if it does not say.
    pub plugin: Vec<u8>,
    /// What it says of itself, with the length before it.
    pub attributes: Vec<u8>,
}

impl ChangeUser {
    /// Reads a payload.
    /// # Errors
    /// It is another packet.
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new("change of the user", payload);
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

    /// Writes the payload, with a proof made in its way with the greeting's salt.
    pub fn write(&self, proof: &[u8], plugin: &[u8]) -> Vec<u8> {
        let mut out = vec![COM_CHANGE_USER];
        out.extend_from_slice(&self.user);
        out.push(0);
        // A proof has 32 bytes at most.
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
