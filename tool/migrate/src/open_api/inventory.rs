//! Requests that find the objects which a migration leaves behind. A server may reject them, for
//! example if the user is not an administrator.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::configs::Page;
use super::{ApiVersion, Pairs, Server, or_default};

impl Server {
    /// Returns the distinct names of all entries of a list, or `None` if a request fails.
    async fn collect_names<T: DeserializeOwned>(
        &self,
        route: &str,
        query: Pairs<'_>,
        name_of: fn(T) -> String,
    ) -> Option<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for number in 1_usize.. {
            let position = [("pageNo", &*number.to_string()), ("pageSize", "100")];
            let page: Page<T> = self
                .get_data(route, &[query, &position].concat())
                .await
                .ok()?;
            let is_last = number >= page.pages_available || page.page_items.is_empty();
            names.extend(page.page_items.into_iter().map(name_of));
            if is_last {
                break;
            }
        }
        Some(names)
    }

    pub(crate) async fn user_names(&self) -> Option<BTreeSet<String>> {
        #[derive(Deserialize)]
        struct User {
            username: String,
        }

        let route = self.by_version("/v1/auth/users", "/v3/auth/user/list");
        let query = [("search", "accurate"), ("username", "")];
        self.collect_names(route, &query, |user: User| user.username)
            .await
    }

    /// Returns the namespaces that have a configuration, whether or not they are listed. It returns
    /// `None` if the server cannot search all of them.
    ///
    /// The blur search of Nacos 1 and 2 also matches the tenant as a pattern.
    ///
    /// Source:
    /// alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/service/repository/extrnal/ExternalConfigInfoPersistServiceImpl.java
    pub(crate) async fn used_namespaces(&self) -> Option<BTreeSet<String>> {
        #[derive(Deserialize)]
        struct Listed {
            #[serde(default, deserialize_with = "or_default")]
            tenant: String,
        }

        if self.version.get() != ApiVersion::V1 {
            return None;
        }

        let query = [
            ("search", "blur"),
            ("tenant", "*"),
            ("group", ""),
            ("dataId", ""),
        ];
        let namespace_of = |listed: Listed| match &*listed.tenant {
            "" => "public".to_owned(),
            _ => listed.tenant,
        };
        let names = self
            .collect_names("/v1/cs/configs", &query, namespace_of)
            .await;
        names.filter(|names| !names.is_empty())
    }
}
