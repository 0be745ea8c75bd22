//! Client that operates a Raft group over JRaft's CLI protocol, so it also works with JRaft nodes.
//!
//! If no members are given, it discovers them through the admin API of a local node.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use diwan_app_admin_client::{Address, Request};
use diwan_core_http::Method;
use diwan_storage_raft::{ErrorCode, PeerId};
use diwan_storage_runtime::{CliClient, CliError};
use diwan_wire_admin::logs::{RaftError, RaftGroup};

use super::raft_operation::{MemberResponse, Operation};

/// JRaft's `EACCES`.
const ACCESS_DENIED: ErrorCode = ErrorCode::Other(1016);
/// Maximum wait for an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// An operation has failed, or its outcome is unknown.
#[derive(Debug, thiserror::Error)]
pub enum RaftClientError {
    #[error("{}", explain_error(.0))]
    Member(#[from] CliError),
    #[error("{0}")]
    NoLeader(CliError),
    #[error("{0}; alternatively, specify members with --peers")]
    Admin(String),
    #[error("{0} did not return a member list")]
    NoMembers(PeerId),
    #[error("{0} is not a learner of {1}; learners: {2}")]
    NotALearner(PeerId, String, String),
    #[error(
        "{1}\n{0} is now neither a voter nor a learner; run `diwan raft add-peer {0}` or \
         `diwan raft learners add {0}`"
    )]
    HalfPromoted(PeerId, Box<RaftClientError>),
    #[error("the new leader is {0}, not {1}")]
    OtherLeader(PeerId, PeerId),
    #[error("leadership was not transferred: {0} is still the leader")]
    NotTransferred(PeerId),
}

type Result<T, E = RaftClientError> = std::result::Result<T, E>;

/// A group's members, as its leader reports them.
pub struct Members {
    pub leader: PeerId,
    pub voters: Vec<String>,
    pub learners: Vec<String>,
}

/// A client for one group.
pub struct RaftClient {
    client: CliClient,
    group: String,
    members: Vec<PeerId>,
    /// Admin API addresses of local nodes. Empty if the operator specified members.
    admins: Vec<Address>,
    timeout: Duration,
}

impl RaftClient {
    /// Creates a client that contacts `members`, or the members that `admins` report if there are
    /// none.
    pub fn new(
        client: CliClient,
        group: String,
        members: Vec<PeerId>,
        admins: &[Address],
        timeout: Duration,
    ) -> Self {
        let admins = if members.is_empty() {
            admins.to_vec()
        } else {
            Vec::new()
        };

        Self {
            client,
            group,
            members,
            admins,
            timeout,
        }
    }

    async fn discover_members(&mut self) -> Result<()> {
        for admin in &self.admins {
            let failed = RaftClientError::Admin;
            let request = Request::new(Method::GET, "/raft", &[&self.group]);
            let reply = request
                .fetch(admin, self.timeout)
                .await
                .map_err(|error| failed(error.to_string()))?;
            let view: RaftGroup =
                serde_json::from_value(reply.body).map_err(|error| failed(error.to_string()))?;
            for name in [view.node].iter().chain(&view.peers).chain(&view.learners) {
                let peer = name
                    .parse::<PeerId>()
                    .map_err(|error| failed(error.to_string()))?;
                if !self.members.contains(&peer) {
                    self.members.push(peer);
                }
            }
        }
        Ok(())
    }

    /// Returns the leader, and waits briefly if an election is in progress.
    pub async fn leader(&mut self) -> Result<PeerId> {
        if self.members.is_empty() {
            self.discover_members().await?;
        }

        let started = Instant::now();
        loop {
            match self.client.leader(&self.group, &self.members).await {
                Err(CliError::NoLeader { may_pass: true, .. })
                    if started.elapsed() < LEADER_TIMEOUT =>
                {
                    tokio::time::sleep(RETRY_INTERVAL).await
                }
                result => return result.map_err(RaftClientError::NoLeader),
            }
        }
    }

    /// Executes an operation on one member.
    pub async fn at(&mut self, member: &PeerId, operation: &Operation) -> Result<MemberResponse> {
        let message = operation.message(&self.group, member);
        let response = match self.client.request(member, &message).await {
            Err(CliError::Refused {
                code: ACCESS_DENIED,
                ..
            }) if let Some(admin) = self.admins.first()
                && let Some(change) = operation.to_parameters() =>
            {
                return Ok(self.execute_through_admin(admin, member, change).await?);
            }
            response => response?,
        };

        let what = format!("unexpected response {}", response.class());
        let peer = member.clone();
        Ok(MemberResponse::of(response).ok_or(CliError::NoAnswer { peer, what })?)
    }

    /// Sends a change through the local node's admin API, for a node port that rejects clients
    /// without the token.
    async fn execute_through_admin(
        &self,
        admin: &Address,
        member: &PeerId,
        (name, mut parameters): (&str, BTreeMap<String, String>),
    ) -> Result<MemberResponse, CliError> {
        parameters.insert("at".to_owned(), member.to_string());
        let no_response_error = |reason: &dyn ToString| CliError::NoAnswer {
            peer: member.clone(),
            what: reason.to_string(),
        };

        let request = Request::new(Method::POST, "/raft", &[&self.group, name]).query(&parameters);
        let response = request
            .send(admin, self.timeout)
            .await
            .map_err(|error| no_response_error(&error))?;

        if !response.status().is_success() {
            let RaftError { error, code, .. } = parse_rejection(response.body());
            return Err(CliError::Refused {
                peer: member.clone(),
                code: ErrorCode::of(code),
                what: error,
            });
        }

        let result =
            serde_json::from_slice(response.body()).map_err(|error| no_response_error(&error))?;
        Ok(MemberResponse::of_change(result))
    }

    /// Executes an operation on the leader, and returns that leader with its response.
    pub async fn at_leader(&mut self, operation: &Operation) -> Result<(PeerId, MemberResponse)> {
        let started = Instant::now();
        loop {
            let leader = self.leader().await?;
            match self.at(&leader, operation).await {
                Err(RaftClientError::Member(CliError::Refused { code, .. }))
                    if started.elapsed() < LEADER_TIMEOUT && may_retry(operation, code) =>
                {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                result => return Ok((leader, result?)),
            }
        }
    }

    /// Lists all members, or only those that respond to the leader.
    pub async fn members(&mut self, alive: bool) -> Result<Members> {
        match self.at_leader(&Operation::Peers { alive }).await? {
            (leader, MemberResponse::Members { peers, learners }) => Ok(Members {
                leader,
                voters: peers,
                learners,
            }),
            (leader, _) => Err(RaftClientError::NoMembers(leader)),
        }
    }

    /// Makes a learner a voter in two steps, because JRaft does not add a voter that is a learner.
    pub async fn promote(&mut self, peer: PeerId) -> Result<MemberResponse> {
        let learners = self.members(false).await?.learners;
        if !learners.contains(&peer.to_string()) {
            let listed = if learners.is_empty() {
                "none".to_owned()
            } else {
                learners.join(",")
            };
            return Err(RaftClientError::NotALearner(
                peer,
                self.group.clone(),
                listed,
            ));
        }

        self.at_leader(&Operation::RemoveLearners(vec![peer.clone()]))
            .await?;
        let added = self.at_leader(&Operation::AddPeer(peer.clone())).await;
        Ok(added
            .map_err(|error| RaftClientError::HalfPromoted(peer, error.into()))?
            .1)
    }

    /// Transfers leadership, and returns the previous and the new leader. They are equal if `to`
    /// was already the leader.
    pub async fn transfer(&mut self, to: Option<PeerId>) -> Result<(PeerId, PeerId)> {
        let leader = self.leader().await?;
        if to.as_ref() == Some(&leader) {
            // The request only keeps `cluster.balance_leaders` from moving the group.
            if let Err(error) = self.at(&leader, &Operation::TransferLeader(to)).await {
                tracing::debug!(%leader, %error, "cannot confirm the choice of the leader");
            }
            return Ok((leader.clone(), leader));
        }

        let (previous_leader, _) = self
            .at_leader(&Operation::TransferLeader(to.clone()))
            .await?;

        let started = Instant::now();
        while started.elapsed() < LEADER_TIMEOUT {
            let current_leader = self.leader().await?;
            if current_leader != previous_leader {
                return match to.filter(|to| *to != current_leader) {
                    None => Ok((previous_leader, current_leader)),
                    Some(to) => Err(RaftClientError::OtherLeader(current_leader, to)),
                };
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Err(RaftClientError::NotTransferred(previous_leader))
    }
}

/// Reads an error response. Only a group's own rejections have a numeric code.
fn parse_rejection(body: &[u8]) -> RaftError {
    serde_json::from_slice(body)
        .ok()
        .filter(|error: &RaftError| error.code != 0)
        .unwrap_or_else(|| {
            let error = serde_json::from_slice::<diwan_wire_admin::ApiError>(body);
            RaftError {
                error: error.map_or_else(
                    |_| String::from_utf8_lossy(body).into(),
                    |error| error.message,
                ),
                code: ErrorCode::Invalid.number(),
                leader: None,
            }
        })
}

/// Returns whether an operation that was rejected with `code` can be retried.
///
/// A former leader rejects an operation, and a new leader is busy until its first entry is
/// committed. Neither has started the operation. A query is always safe to repeat, and a JRaft node
/// that was just removed rejects it with -1.
fn may_retry(operation: &Operation, code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NotPermitted | ErrorCode::Busy)
        || matches!(operation, Operation::Peers { .. }) && code != ErrorCode::Other(1012)
}

fn explain_error(error: &CliError) -> String {
    match error {
        CliError::Refused {
            code: ErrorCode::Busy,
            ..
        } => format!("{error}; try again"),
        CliError::Refused {
            code: ACCESS_DENIED,
            what,
            ..
        } if !what.contains("admin port") => {
            format!("{error}; pass --config FILE to supply the cluster token")
        }
        CliError::NoAnswer { .. } => {
            format!(
                "{error}; the operation may or may not have been applied, check with `diwan raft peers`"
            )
        }
        other => other.to_string(),
    }
}
