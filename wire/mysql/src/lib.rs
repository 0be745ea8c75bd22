//! The parts of the MySQL protocol that a proxy needs: packets, the handshake, authentication,
//! commands and responses.
//!
//! Start at `Greeting` and `Login`. Source of the formats:
//! <https://mariadb.com/kb/en/clientserver-protocol/>

pub mod auth;
mod bulk;
mod command;
mod commands;
mod execute;
pub mod fuzz;
mod greeting;
mod login;
mod packet;
mod reader;
mod reply;
mod response;
pub mod rsa;

pub use bulk::Bulk;
pub use command::Command;
pub use commands::{Commands, Passage};
pub use execute::{Execute, Fetch, Kind, Parameter, Prepared, read_binary_row, read_statement};
pub use greeting::{Capabilities, Greeting};
pub use login::{ChangeUser, Login};
pub use packet::{PAYLOAD_BYTES_MAX, write_packet};
pub use reader::{Malformed, write_counted};
pub use reply::{Reply, write_error};
pub use response::{
    Change, Done, ServerError, Status, read_column_count, read_text_row, write_column_count,
    write_text_row,
};
