//! Challenge-response password authentication.

use ring::digest::{Algorithm, Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};

/// Name of the authentication plugin that MariaDB and MySQL before 8.0 use by default.
pub const NATIVE: &str = "mysql_native_password";
/// Name of the authentication plugin that MySQL 8.0 and later use by default.
pub const CACHING_SHA2: &str = "caching_sha2_password";
/// Length of the salt in the server's handshake, in bytes.
pub const SALT_BYTES: usize = 20;

fn hash(algorithm: &'static Algorithm, parts: &[&[u8]]) -> Vec<u8> {
    let mut context = Context::new(algorithm);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().to_vec()
}

fn mixed(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter()
        .zip(other)
        .map(|(one, other)| one ^ other)
        .collect()
}

/// Returns a client's authentication response for a password, or `None` if the plugin is
/// unsupported. The response for an empty password is empty.
pub fn prove(plugin: &[u8], password: &[u8], salt: &[u8]) -> Option<Vec<u8>> {
    let (algorithm, is_native) = match plugin {
        b"mysql_native_password" => (&SHA1_FOR_LEGACY_USE_ONLY, true),
        b"caching_sha2_password" => (&SHA256, false),
        _ => return None,
    };
    if password.is_empty() {
        return Some(Vec::new());
    }
    let once = hash(algorithm, &[password]);
    let twice = hash(algorithm, &[&once]);
    let salted = if is_native {
        hash(algorithm, &[salt, &twice])
    } else {
        hash(algorithm, &[&twice, salt])
    };
    Some(mixed(&once, &salted))
}

/// Verifies a client's authentication response for the [`NATIVE`] plugin.
pub fn is_proved(password: &[u8], salt: &[u8], proof: &[u8]) -> bool {
    is_proved_by(NATIVE, password, salt, proof)
}

/// Verifies a client's authentication response for any plugin that [`prove`] supports.
pub fn is_proved_by(plugin: &str, password: &[u8], salt: &[u8], proof: &[u8]) -> bool {
    let Some(expected) = prove(plugin.as_bytes(), password, salt) else {
        return false;
    };
    // Compare in constant time.
    expected.len() == proof.len()
        && mixed(&expected, proof)
            .iter()
            .fold(0, |all, byte| all | byte)
            == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_proved_with_a_salt() {
        let salt = *b"01234567890123456789";
        let proof = prove(NATIVE.as_bytes(), b"diwan", &salt).unwrap();
        assert!(is_proved(b"diwan", &salt, &proof));
        assert!(!is_proved(b"Diwan", &salt, &proof) && !is_proved(b"diwan", &[0; 20], &proof));
        assert!(
            is_proved(b"", &salt, b"")
                && !is_proved(b"x", &salt, b"")
                && !is_proved(b"", &salt, b"x")
        );
        assert_eq!(
            prove(CACHING_SHA2.as_bytes(), b"x", &salt).unwrap().len(),
            32
        );
        let proof = prove(CACHING_SHA2.as_bytes(), b"x", &salt).unwrap();
        assert!(is_proved_by(CACHING_SHA2, b"x", &salt, &proof));
        assert!(!is_proved_by(CACHING_SHA2, b"y", &salt, &proof));
        assert!(!is_proved_by("ed25519", b"", &salt, b""));
        assert_eq!(prove(b"ed25519", b"x", &salt), None);
    }
}
