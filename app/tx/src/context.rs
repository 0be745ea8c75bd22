//! Tracks the global transaction that the current task belongs to.

use std::future::Future;
use std::sync::Arc;

use diwan_app_rpc::Context;
use diwan_wire_seata::BranchType;

/// Key of the xid in SOFARPC request properties and HTTP headers. Source:
/// apache/incubator-seata:core/src/main/java/org/apache/seata/core/context/RootContext.java.
pub(crate) const KEY_XID: &str = "TX_XID";
/// Key of the caller's branch type.
pub(crate) const KEY_BRANCH_TYPE: &str = "TX_BRANCH_TYPE";

tokio::task_local! {
    static BOUND: TransactionScope;
}

#[derive(Clone)]
enum TransactionScope {
    /// Outside any transaction, even if the current request carries an xid.
    Outside,
    Inside(Inside),
}

/// The current transaction and branch type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Inside {
    pub(crate) xid: Arc<str>,
    pub(crate) branch_type: BranchType,
}

/// Returns the xid of the current transaction: the one bound to this task, or else the one in the
/// SOFARPC request being handled.
///
/// Spawned tasks do not inherit the transaction. See [`in_transaction`].
pub fn current_xid() -> Option<String> {
    current_transaction().map(|inside| inside.xid.as_ref().to_owned())
}

pub(crate) fn current_transaction() -> Option<Inside> {
    match BOUND.try_with(TransactionScope::clone) {
        Ok(TransactionScope::Inside(inside)) => Some(inside),
        Ok(TransactionScope::Outside) => None,
        Err(_) => transaction_of_request(&*Context::current()?),
    }
}

/// Reads the transaction from a request, as Seata's provider filter does. The key may be upper or
/// lower case, and any branch type other than TCC is treated as AT. Source:
/// apache/incubator-seata:integration/sofa-rpc/src/main/java/org/apache/seata/integration/sofa/rpc/
/// TransactionContextProviderFilter.java.
fn transaction_of_request(context: &Context) -> Option<Inside> {
    let entry = context.entry(KEY_XID).or_else(|| context.entry("tx_xid"));
    let xid = entry.filter(|xid| !xid.trim().is_empty())?;
    let is_tcc = context.entry(KEY_BRANCH_TYPE) == Some(BranchType::Tcc.name());
    Some(Inside {
        xid: xid.into(),
        branch_type: if is_tcc {
            BranchType::Tcc
        } else {
            BranchType::At
        },
    })
}

/// Runs `work` as part of the transaction `xid`. Use it for the xid of an HTTP request, or to carry
/// a transaction into a spawned task.
pub async fn in_transaction<F: Future>(xid: impl Into<Arc<str>>, work: F) -> F::Output {
    in_branch(xid.into(), BranchType::At, work).await
}

pub(crate) async fn in_branch<F: Future>(
    xid: Arc<str>,
    branch_type: BranchType,
    work: F,
) -> F::Output {
    let bound = TransactionScope::Inside(Inside { xid, branch_type });
    BOUND.scope(bound, work).await
}

/// Runs `work` outside any transaction.
pub async fn outside<F: Future>(work: F) -> F::Output {
    BOUND.scope(TransactionScope::Outside, work).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn innermost_scope_determines_the_current_xid() {
        assert_eq!(current_xid(), None);
        in_transaction("a", async {
            assert_eq!(current_xid().as_deref(), Some("a"));
            in_transaction("b", async {
                assert_eq!(current_xid().as_deref(), Some("b"));
            })
            .await;
            outside(async { assert_eq!(current_xid(), None) }).await;
            assert_eq!(current_xid().as_deref(), Some("a"));
        })
        .await;
    }
}
