/// Command codes, the first byte of a client's packet. Source: MariaDB/server:include/mysql_com.h,
/// enum_server_command
pub struct Command;

impl Command {
    /// Closes the connection.
    pub const QUIT: u8 = 1;
    /// Changes the default database, like `USE`.
    pub const INIT_DB: u8 = 2;
    /// Executes SQL text.
    pub const QUERY: u8 = 3;
    /// Lists the columns of a table.
    pub const FIELD_LIST: u8 = 4;
    /// Requests a one-line summary of server statistics.
    pub const STATISTICS: u8 = 9;
    /// Terminates a connection, like `KILL`.
    pub const PROCESS_KILL: u8 = 12;
    /// Checks that the server is alive.
    pub const PING: u8 = 14;
    /// Logs in again on the same connection.
    pub const CHANGE_USER: u8 = 17;
    /// Prepares a statement.
    pub const STMT_PREPARE: u8 = 22;
    /// Runs a prepared statement.
    pub const STMT_EXECUTE: u8 = 23;
    /// Sends a chunk of a parameter's value. Has no response.
    pub const STMT_SEND_LONG_DATA: u8 = 24;
    /// Deallocates a prepared statement. Has no response.
    pub const STMT_CLOSE: u8 = 25;
    /// Discards the parameter chunks sent for a prepared statement.
    pub const STMT_RESET: u8 = 26;
    /// Enables or disables multiple statements per query.
    pub const SET_OPTION: u8 = 27;
    /// Fetches the next rows of a cursor.
    pub const STMT_FETCH: u8 = 28;
    /// Resets the session state.
    pub const RESET_CONNECTION: u8 = 31;
    /// Runs a prepared statement for many rows of parameters. Only MariaDB has it.
    pub const STMT_BULK_EXECUTE: u8 = 250;
}
