//! TCC (try, confirm, cancel) branches.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};

use diwan_clock::unix_ms;
use diwan_seata::{BranchEnd, BranchEnded, BranchStatus, BranchType, Outcome};
use diwan_trace::{Tracer, traced_at};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::runtime::Handle as Runtime;

use crate::context::{current, in_branch};
use crate::driver::Branches;
use crate::state::{failed, retryable};
use crate::{TxClient, TxError, TxSetupError, data};

/// A branch of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Branch {
    /// ID of the global transaction.
    pub xid: String,
    /// ID of the branch.
    pub id: i64,
    /// The action's name.
    pub resource: String,
}

/// A TCC action with three steps. `prepare` reserves resources so that `commit` cannot fail for a
/// business reason, and `rollback` releases them.
///
/// The coordinator retries `commit` or `rollback` until it returns `Ok`. `rollback` can arrive
/// before `prepare` or without it. Use a [`fence`](crate::fence) to handle these cases.
pub trait TccAction: Send + Sync + 'static {
    /// Arguments of all three steps. They are sent as a JSON object, so the type must be a struct,
    /// a map or `()`.
    type Arguments: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// Return value of `prepare`.
    type Prepared: Send;
    /// Error type of all three steps.
    type Error: Display + Send;

    /// Returns the action's unique name. It must be the same in every process that can commit or
    /// roll back the action's branches.
    fn name(&self) -> &str;

    /// Reserves the resources (phase one). On an error, the caller must roll the transaction back.
    fn prepare(
        &self,
        branch: &Branch,
        arguments: &Self::Arguments,
    ) -> impl Future<Output = Result<Self::Prepared, Self::Error>> + Send;

    /// Applies the reservation. The coordinator retries after an error.
    fn commit(
        &self,
        branch: &Branch,
        arguments: Self::Arguments,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Releases the reservation, if one was made. The coordinator retries after an error.
    fn rollback(
        &self,
        branch: &Branch,
        arguments: Self::Arguments,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// Error of a TCC action's first phase. The caller must roll the transaction back.
#[derive(Debug, Error)]
pub enum PrepareError<E> {
    /// The caller is not in a transaction.
    #[error("TCC action {0} was called outside a transaction")]
    NotInTransaction(String),
    /// The arguments cannot be serialized as a JSON object.
    #[error("invalid arguments for {resource}: {problem}")]
    Arguments {
        /// Name of the action.
        resource: String,
        /// Description of the problem.
        problem: String,
    },
    /// Registering the branch failed or its outcome is unknown. `prepare` was not called.
    #[error("the branch was not registered: {0}")]
    Register(TxError),
    /// The action's own error.
    #[error("{0}")]
    Prepare(E),
}

/// Handle to a TCC action that is registered with the coordinator.
pub struct Tcc<A> {
    client: TxClient,
    action: Arc<A>,
}

impl<A> Clone for Tcc<A> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            action: self.action.clone(),
        }
    }
}

impl<A: TccAction> Tcc<A> {
    pub(crate) fn new(client: TxClient, action: Arc<A>) -> Self {
        Self { client, action }
    }

    /// Returns the underlying action.
    pub fn action(&self) -> &A {
        &self.action
    }

    /// Registers a branch in the [current transaction](crate::current_xid), then runs the action's
    /// `prepare` step.
    ///
    /// # Errors
    ///
    /// Fails if the branch cannot be registered or the action returns an error.
    pub async fn prepare(
        &self,
        arguments: &A::Arguments,
    ) -> Result<A::Prepared, PrepareError<A::Error>> {
        let resource = self.action.name();
        let inside =
            current().ok_or_else(|| PrepareError::NotInTransaction(resource.to_owned()))?;
        let trace = Tracer::global()
            .is_on()
            .then(diwan_trace::current)
            .flatten();
        let data = data::write(arguments, unix_ms(), trace.map(|above| above.child())).map_err(
            |problem| PrepareError::Arguments {
                resource: resource.to_owned(),
                problem,
            },
        )?;
        let registered = self
            .client
            .register(&inside.xid, BranchType::Tcc, resource, data);
        let branch = Branch {
            id: registered.await.map_err(PrepareError::Register)?,
            xid: inside.xid.as_ref().to_owned(),
            resource: resource.to_owned(),
        };
        let tried = self.action.prepare(&branch, arguments);
        let tried = in_branch(inside.xid, BranchType::Tcc, tried);
        tried.await.map_err(PrepareError::Prepare)
    }
}

pub(crate) type Work = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;
/// Commits (true) or rolls back (false) a branch, given its application data.
pub(crate) type End = Box<dyn Fn(bool, Branch, &str) -> Work + Send + Sync>;

/// Returns the function that runs the second phase of an action.
pub(crate) fn end_of<A: TccAction>(action: Arc<A>) -> End {
    Box::new(move |commit, branch: Branch, data: &str| -> Work {
        let action = action.clone();
        let arguments = data::read(data);
        Box::pin(async move {
            let arguments = arguments
                .map_err(|why| format!("invalid application data of the branch: {why}"))?;
            let done = if commit {
                action.commit(&branch, arguments).await
            } else {
                action.rollback(&branch, arguments).await
            };
            done.map_err(|error| error.to_string())
        })
    })
}

/// A type-erased action and the runtime on which its steps run.
struct Resource {
    end: End,
    runtime: Option<Runtime>,
}

/// A client's actions, by name.
#[derive(Clone, Default)]
pub(crate) struct Resources(Arc<Mutex<BTreeMap<String, Arc<Resource>>>>);

impl Resources {
    pub(crate) fn add(&self, name: &str, end: End) -> Result<(), TxSetupError> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.contains_key(name) {
            return Err(TxSetupError::Duplicate(name.to_owned()));
        }

        let resource = Resource {
            end,
            runtime: Runtime::try_current().ok(),
        };
        all.insert(name.to_owned(), Arc::new(resource));
        Ok(())
    }

    /// Returns the function that executes the coordinator's commit and rollback requests.
    pub(crate) fn branches(&self) -> Branches {
        let resources = self.clone();
        Arc::new(move |commit, end| {
            let all = resources.0.lock().unwrap_or_else(PoisonError::into_inner);
            let resource = all.get(&end.resource_id).cloned();
            Box::pin(carry_out(resource, commit, end))
        })
    }
}

/// Commits or rolls back a branch and builds the response as Seata does. Errors, panics and invalid
/// data are retryable, and an unknown action is reported as a failure. Source:
/// apache/incubator-seata:tcc/src/main/java/org/apache/seata/rm/tcc/TCCResourceManager.java.
async fn carry_out(resource: Option<Arc<Resource>>, commit: bool, end: BranchEnd) -> BranchEnded {
    let (xid, branch_id) = (&end.xid, end.branch_id);
    let Some(resource) = resource else {
        let why = format!(
            "resource {:?} is not registered in this process",
            end.resource_id
        );
        tracing::error!(xid, branch_id, why, "cannot commit or roll back a branch");
        return failed(&end, commit, why);
    };
    let branch = Branch {
        xid: end.xid.clone(),
        id: end.branch_id,
        resource: end.resource_id.clone(),
    };
    let data = end.application_data.clone();
    let work_of = resource.clone();
    // Create the future inside the task, so that a panic during its creation is also caught.
    let work = async move {
        let Some(place) = Tracer::global()
            .is_on()
            .then(|| data::trace(&data))
            .flatten()
        else {
            return (work_of.end)(commit, branch, &data).await;
        };
        let name = format!(
            "{} {}",
            if commit { "commit" } else { "rollback" },
            branch.resource
        );
        traced_at(
            place,
            name,
            (work_of.end)(commit, branch, &data),
            Result::is_err,
        )
        .await
    };
    let task = match &resource.runtime {
        Some(runtime) => runtime.spawn(work),
        None => tokio::spawn(work),
    };
    let done = task.await.unwrap_or_else(|error| Err(error.to_string()));
    let status = match done {
        Ok(()) if commit => BranchStatus::PhaseTwoCommitted,
        Ok(()) => BranchStatus::PhaseTwoRollbacked,
        Err(why) => {
            tracing::error!(
                xid,
                branch_id,
                resource = end.resource_id,
                commit,
                why,
                "branch commit or rollback failed; the coordinator will retry"
            );
            retryable(commit)
        }
    };
    tracing::debug!(xid, branch_id, resource = end.resource_id, %status, "branch commit or rollback finished");
    BranchEnded {
        outcome: Outcome::SUCCESS,
        xid: end.xid,
        branch_id: end.branch_id,
        status,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A test action whose behaviour is selected by its `how` argument.
    struct Told;

    #[derive(Serialize, serde::Deserialize)]
    struct How {
        how: String,
    }

    impl TccAction for Told {
        type Arguments = How;
        type Prepared = ();
        type Error = String;

        fn name(&self) -> &str {
            "told"
        }

        async fn prepare(&self, _: &Branch, _: &How) -> Result<(), String> {
            Ok(())
        }

        async fn commit(&self, branch: &Branch, told: How) -> Result<(), String> {
            assert_eq!(
                (&*branch.xid, branch.id, &*branch.resource),
                ("x", 7, "told")
            );
            match &*told.how {
                "well" => Ok(()),
                "traced" => match diwan_trace::current() {
                    Some(place) if place.span() == "0.1" => Ok(()),
                    _ => Err("in no trace".to_owned()),
                },
                "panics" => panic!("as it was to"),
                other => Err(other.to_owned()),
            }
        }

        async fn rollback(&self, branch: &Branch, told: How) -> Result<(), String> {
            self.commit(branch, told).await
        }
    }

    #[tokio::test]
    async fn each_order_is_answered_as_the_original_answers_it() {
        let resources = Resources::default();
        resources.add("told", end_of(Arc::new(Told))).unwrap();
        let again = resources.add("told", end_of(Arc::new(Told)));
        assert!(matches!(again, Err(TxSetupError::Duplicate(name)) if name == "told"));
        let branches = resources.branches();
        let well = data::write(&How { how: "well".into() }, 7, None).unwrap();
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let options = diwan_trace::Options::new(silent.local_addr().unwrap().to_string(), "bank");
        Tracer::global().connect(options).unwrap();
        let place = diwan_trace::SpanContext::root(diwan_call::now_ns()).child();
        let traced = data::write(
            &How {
                how: "traced".into(),
            },
            7,
            Some(place),
        )
        .unwrap();
        let panics = well.replace("well", "panics");
        let fails = well.replace("well", "badly");
        let missing = r#"{"actionContext":{"action-start-time":7}}"#;
        for (resource, data, is_done, is_refused) in [
            ("told", &*well, true, false),
            ("told", &traced, true, false),
            ("told", &panics, false, false),
            ("told", &fails, false, false),
            ("told", missing, false, false),
            ("told", "{", false, false),
            ("told", "", false, false),
            ("other", &well, false, true),
        ] {
            for commit in [true, false] {
                let end = BranchEnd {
                    xid: "x".into(),
                    branch_id: 7,
                    branch_type: BranchType::Tcc,
                    resource_id: resource.into(),
                    application_data: data.into(),
                };
                let ended = branches(commit, end).await;
                let done = if commit {
                    BranchStatus::PhaseTwoCommitted
                } else {
                    BranchStatus::PhaseTwoRollbacked
                };
                let expected = if is_done { done } else { retryable(commit) };
                assert_eq!(ended.status, expected, "{resource} {data}");
                assert_eq!(ended.outcome.failure.is_some(), is_refused, "{data}");
                assert_eq!((&*ended.xid, ended.branch_id), ("x", 7));
            }
        }
    }
}
