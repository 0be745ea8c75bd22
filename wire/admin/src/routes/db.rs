//! The routes of the database proxies' decision logs.

#[cfg(test)]
use crate::db::*;

routes! {
    LIST_PROXIES: Get "/db/v1/proxies", Viewer,
        "List the database proxies",
        [.list().returns::<ProxyList>()];
}
