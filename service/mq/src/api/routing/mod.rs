//! Applies lanes and drains to consumers. A consumer that the routing does not select is missing
//! from its group's member list, and its pops wait without receiving messages.

mod connections;
mod member;
mod other_nodes;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_rollout::{Placement, Routing, select_consumers};
use diwan_service_role::LocalRouting;
use diwan_storage_service_host::Caller;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::clients::ClientLink;
use super::{MessageLog, remoting};
use crate::state::Name;

pub(super) use member::{Member, Transport};
pub(crate) use other_nodes::{MEMBERS_CLASS, MEMBERS_TIMEOUT};

/// Interval at which the selection is checked while any rule exists.
pub(super) const SELECTION_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum time for which the pull of an unselected consumer is held. A consumer that has kept its
/// queue then pulls again.
pub(super) const UNSELECTED_PULL_WAIT: Duration = Duration::from_secs(1);
/// Time after its last pull for which an unselected consumer is assumed to hold a queue.
const PULL_ACTIVITY: Duration = Duration::from_millis(2_500);
/// The member list of a group in which no consumer is selected. A client keeps its queues if the
/// list is empty or missing, and gives them up if the list lacks its own ID.
///
/// Source:
/// apache/rocketmq:client/src/main/java/org/apache/rocketmq/client/impl/consumer/RebalanceImpl.java
const PLACEHOLDER_MEMBER: &str = "diwan@no-selected-consumer";

/// A group and a client ID.
type MemberKey = (Name, String);
/// A connection's ID, a group, a topic and a queue.
type PullKey = (u64, Name, Name, u32);

/// The state with which all logs of a node select their consumers.
pub struct ConsumerRouting {
    routing: Arc<LocalRouting>,
    caller: Arc<dyn Caller>,
    /// For each group with a lane's member on this node, whether another node has a base member.
    has_remote_base: Mutex<HashMap<Name, bool>>,
    /// The members outside the base, each with the time since which it is not selected.
    unselected_since: Mutex<HashMap<MemberKey, Option<Instant>>>,
    /// The time of the last pull of each queue by an unselected consumer.
    pulls: Mutex<HashMap<PullKey, Instant>>,
}

impl ConsumerRouting {
    /// Creates the state. `caller` sends requests for members to the other nodes.
    pub fn new(routing: Arc<LocalRouting>, caller: Arc<dyn Caller>) -> Self {
        Self {
            routing,
            caller,
            has_remote_base: Mutex::default(),
            unselected_since: Mutex::default(),
            pulls: Mutex::default(),
        }
    }
}

impl fmt::Debug for ConsumerRouting {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ConsumerRouting").finish_non_exhaustive()
    }
}

impl MessageLog {
    fn consumer_routing(&self) -> &ConsumerRouting {
        &self.settings().consumer_routing
    }

    /// Returns the routing, unless it has no rules.
    fn active_routing(&self) -> Option<Arc<Routing>> {
        Some(self.consumer_routing().routing.current()).filter(|routing| !routing.is_empty())
    }

    /// Returns the members of a group in all logs. A client appears once for each log.
    fn local_members(&self, group: &str) -> Vec<Member> {
        let mut members = Vec::new();
        for log in self.all_logs() {
            members.extend(log.clients().members(group));
            members.extend(log.grpc_clients().members(group));
        }
        members
    }

    /// Returns the consumer groups that have a member on this node.
    pub(super) fn local_groups(&self) -> BTreeSet<Name> {
        let mut groups = BTreeSet::new();
        for log in self.all_logs() {
            groups.extend(log.clients().consumer_groups());
            groups.extend(log.grpc_clients().consumer_groups());
        }
        groups
    }

    /// Returns for each of a group's `members` whether it receives queues.
    fn select_members(&self, routing: &Routing, group: &str, members: &[Member]) -> Vec<bool> {
        let clustering = members.iter().filter(|member| !member.is_broadcasting);
        let mut placements = Vec::from_iter(clustering.map(|member| routing.place(member)));

        // Until the other nodes have responded, one of them may have a member of the base.
        let has_remote_base = self.consumer_routing().has_remote_base.lock();
        if has_remote_base.get(group).copied().unwrap_or(true) {
            placements.push(Placement::default());
        }

        let mut selected = select_consumers(&placements).into_iter();
        let is_selected = |member: &Member| member.is_broadcasting || selected.next() == Some(true);
        members.iter().map(is_selected).collect()
    }

    /// Returns whether a consumer receives messages. `member` is called only if any rule exists.
    pub(super) fn is_selected(&self, group: &str, member: impl FnOnce() -> Member) -> bool {
        let Some(routing) = self.active_routing() else {
            return true;
        };
        let member = member();
        if routing.place(&member).is_in_base() {
            return true;
        }

        let mut members = self.local_members(group);
        members.push(member);
        self.select_members(&routing, group, &members).pop() == Some(true)
    }

    /// Returns whether the remoting consumer on the connection `link` receives messages.
    pub(super) fn is_link_selected(&self, group: &str, link: &ClientLink) -> bool {
        self.is_selected(group, || self.clients().member_on_link(group, link))
    }

    /// Returns the sorted IDs of this log's remoting consumers that receive queues.
    pub(super) fn selected_consumer_ids(&self, group: &str) -> Vec<String> {
        let mut ids = Vec::from_iter(self.clients().consumers(group).into_keys());
        if let Some(routing) = self.active_routing() {
            let members = self.local_members(group);
            let selected = self.select_members(&routing, group, &members);
            let selected = members.iter().zip(selected).filter(|(_, it)| *it);
            let selected = BTreeSet::from_iter(selected.map(|(member, _)| &member.id));
            ids.retain(|id| selected.contains(id));
        }
        ids
    }

    /// Returns the IDs among which remoting consumers divide the queues. The list is empty only if
    /// the group has no such consumer.
    pub(super) fn member_list(&self, group: &str) -> Vec<String> {
        let mut ids = self.selected_consumer_ids(group);
        if ids.is_empty() && !self.clients().consumers(group).is_empty() {
            ids.push(PLACEHOLDER_MEMBER.to_owned());
        }
        ids
    }

    /// Records that an unselected consumer still pulls a queue.
    pub(super) fn record_unselected_pull(&self, pull: PullKey) {
        let pulls = &self.consumer_routing().pulls;
        pulls.lock().insert(pull, Instant::now());
    }

    /// Starts the tasks that cover the groups of all logs. It is called for one of the node's logs.
    pub(crate) fn start_group_tasks(&self) {
        diwan_core_cold::spawn(self.clone().follow_routing());
        diwan_core_cold::spawn(self.clone().poll_remote_members());
        diwan_core_cold::spawn(self.clone().run_diagnoses());
    }

    async fn follow_routing(self) {
        let mut changes = self.consumer_routing().routing.watch();
        loop {
            let routing = changes.borrow_and_update().clone();
            self.update_selection(&routing);

            // The selection also changes when a member of the base joins or leaves.
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep(SELECTION_INTERVAL), if !routing.is_empty() => {}
            }
        }
    }

    /// Makes the groups rebalance in which the selection has changed since the last call.
    fn update_selection(&self, routing: &Routing) {
        let state = self.consumer_routing();
        let previous = state.unselected_since.lock().clone();
        let mut current = HashMap::new();

        let groups = (!routing.is_empty()).then(|| self.local_groups());
        for group in groups.into_iter().flatten() {
            let members = self.local_members(&group);
            let selected = self.select_members(routing, &group, &members);
            for (member, is_selected) in members.into_iter().zip(selected) {
                if !member.is_broadcasting && !routing.place(&member).is_in_base() {
                    let key = (group.clone(), member.id);
                    let since = previous.get(&key).copied().flatten();
                    let since = (!is_selected).then(|| since.unwrap_or_else(Instant::now));
                    current.insert(key, since);
                }
            }
        }

        let keys = previous.keys().chain(current.keys());
        let changed = keys.filter(|key| previous.get(*key) != current.get(*key));
        let changed = BTreeSet::from_iter(changed.map(|(group, _)| group.clone()));
        *state.unselected_since.lock() = current;
        state
            .pulls
            .lock()
            .retain(|_, time| time.elapsed() < PULL_ACTIVITY);
        if changed.is_empty() {
            return;
        }

        for log in self.all_logs() {
            for group in &changed {
                remoting::rebalance_group(&log, group);
            }
            // Held pulls check whether their consumers are still selected.
            log.waiters().notify_all();
        }
    }
}
