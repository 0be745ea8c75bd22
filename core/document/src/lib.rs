//! Configuration files in JSON and YAML whose values know their lines, so that whoever reads them can say where something is wrong.

mod json;
mod tree;
mod yaml;

pub use tree::{Entry, Malformed, Node, TAG, Value};

/// Reads a file's text.
/// # Errors
/// It is no JSON, or no YAML.
pub fn parse(text: &str, is_yaml: bool) -> Result<Node, Malformed> {
    if is_yaml {
        yaml::parse(text)
    } else {
        json::parse(text)
    }
}
