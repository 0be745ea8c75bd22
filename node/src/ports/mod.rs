//! Opens the ports of the roles, and limits the connections and the memory of all ports.

pub(crate) mod conflicts;
pub(crate) mod console_link;
pub(crate) mod limits;
mod process_memory;
pub(crate) mod protection;
pub(crate) mod role_ports;
