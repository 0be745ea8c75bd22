//! Asks the other nodes for their members of a group, because a gRPC consumer connects to only one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_service_host::CallError;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Member, SELECTION_INTERVAL};
use crate::api::MessageLog;
use crate::api::diagnosis::ConsumersRequest;
use crate::state::Name;

/// Message class of the requests. A request is a JSON list of groups, or a [`ConsumersRequest`].
pub(crate) const MEMBERS_CLASS: &str = "diwan.mq.members";
pub(crate) const MEMBERS_TIMEOUT: Duration = Duration::from_millis(500);

type MembersByGroup = BTreeMap<Name, Vec<Member>>;

impl MessageLog {
    /// Returns the response to another node's request for members.
    pub(crate) fn handle_members_request(&self, request: &[u8]) -> Bytes {
        if request.starts_with(b"{")
            && let Ok(request) = serde_json::from_slice::<ConsumersRequest>(request)
        {
            let response = serde_json::to_vec(&self.report_consumers(&request));
            return response.unwrap_or_default().into();
        }

        let groups: Vec<Name> = serde_json::from_slice(request).unwrap_or_default();
        let members = groups.iter().map(|it| (it.clone(), self.local_members(it)));
        let response = serde_json::to_vec(&MembersByGroup::from_iter(members));
        response.unwrap_or_default().into()
    }

    /// Returns false if a request cannot be sent to the node's own port. A slow response, or none
    /// from a release without this request, does not count.
    pub(in crate::api) async fn has_connection_to(&self, node: &str) -> bool {
        let no_groups = Bytes::from_static(b"[]");
        let response = self.consumer_routing().caller.request(node, no_groups);
        !matches!(response.await, Err(CallError::NotSent(_)))
    }

    /// Sends a request to each other member. Returns their responses.
    pub(in crate::api) async fn request_from_members(
        &self,
        request: Bytes,
    ) -> Vec<Result<Bytes, CallError>> {
        let mut calls = JoinSet::new();
        for (node, _) in self.other_members() {
            let caller = self.consumer_routing().caller.clone();
            let request = request.clone();
            calls.spawn(async move { caller.request(&node, request).await });
        }
        calls.join_all().await
    }

    /// Returns the members of each group on the other nodes that respond.
    pub(super) async fn fetch_remote_members(&self, groups: BTreeSet<Name>) -> MembersByGroup {
        let request = Bytes::from(serde_json::to_vec(&groups).unwrap_or_default());
        let responses = if groups.is_empty() {
            Vec::new()
        } else {
            self.request_from_members(request).await
        };

        let mut all = MembersByGroup::from_iter(groups.into_iter().map(|it| (it, Vec::new())));
        for response in responses.into_iter().flatten() {
            let response: MembersByGroup = serde_json::from_slice(&response).unwrap_or_default();
            for (group, members) in response {
                all.entry(group).or_default().extend(members);
            }
        }
        all
    }

    /// Tracks whether the groups of the lanes' members have a member of the base on another node.
    pub(super) async fn poll_remote_members(self) {
        let mut changes = self.consumer_routing().routing.watch();
        loop {
            let routing = changes.borrow_and_update().clone();
            let has_lanes = !routing.rules().lanes.is_empty();
            let mut groups = BTreeSet::new();
            if has_lanes {
                let is_in_lane = |member: &Member| routing.place(member).lane.is_some();
                groups = self.local_groups();
                groups.retain(|group| self.local_members(group).iter().any(is_in_lane));
            }

            let is_in_base = |it: &Member| !it.is_broadcasting && routing.place(it).is_in_base();
            let remote = self
                .fetch_remote_members(groups)
                .await
                .into_iter()
                .map(|(group, members)| (group, members.iter().any(is_in_base)));
            *self.consumer_routing().has_remote_base.lock() = remote.collect();

            if has_lanes {
                sleep(SELECTION_INTERVAL).await;
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
