//! TCC (try, confirm, cancel) branches.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use diwan_app_trace::{Tracer, traced_at};
use diwan_core_clock::unix_ms;
use diwan_wire_seata::{BranchEndRequest, BranchEndResponse, BranchStatus, BranchType, Outcome};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::runtime::Handle as Runtime;

use crate::context::{current_transaction, in_branch};
use crate::driver::BranchExecutor;
use crate::state::{retryable_failure, retryable_status};
use crate::{TxClient, TxError, TxSetupError, application_data};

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
        let inside = current_transaction()
            .ok_or_else(|| PrepareError::NotInTransaction(resource.to_owned()))?;

        let trace = Tracer::global()
            .is_on()
            .then(diwan_app_trace::current)
            .flatten();
        let data = application_data::encode_application_data(
            arguments,
            unix_ms(),
            trace.map(|parent| parent.child()),
        )
        .map_err(|error| PrepareError::Arguments {
            resource: resource.to_owned(),
            problem: error.to_string(),
        })?;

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

pub(crate) type PhaseTwoFuture = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;
/// Commits (true) or rolls back (false) a branch, given its application data.
pub(crate) type PhaseTwoFn = Box<dyn Fn(bool, Branch, &str) -> PhaseTwoFuture + Send + Sync>;

/// Returns the function that runs the second phase of an action.
pub(crate) fn phase_two_of<A: TccAction>(action: Arc<A>) -> PhaseTwoFn {
    Box::new(
        move |commit, branch: Branch, data: &str| -> PhaseTwoFuture {
            let action = action.clone();
            let arguments = application_data::decode_arguments(data);
            Box::pin(async move {
                let arguments = arguments.map_err(|reason| {
                    format!("invalid application data of the branch: {reason}")
                })?;
                let result = if commit {
                    action.commit(&branch, arguments).await
                } else {
                    action.rollback(&branch, arguments).await
                };
                result.map_err(|error| error.to_string())
            })
        },
    )
}

/// A type-erased action and the runtime on which its steps run.
struct Resource {
    end: PhaseTwoFn,
    runtime: Option<Runtime>,
}

/// A client's actions, by name.
#[derive(Clone, Default)]
pub(crate) struct Resources(Arc<Mutex<BTreeMap<String, Arc<Resource>>>>);

impl Resources {
    pub(crate) fn add(&self, name: &str, end: PhaseTwoFn) -> Result<(), TxSetupError> {
        let mut by_name = self.0.lock();
        if by_name.contains_key(name) {
            return Err(TxSetupError::Duplicate(name.to_owned()));
        }

        let resource = Resource {
            end,
            runtime: Runtime::try_current().ok(),
        };
        by_name.insert(name.to_owned(), Arc::new(resource));
        Ok(())
    }

    /// Returns the function that executes the coordinator's commit and rollback requests.
    pub(crate) fn branch_executor(&self) -> BranchExecutor {
        let resources = self.clone();
        Arc::new(move |commit, end| {
            let by_name = resources.0.lock();
            let resource = by_name.get(&end.resource_id).cloned();
            Box::pin(execute_phase_two(resource, commit, end))
        })
    }
}

/// Commits or rolls back a branch and builds the response as Seata does. Errors, panics and invalid
/// data are retryable, and an unknown action is reported as a failure. Source:
/// apache/incubator-seata:tcc/src/main/java/org/apache/seata/rm/tcc/TCCResourceManager.java.
async fn execute_phase_two(
    resource: Option<Arc<Resource>>,
    commit: bool,
    end: BranchEndRequest,
) -> BranchEndResponse {
    let xid = &end.xid;
    let branch_id = end.branch_id;
    let Some(resource) = resource else {
        let reason = format!(
            "resource {:?} is not registered in this process",
            end.resource_id
        );
        tracing::error!(
            xid,
            branch_id,
            reason,
            "cannot commit or roll back a branch"
        );
        return retryable_failure(&end, commit, reason);
    };

    let branch = Branch {
        xid: end.xid.clone(),
        id: end.branch_id,
        resource: end.resource_id.clone(),
    };
    // Create the future inside the task, so that a panic during its creation is also caught.
    let work = run_phase_two(
        resource.clone(),
        commit,
        branch,
        end.application_data.clone(),
    );

    let task = match &resource.runtime {
        Some(runtime) => runtime.spawn(work),
        None => tokio::spawn(work),
    };
    let result = task.await.unwrap_or_else(|error| Err(error.to_string()));

    let status = match result {
        Ok(()) if commit => BranchStatus::PhaseTwoCommitted,
        Ok(()) => BranchStatus::PhaseTwoRollbacked,
        Err(reason) => {
            tracing::error!(
                xid,
                branch_id,
                resource = end.resource_id,
                commit,
                reason,
                "branch commit or rollback failed; the coordinator will retry"
            );
            retryable_status(commit)
        }
    };

    tracing::debug!(xid, branch_id, resource = end.resource_id, %status, "branch commit or rollback finished");
    BranchEndResponse {
        outcome: Outcome::SUCCESS,
        xid: end.xid,
        branch_id: end.branch_id,
        status,
    }
}

/// Calls the resource's commit or rollback. If tracing is on and the branch's application data has
/// a span context, the call is recorded as that span.
async fn run_phase_two(
    resource: Arc<Resource>,
    commit: bool,
    branch: Branch,
    data: String,
) -> Result<(), String> {
    let Some(span_context) = Tracer::global()
        .is_on()
        .then(|| application_data::reserved_span_context(&data))
        .flatten()
    else {
        return (resource.end)(commit, branch, &data).await;
    };

    let name = format!(
        "{} {}",
        if commit { "commit" } else { "rollback" },
        branch.resource
    );
    traced_at(
        span_context,
        name,
        (resource.end)(commit, branch, &data),
        Result::is_err,
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A test action whose behaviour is selected by its `how` argument.
    struct ScriptedAction;

    #[derive(Serialize, serde::Deserialize)]
    struct Script {
        how: String,
    }

    impl TccAction for ScriptedAction {
        type Arguments = Script;
        type Prepared = ();
        type Error = String;

        fn name(&self) -> &str {
            "told"
        }

        async fn prepare(&self, _: &Branch, _: &Script) -> Result<(), String> {
            Ok(())
        }

        async fn commit(&self, branch: &Branch, script: Script) -> Result<(), String> {
            assert_eq!(
                (&*branch.xid, branch.id, &*branch.resource),
                ("x", 7, "told")
            );
            match &*script.how {
                "well" => Ok(()),
                "traced" => match diwan_app_trace::current() {
                    Some(span_context) if span_context.span() == "0.1" => Ok(()),
                    _ => Err("in no trace".to_owned()),
                },
                "panics" => panic!("as it was to"),
                other => Err(other.to_owned()),
            }
        }

        async fn rollback(&self, branch: &Branch, script: Script) -> Result<(), String> {
            self.commit(branch, script).await
        }
    }

    #[tokio::test]
    async fn phase_two_responses_match_seata() {
        // A resource name can be registered only once.
        let resources = Resources::default();
        resources
            .add("told", phase_two_of(Arc::new(ScriptedAction)))
            .unwrap();
        let duplicate = resources.add("told", phase_two_of(Arc::new(ScriptedAction)));
        assert!(matches!(duplicate, Err(TxSetupError::Duplicate(name)) if name == "told"));

        // The application data tells the action how to behave.
        let branches = resources.branch_executor();
        let succeeds =
            application_data::encode_application_data(&Script { how: "well".into() }, 7, None)
                .unwrap();

        // Tracing has to be on for the traced case. The collector does not need to respond.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let options =
            diwan_app_trace::Options::new(silent.local_addr().unwrap().to_string(), "bank");
        Tracer::global().connect(options).unwrap();
        let span_context = diwan_app_trace::SpanContext::root(diwan_core_call::now_ns()).child();
        let traced = application_data::encode_application_data(
            &Script {
                how: "traced".into(),
            },
            7,
            Some(span_context),
        )
        .unwrap();

        let panics = succeeds.replace("well", "panics");
        let fails = succeeds.replace("well", "badly");
        let missing = r#"{"actionContext":{"action-start-time":7}}"#;

        // A panic, an error and invalid data are retryable. Only an unknown resource also fails the
        // response itself.
        for (resource, data, is_done, is_rejected) in [
            ("told", &*succeeds, true, false),
            ("told", &traced, true, false),
            ("told", &panics, false, false),
            ("told", &fails, false, false),
            ("told", missing, false, false),
            ("told", "{", false, false),
            ("told", "", false, false),
            ("other", &succeeds, false, true),
        ] {
            for commit in [true, false] {
                let end = BranchEndRequest {
                    xid: "x".into(),
                    branch_id: 7,
                    branch_type: BranchType::Tcc,
                    resource_id: resource.into(),
                    application_data: data.into(),
                };

                let ended = branches(commit, end).await;
                let success_status = if commit {
                    BranchStatus::PhaseTwoCommitted
                } else {
                    BranchStatus::PhaseTwoRollbacked
                };
                let expected = if is_done {
                    success_status
                } else {
                    retryable_status(commit)
                };
                assert_eq!(ended.status, expected, "{resource} {data}");
                assert_eq!(ended.outcome.failure.is_some(), is_rejected, "{data}");
                assert_eq!((&*ended.xid, ended.branch_id), ("x", 7));
            }
        }
    }
}
