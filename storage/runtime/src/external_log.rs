//! Groups whose logs are in an external log store. Local callers and forwarded proposals reach them
//! in the same way as the node's Raft groups.

use std::rc::Rc;

use diwan_log::provider::ExternalLog;

use crate::node::Node;

impl Node {
    /// Routes all proposals and reads for `group` to the external log `guest`.
    pub fn host(&self, group: &str, guest: Rc<dyn ExternalLog>) {
        self.guests.borrow_mut().insert(group.to_owned(), guest);
        self.update_clock_peers();
    }

    pub(crate) fn guest(&self, group: &str) -> Option<Rc<dyn ExternalLog>> {
        self.guests.borrow().get(group).cloned()
    }

    /// Returns the names of a group's members, including those being removed. The list is empty if
    /// this node has not joined the group.
    pub fn members(&self, group: &str) -> Vec<String> {
        if let Some(guest) = self.guest(group) {
            return guest.members();
        }
        let configuration = self.status(group).map(|status| status.configuration);
        let members = configuration.unwrap_or_default().members();
        members.iter().map(ToString::to_string).collect()
    }
}
