//! How a password is proved without being told.

use ring::digest::{Algorithm, Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};

/// How MariaDB does it, and MySQL up to 8.
pub const NATIVE: &str = "mysql_native_password";
/// How MySQL does it from 8 on.
pub const CACHING_SHA2: &str = "caching_sha2_password";
/// Of a greeting's salt.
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

/// What a client sends for a password; none if the way is not known. An empty password is proved by nothing.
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

/// Whether a client knows a password, by the way of [`NATIVE`].
pub fn is_proved(password: &[u8], salt: &[u8], proof: &[u8]) -> bool {
    is_proved_by(NATIVE, password, salt, proof)
}

/// Whether a client knows a password, by one of the ways that [`prove`] knows.
pub fn is_proved_by(plugin: &str, password: &[u8], salt: &[u8], proof: &[u8]) -> bool {
    let Some(expected) = prove(plugin.as_bytes(), password, salt) else {
        return false;
    };
    // Whatever the first difference is, it takes as long.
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
