//! Reads the files with passwords, keys and tokens that settings name.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use diwan_core_auth::{PasswordFile, SHARED_TOKEN_BYTES};

use crate::settings::ConfigError;

const TEXT_BYTES_MAX: u64 = 1 << 20;

/// Reads a text file like [`read_secret_file`]. `name` is the setting that contains `path`.
pub fn read_secret_text(name: &str, path: &Path) -> Result<String, ConfigError> {
    let text = String::from_utf8(read_secret_file(name, path, TEXT_BYTES_MAX)?);
    text.map_err(|_| ConfigError(format!("{name} = {path:?}: the file is not UTF-8")))
}

/// Reads a text file like [`read_secret_text`]. Without a path, the text is empty.
pub fn read_optional_secret_text(name: &str, path: Option<&Path>) -> Result<String, ConfigError> {
    path.map_or(Ok(String::new()), |path| read_secret_text(name, path))
}

/// Reads a file with a token that all clients share.
pub fn read_shared_token(name: &str, path: Option<&Path>) -> Result<Option<Arc<str>>, ConfigError> {
    let Some(path) = path else {
        return Ok(None);
    };

    let content = read_secret_file(name, path, 2 * *SHARED_TOKEN_BYTES.end() as u64)?;
    let content = String::from_utf8_lossy(&content);
    let token = content.trim_start_matches('\u{feff}').trim();

    if !SHARED_TOKEN_BYTES.contains(&token.len())
        || !token.bytes().all(|byte| byte.is_ascii_graphic())
    {
        return Err(ConfigError(format!(
            "{name} = {path:?}: a token has 16 to 1,024 visible ASCII characters; create one with `openssl rand -hex 32`"
        )));
    }

    Ok(Some(token.into()))
}

/// Reads a file with a name and a password on each line. Without a path, there are no users.
pub fn read_password_file(name: &str, path: Option<&Path>) -> Result<PasswordFile, ConfigError> {
    let Some(path) = path else {
        return Ok(PasswordFile::default());
    };

    let config_error = |problem: String| ConfigError(format!("{name} = {path:?}: {problem}"));
    let text = read_secret_text(name, path)?;
    let lines = text
        .trim_start_matches('\u{feff}')
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());

    let users = lines.map(|line| {
        let parts = line.split_once(char::is_whitespace);
        let (user, password) = parts
            .ok_or_else(|| config_error("a line has a user name but no password".to_owned()))?;
        Ok((user.to_owned(), password.trim().to_owned()))
    });
    let users = PasswordFile(users.collect::<Result<_, _>>()?);

    if users.0.is_empty() {
        Err(config_error("the file contains no users".to_owned()))
    } else {
        Ok(users)
    }
}

/// Reads a file that other users of the host must not be able to access.
pub fn read_secret_file(name: &str, path: &Path, bytes_max: u64) -> Result<Vec<u8>, ConfigError> {
    let config_error = |problem: String| ConfigError(format!("{name} = {path:?}: {problem}"));
    let io = |error: std::io::Error| config_error(error.to_string());

    let file = File::open(path).map_err(io)?;
    let mode = file.metadata().map_err(io)?.permissions().mode() & 0o777;
    if mode & 0o007 != 0 {
        return Err(config_error(format!(
            "every user of this host can access it (mode {mode:03o}); restrict it with `chmod o-rwx`"
        )));
    }

    let mut secret = Vec::new();
    let mut file = file.take(bytes_max + 1);
    file.read_to_end(&mut secret).map_err(io)?;
    if secret.len() as u64 > bytes_max {
        return Err(config_error(format!(
            "the file exceeds the limit of {bytes_max} bytes"
        )));
    }

    Ok(secret)
}
