//! Files, passwords and confirmations that a user supplies.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::path::Path;

use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};
use serde_json::Value;

const BOM: char = '\u{feff}';

/// The reason why a file cannot be used. Each variant starts with the name of the file.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    #[error("{0}: {1}")]
    Io(String, io::Error),
    #[error("{0}: the file is UTF-16; save it as UTF-8")]
    Utf16(String),
    #[error("{0}:{1}: the file is not UTF-8 at byte {2}; save it as UTF-8")]
    NotUtf8(String, usize, usize),
    #[error("{0}:{1}:{2}: invalid JSON: {3}")]
    Json(String, usize, usize, String),
}

fn display_name(file: &Path) -> String {
    if file.as_os_str() == "-" {
        "standard input".to_owned()
    } else {
        file.display().to_string()
    }
}

/// Reads a UTF-8 file unchanged. The name `-` selects standard input.
pub fn read_exact_text(file: &Path) -> Result<String, InputError> {
    let bytes = if file.as_os_str() == "-" {
        let mut bytes = Vec::new();
        io::stdin().read_to_end(&mut bytes).map(|_| bytes)
    } else {
        std::fs::read(file)
    };
    let bytes = bytes.map_err(|error| InputError::Io(display_name(file), error))?;

    String::from_utf8(bytes).map_err(|error| {
        let bytes = error.as_bytes();
        let valid = error.utf8_error().valid_up_to();
        if matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            return InputError::Utf16(display_name(file));
        }
        let line = bytes[..valid].split(|byte| *byte == b'\n').count();
        InputError::NotUtf8(display_name(file), line, valid)
    })
}

/// Reads a UTF-8 file and removes its byte order mark. The name `-` selects standard input.
pub fn read_text(file: &Path) -> Result<String, InputError> {
    Ok(read_exact_text(file)?.trim_start_matches(BOM).to_owned())
}

/// Reads a JSON file. The name `-` selects standard input.
pub fn read_json(file: &Path) -> Result<Value, InputError> {
    serde_json::from_str(&read_text(file)?).map_err(|error| {
        let line = error.line();
        let column = error.column();
        let message = error.to_string();
        let reason = message.trim_end_matches(&format!(" at line {line} column {column}"));
        InputError::Json(display_name(file), line, column, reason.to_owned())
    })
}

/// Asks a yes-or-no question. Returns true without asking if standard input or standard error is
/// not a terminal, so that scripts do not block.
pub fn ask_confirmation(prompt: &str) -> io::Result<bool> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(true);
    }
    write!(
        io::stderr(),
        "{} [y/N] ",
        crate::replace_control_chars(prompt)
    )?;
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(matches!(&*line.trim().to_lowercase(), "y" | "yes"))
}

/// Reads a secret from standard input. On a terminal, it prints `prompt` and reads one line
/// without echo.
pub fn read_password(prompt: &str) -> io::Result<String> {
    let input = io::stdin();
    let text = match tcgetattr(&input) {
        Err(_) => io::read_to_string(input)?,
        Ok(original) => {
            let mut hidden = original.clone();
            // Ctrl-C ends the line instead of the process, which would leave echo turned off.
            let interrupt = original.special_codes[SpecialCodeIndex::VINTR];
            hidden.special_codes[SpecialCodeIndex::VEOL] = interrupt;
            hidden
                .local_modes
                .remove(LocalModes::ECHO | LocalModes::ISIG);
            hidden.local_modes.insert(LocalModes::ECHONL);
            tcsetattr(&input, OptionalActions::Now, &hidden)?;

            let _ = write!(io::stderr(), "{prompt}: ");
            let line = input.lock().fill_buf().map(<[u8]>::to_vec);
            tcsetattr(&input, OptionalActions::Now, &original)?;

            let text = String::from_utf8(line?).map_err(io::Error::other)?;
            if text.ends_with(char::from(interrupt)) {
                return Err(io::Error::other("interrupted"));
            }
            text
        }
    };

    let text = text.trim_start_matches(BOM).trim_end_matches(['\r', '\n']);
    Ok(text.to_owned())
}
