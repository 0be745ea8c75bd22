//! The parts of the MySQL protocol that a proxy needs: packets, the handshake, authentication,
//! commands and responses.
//!
//! Start at `ServerHandshake` and `Login`. Source of the formats:
//! <https://mariadb.com/kb/en/clientserver-protocol/>

pub mod auth;
mod auth_reply;
mod bulk;
mod command;
mod command_scanner;
mod execute;
pub mod fuzz;
mod handshake;
mod login;
mod packet;
mod reader;
mod response;
pub mod rsa;
mod url;

pub use auth_reply::{AuthReply, write_error};
pub use bulk::BulkExecute;
pub use command::Command;
pub use command_scanner::{CommandScanner, ScanResult};
pub use execute::{
    ColumnType, ExecuteRequest, FetchRequest, Parameter, PrepareResponse, read_binary_row,
    read_statement_id,
};
pub use handshake::{Capabilities, ServerHandshake};
pub use login::{ChangeUser, Login};
pub use packet::{PAYLOAD_BYTES_MAX, write_packet};
pub use reader::{MalformedPacket, write_length_encoded_bytes};
pub use response::{
    OkPacket, ServerError, ServerStatus, SessionChange, read_column_count, read_text_row,
    write_column_count, write_text_row,
};
pub use url::MySqlUrl;
