//! Challenge-response password authentication.

use ring::digest::{Algorithm, Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};

/// Name of the authentication plugin that MariaDB and MySQL before 8.0 use by default.
pub const NATIVE_PASSWORD: &str = "mysql_native_password";
/// Name of the authentication plugin that MySQL 8.0 and later use by default.
pub const CACHING_SHA2: &str = "caching_sha2_password";
/// Length of the salt in the server's handshake, in bytes.
pub const SALT_BYTES: usize = 20;

fn hash_parts(algorithm: &'static Algorithm, parts: &[&[u8]]) -> Vec<u8> {
    let mut context = Context::new(algorithm);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().to_vec()
}

fn xor_bytes(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter()
        .zip(right)
        .map(|(left, right)| left ^ right)
        .collect()
}

/// Returns a client's authentication response for a password, or `None` if the plugin is
/// unsupported. The response for an empty password is empty.
pub fn compute_auth_response(plugin: &[u8], password: &[u8], salt: &[u8]) -> Option<Vec<u8>> {
    let (algorithm, is_native) = match plugin {
        b"mysql_native_password" => (&SHA1_FOR_LEGACY_USE_ONLY, true),
        b"caching_sha2_password" => (&SHA256, false),
        _ => return None,
    };

    if password.is_empty() {
        return Some(Vec::new());
    }

    let password_hash = hash_parts(algorithm, &[password]);
    let double_hash = hash_parts(algorithm, &[&password_hash]);
    let salted_hash = if is_native {
        hash_parts(algorithm, &[salt, &double_hash])
    } else {
        hash_parts(algorithm, &[&double_hash, salt])
    };
    Some(xor_bytes(&password_hash, &salted_hash))
}

/// Verifies a client's authentication response for the [`NATIVE_PASSWORD`] plugin.
pub fn verify_native_auth_response(password: &[u8], salt: &[u8], auth_response: &[u8]) -> bool {
    verify_auth_response(NATIVE_PASSWORD, password, salt, auth_response)
}

/// Verifies a client's authentication response for any plugin that [`compute_auth_response`]
/// supports.
pub fn verify_auth_response(
    plugin: &str,
    password: &[u8],
    salt: &[u8],
    auth_response: &[u8],
) -> bool {
    let Some(expected) = compute_auth_response(plugin.as_bytes(), password, salt) else {
        return false;
    };
    // Compare in constant time.
    expected.len() == auth_response.len()
        && xor_bytes(&expected, auth_response)
            .iter()
            .fold(0, |difference, byte| difference | byte)
            == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auth_response_verifies_only_with_the_same_password_and_salt() {
        let salt = *b"01234567890123456789";
        let auth_response =
            compute_auth_response(NATIVE_PASSWORD.as_bytes(), b"diwan", &salt).unwrap();
        assert!(verify_native_auth_response(b"diwan", &salt, &auth_response));
        assert!(
            !verify_native_auth_response(b"Diwan", &salt, &auth_response)
                && !verify_native_auth_response(b"diwan", &[0; 20], &auth_response)
        );
        assert!(
            verify_native_auth_response(b"", &salt, b"")
                && !verify_native_auth_response(b"x", &salt, b"")
                && !verify_native_auth_response(b"", &salt, b"x")
        );

        assert_eq!(
            compute_auth_response(CACHING_SHA2.as_bytes(), b"x", &salt)
                .unwrap()
                .len(),
            32
        );
        let auth_response = compute_auth_response(CACHING_SHA2.as_bytes(), b"x", &salt).unwrap();
        assert!(verify_auth_response(
            CACHING_SHA2,
            b"x",
            &salt,
            &auth_response
        ));
        assert!(!verify_auth_response(
            CACHING_SHA2,
            b"y",
            &salt,
            &auth_response
        ));
        assert!(!verify_auth_response("ed25519", b"", &salt, b""));
        assert_eq!(compute_auth_response(b"ed25519", b"x", &salt), None);
    }
}
