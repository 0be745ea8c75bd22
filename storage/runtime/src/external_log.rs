//! Groups whose logs are kept elsewhere than in this node's write-ahead log. Whoever serves clients reaches them in the same way
//! as the node's own groups; other nodes' proposals reach them, too.

use std::rc::Rc;

use diwan_log::provider::ExternalLog;

use crate::node::Node;

impl Node {
    /// From now on what is proposed to `group`, and what is read of it, is the guest's.
    pub fn host(&self, group: &str, guest: Rc<dyn ExternalLog>) {
        self.guests.borrow_mut().insert(group.to_owned(), guest);
        self.update_clock_peers();
    }

    pub(crate) fn guest(&self, group: &str) -> Option<Rc<dyn ExternalLog>> {
        self.guests.borrow().get(group).cloned()
    }

    /// The names of a group's members, also of those that are leaving; nobody while this node is none of them.
    pub fn members(&self, group: &str) -> Vec<String> {
        if let Some(guest) = self.guest(group) {
            return guest.members();
        }
        let configuration = self.status(group).map(|status| status.configuration);
        let members = configuration.unwrap_or_default().members();
        members.iter().map(ToString::to_string).collect()
    }
}
