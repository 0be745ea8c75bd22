//! Stops a service when its parent process exits.

use std::io::Read;

/// Exits this process when its standard input is closed. That happens whenever the parent process
/// exits, even if it is killed.
pub(crate) fn exit_with_parent() {
    std::thread::spawn(|| {
        let mut byte = [0];
        while !matches!(std::io::stdin().read(&mut byte), Ok(0) | Err(_)) {}
        std::process::exit(0);
    });
}
