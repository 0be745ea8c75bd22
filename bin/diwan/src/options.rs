//! The admin API client and the output helpers that the commands share.

mod client;
mod columns;
pub(crate) mod http;

use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use diwan_http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde_json::Value;

pub(crate) use self::client::{Api, Request};
pub(crate) use self::columns::{Cell, columns, duration, millis, time, with_more};

/// Moves the cursor to the top and clears the terminal.
pub(crate) const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// The options that select a node and the output format.
#[derive(Args)]
pub(crate) struct Node {
    /// Admin API address of a node on this host
    #[arg(
        long,
        value_name = "IP:PORT",
        default_value = "127.0.0.1:8790",
        global = true
    )]
    admin: SocketAddr,
    /// Print the node's response as JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

impl Node {
    /// Returns the admin API at `admin`, with text output.
    pub(crate) fn at(admin: SocketAddr) -> Self {
        Self { admin, json: false }
    }
}

/// Prints text that may come from clients. Control characters never reach a terminal.
fn print_text(text: &str) {
    if std::io::stdout().is_terminal() {
        let is_harmful = |char: char| is_control(char) && !matches!(char, '\n' | '\t');
        print!(
            "{}",
            text.replace("\r\n", "\n").replace(is_harmful, "\u{fffd}")
        );
    } else {
        // A configuration that is redirected to a file must stay unchanged.
        print!("{text}");
    }
}

/// Reads a text file, or standard input if the name is `-`.
pub(crate) fn read_file(file: &std::path::Path) -> std::io::Result<String> {
    let text = if file.as_os_str() == "-" {
        std::io::read_to_string(std::io::stdin())
    } else {
        std::fs::read_to_string(file)
    };
    text.map_err(|error| std::io::Error::new(error.kind(), format!("{}: {error}", file.display())))
}

/// Sends a request and returns the response without printing it.
pub(crate) fn fetch(
    node: &Node,
    timeout: Duration,
    method: Method,
    path: &str,
    body: String,
) -> Result<Value, Box<dyn std::error::Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    Ok(runtime.block_on(http::send(method, node.admin, path, body, timeout))?)
}

/// All characters except the unreserved ones of RFC 3986.
const RESERVED: AsciiSet = NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

pub(crate) fn encoded(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, &RESERVED)
}

pub(crate) fn cell(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".to_owned(),
        Value::Bool(flag) => if *flag { "yes" } else { "no" }.to_owned(),
        other => other.to_string(),
    }
}

/// Replaces control characters, so that text from clients cannot control the terminal.
pub(crate) fn printable(text: &str) -> String {
    text.replace(is_control, "\u{fffd}")
}

/// Includes bidirectional overrides, which would reverse the rest of a line.
fn is_control(char: char) -> bool {
    char.is_control() || matches!(char, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
