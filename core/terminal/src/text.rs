//! Output of untrusted strings.

use std::io::{IsTerminal as _, Write as _};

/// Escape sequence that clears the terminal and moves the cursor to the top.
pub const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// Prints to standard output. On a terminal, control characters other than line breaks and tabs
/// are replaced. Redirected output is unchanged, so that a configuration can be saved to a file.
pub fn print_text(text: &str) {
    let mut out = std::io::stdout();
    // A closed pipe, as in `diwan ... | head`, is not an error.
    let _ = if out.is_terminal() {
        let is_harmful = |char: char| is_control(char) && !matches!(char, '\n' | '\t');
        let text = text.replace("\r\n", "\n").replace(is_harmful, "\u{fffd}");
        out.write_all(text.as_bytes())
    } else {
        out.write_all(text.as_bytes())
    };
}

/// Replaces all control characters, including line breaks.
pub fn replace_control_chars(text: &str) -> String {
    text.replace(is_control, "\u{fffd}")
}

/// Returns true for control characters and for bidirectional overrides, which would reverse the
/// rest of a line.
fn is_control(char: char) -> bool {
    char.is_control() || matches!(char, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Formats a count with a regular noun: `1 job` or `2 jobs`.
pub fn format_count(count: impl ToString, noun: &str) -> String {
    let count = count.to_string();
    let suffix = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}
