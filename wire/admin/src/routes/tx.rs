//! The routes of the transaction coordinator.

#[cfg(test)]
use crate::{Period, tx::*};

routes! {
    LIST_TRANSACTIONS: Get "/tx/v1/transactions", Viewer,
        "List transactions",
        [.query::<TransactionQuery>().query::<Period>().list().returns::<TransactionList>()];

    GET_TRANSACTION: Get "/tx/v1/transactions/{id}", Viewer,
        "Show a transaction with its branches",
        [.returns::<Transaction>()];

    APPLY_DECISION: Post "/tx/v1/transactions/{id}/{decision}", Operator,
        "Retry, commit, roll back, stop, forget or unlock a transaction",
        [
            .choices(&["retry", "commit", "rollback", "stop", "forget", "unlock"])
            .query::<DecisionQuery>()
            .returns::<DecisionResult>()
        ];

    LIST_LOCKS: Get "/tx/v1/locks", Viewer,
        "List locked rows",
        [.query::<LockQuery>().list().returns::<LockList>()];

    LIST_CONTENDED_ROWS: Get "/tx/v1/locks/contended", Viewer,
        "List the rows with the most lock conflicts",
        [.list().returns::<ContendedRowList>()];
}
