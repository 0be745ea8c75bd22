//! Requests for namespaces and configurations.
//!
//! Sources:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/{ConfigController,HistoryController}.java,
//! alibaba/nacos:console/src/main/java/com/alibaba/nacos/console/controller/NamespaceController.java,
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/v3

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use diwan_core_http::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{ApiVersion, Server, has_error_code, or_default};
use crate::Error;

const PUBLIC: &str = "public";
const CONFIGS: &str = "/v1/cs/configs";
const V3_CONFIG: &str = "/v3/admin/cs/config";
const V3_BETA: &str = "/v3/admin/cs/config/beta";
const NAMESPACES: &str = "/v1/console/namespaces";
const V3_NAMESPACE: &str = "/v3/admin/core/namespace";
const V3_NAMESPACES: &str = "/v3/admin/core/namespace/list";
/// The error codes of version 3 for a missing configuration and a failed compare-and-set.
const RESOURCE_NOT_FOUND: i32 = 20_004;
const RESOURCE_CONFLICT: i32 = 20_005;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Namespace {
    /// The ID, which is `public` for the default namespace.
    #[serde(rename = "namespace", deserialize_with = "or_default")]
    pub(crate) id: String,
    #[serde(rename = "namespaceShowName", default, deserialize_with = "or_default")]
    pub(crate) name: String,
    #[serde(rename = "namespaceDesc", default, deserialize_with = "or_default")]
    pub(crate) description: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConfigName {
    pub(crate) namespace: String,
    pub(crate) group: String,
    pub(crate) data_id: String,
}

impl fmt::Display for ConfigName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}/{}", self.namespace, self.group, self.data_id)
    }
}

/// The configurations of a namespace.
#[derive(Default)]
pub(crate) struct ConfigListing {
    /// The MD5 of each configuration. It is empty if the server has not listed it.
    pub(crate) md5s: BTreeMap<ConfigName, String>,
    /// Names that have different content under the two tenants of `public`.
    pub(crate) ambiguous: BTreeSet<ConfigName>,
}

/// The live release or the beta release of a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Config {
    pub(crate) content: String,
    #[serde(rename = "type", default, deserialize_with = "or_default")]
    pub(crate) kind: String,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) app_name: String,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) desc: String,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) config_tags: String,
    /// The user who published the current content.
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) create_user: String,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) encrypted_data_key: String,
    /// The addresses of a beta release, separated by commas. Empty for the live release.
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) beta_ips: String,
}

impl Config {
    pub(crate) fn md5(&self) -> String {
        format!("{:x}", md5::compute(&self.content))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Page<T> {
    pub(super) pages_available: usize,
    pub(super) page_items: Vec<T>,
}

/// Replaces the error of version 3 for a missing release. The status alone is not enough, because a
/// gateway can also return 404, and a missing release causes a deletion.
fn none_if_absent<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if has_error_code(&error, &[RESOURCE_NOT_FOUND]) => Ok(None),
        result => result.map(Some),
    }
}

impl Server {
    /// Returns the namespaces, or `None` if the server has no route that lists them.
    pub(crate) async fn namespaces(&self) -> Result<Option<Vec<Namespace>>, Error> {
        // Nacos 3 serves the first route only on the port of its console.
        for route in self.by_version(&[NAMESPACES, V3_NAMESPACES][..], &[V3_NAMESPACES]) {
            let body = match self.send(Method::GET, route, &[], &[]).await {
                Err(Error::Rejected {
                    status: 404 | 410, ..
                }) => continue,
                other => other?,
            };

            let namespaces: Option<Vec<Namespace>> = self.unwrap_envelope(route, &body)?;
            let mut namespaces = namespaces
                .ok_or_else(|| self.invalid_response_error(route, &"the list is missing"))?;
            for namespace in namespaces.iter_mut().filter(|entry| entry.id.is_empty()) {
                PUBLIC.clone_into(&mut namespace.id);
            }
            return Ok(Some(namespaces));
        }
        Ok(None)
    }

    pub(crate) async fn create_namespace(&self, namespace: &Namespace) -> Result<(), Error> {
        let route = self.by_version(NAMESPACES, V3_NAMESPACE);
        let form = [
            (
                self.by_version("customNamespaceId", "namespaceId"),
                &*namespace.id,
            ),
            ("namespaceName", &namespace.name),
            ("namespaceDesc", &namespace.description),
        ];

        let body = self.send(Method::POST, route, &form, &[]).await?;
        if self.decode_data(route, &body)? {
            return Ok(());
        }
        Err(Error::Rejected {
            url: self.url(route),
            status: 200,
            message: "the namespace exists, or its ID or name is invalid".to_owned(),
        })
    }

    /// Returns the MD5 of each configuration that is stored under exactly this tenant. A
    /// configuration may be skipped if another one is deleted between two pages.
    async fn list_md5s(
        &self,
        namespace: &str,
        tenant: &str,
    ) -> Result<BTreeMap<ConfigName, String>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct ListedConfig {
            #[serde(default, deserialize_with = "or_default")]
            tenant: String,
            #[serde(alias = "groupName")]
            group: String,
            data_id: String,
            // Version 1 lists no MD5, and version 3 no content.
            content: Option<String>,
            md5: Option<String>,
        }

        let mut digests = BTreeMap::new();
        for number in 1_usize.. {
            let query = [
                ("search", "accurate"),
                (self.by_version("tenant", "namespaceId"), tenant),
                (self.by_version("group", "groupName"), ""),
                ("dataId", ""),
                ("pageNo", &number.to_string()),
                ("pageSize", "100"),
            ];

            let route = self.by_version(CONFIGS, "/v3/admin/cs/config/list");
            let mut page: Page<ListedConfig> = self.get_data(route, &query).await?;
            // Nacos 3 and Diwan respond with the same list for both tenants of `public`.
            page.page_items
                .retain(|item| item.tenant == tenant || !self.has_two_tenants(namespace));

            let is_last = number >= page.pages_available || page.page_items.is_empty();
            digests.extend(page.page_items.into_iter().map(|item| {
                let name = ConfigName {
                    namespace: namespace.to_owned(),
                    group: item.group,
                    data_id: item.data_id,
                };
                let md5 = item
                    .content
                    .map(|content| format!("{:x}", md5::compute(content)));
                (name, md5.or(item.md5).unwrap_or_default())
            }));
            if is_last {
                break;
            }
        }

        Ok(digests)
    }

    fn has_two_tenants(&self, namespace: &str) -> bool {
        namespace == PUBLIC && self.version.get() == ApiVersion::V1
    }

    /// Lists the configurations of a namespace.
    ///
    /// Nacos 2 stores `public` under the empty tenant, but under the tenant `public` for a client
    /// that names it, as every 3.x client does. Both belong to the namespace.
    pub(crate) async fn list_configs(&self, namespace: &str) -> Result<ConfigListing, Error> {
        let md5s = self.list_md5s(namespace, namespace).await?;
        let mut listing = ConfigListing {
            md5s,
            ..ConfigListing::default()
        };

        if self.has_two_tenants(namespace) {
            let unnamed = self.list_md5s(namespace, "").await?;
            let mut named = self.in_named_public.borrow_mut();
            named.extend(listing.md5s.keys().cloned());
            for (name, md5) in unnamed {
                named.remove(&name);
                if listing
                    .md5s
                    .insert(name.clone(), md5.clone())
                    .is_some_and(|existing| existing != md5)
                {
                    listing.ambiguous.insert(name);
                }
            }
        }

        Ok(listing)
    }

    /// Returns the parameters that name a configuration, followed by `extra`.
    fn name_parameters<'a>(
        &self,
        name: &'a ConfigName,
        extra: &[(&'a str, &'a str)],
    ) -> Vec<(&'a str, &'a str)> {
        let is_unnamed =
            self.has_two_tenants(&name.namespace) && !self.in_named_public.borrow().contains(name);
        let name = [
            (
                self.by_version("tenant", "namespaceId"),
                if is_unnamed { "" } else { &*name.namespace },
            ),
            (self.by_version("group", "groupName"), &name.group),
            ("dataId", &name.data_id),
        ];
        [&name, extra].concat()
    }

    /// Returns the live release. Nacos reads it from its database, not from a node's cache.
    pub(crate) async fn live_release(&self, name: &ConfigName) -> Result<Option<Config>, Error> {
        if self.version.get() == ApiVersion::V3 {
            return none_if_absent(
                self.get_data(V3_CONFIG, &self.name_parameters(name, &[]))
                    .await,
            );
        }

        let query = self.name_parameters(name, &[("show", "all")]);
        let body = self.send(Method::GET, CONFIGS, &query, &[]).await?;
        if body.is_empty() {
            return Ok(None);
        }
        self.decode(CONFIGS, &body)
    }

    pub(crate) async fn beta_release(&self, name: &ConfigName) -> Result<Option<Config>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct GrayRelease {
            #[serde(flatten)]
            config: Config,
            /// A [`GrayRule`] as JSON text.
            gray_rule: String,
        }
        #[derive(Deserialize)]
        struct GrayRule {
            expr: String,
        }

        if self.version.get() == ApiVersion::V1 {
            let query = self.name_parameters(name, &[("beta", "true")]);
            let body = self.send(Method::GET, CONFIGS, &query, &[]).await?;
            return self.unwrap_envelope(CONFIGS, &body);
        }

        let response = self
            .get_data(V3_BETA, &self.name_parameters(name, &[]))
            .await;
        let Some(GrayRelease { config, gray_rule }) = none_if_absent(response)? else {
            return Ok(None);
        };
        let rule: GrayRule = self.decode(V3_BETA, gray_rule.as_bytes())?;
        Ok(Some(Config {
            beta_ips: rule.expr,
            ..config
        }))
    }

    /// Returns the reason why Diwan would not let this user publish a configuration. Nacos has no
    /// such request.
    pub(crate) async fn find_write_rejection(
        &self,
        name: &ConfigName,
    ) -> Result<Option<String>, Error> {
        if !self.is_diwan() {
            return Ok(None);
        }

        let query = self.name_parameters(name, &[("show", "writable")]);
        match self.send(Method::GET, CONFIGS, &query, &[]).await {
            // An earlier release of Diwan treats the request as a read.
            Ok(_) | Err(Error::Rejected { status: 404, .. }) => Ok(None),
            Err(Error::Rejected {
                status: 400..500,
                message,
                ..
            }) => Ok(Some(message)),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the configuration has ever had a value.
    pub(crate) async fn has_history(&self, name: &ConfigName) -> Result<bool, Error> {
        let query = self.name_parameters(
            name,
            &[("search", "accurate"), ("pageNo", "1"), ("pageSize", "1")],
        );
        let route = self.by_version("/v1/cs/history", "/v3/admin/cs/history/list");
        let page: Page<IgnoredAny> = self.get_data(route, &query).await?;
        Ok(!page.page_items.is_empty())
    }

    /// Publishes a release if the current one has `expected_md5` or does not exist.
    pub(crate) async fn publish(
        &self,
        name: &ConfigName,
        config: &Config,
        expected_md5: &str,
    ) -> Result<(), Error> {
        let form = self.name_parameters(
            name,
            &[
                ("content", &config.content),
                ("type", &config.kind),
                ("appName", &config.app_name),
                ("desc", &config.desc),
                (
                    self.by_version("config_tags", "configTags"),
                    &config.config_tags,
                ),
                (self.by_version("src_user", "srcUser"), &config.create_user),
                // Only Diwan checks the format. A migration copies whatever the source holds.
                ("validateFormat", "false"),
            ],
        );

        let headers = [("casMd5", expected_md5), ("betaIps", &config.beta_ips)];
        let route = self.by_version(CONFIGS, V3_CONFIG);
        let response = self.send(Method::POST, route, &form, &headers).await;
        match response.and_then(|body| self.decode_data(route, &body)) {
            Ok(true) => Ok(()),
            Err(error) if !has_error_code(&error, &[RESOURCE_CONFLICT]) => Err(error),
            _ => Err(Error::ConcurrentChange),
        }
    }

    pub(crate) async fn delete(&self, name: &ConfigName, is_beta: bool) -> Result<(), Error> {
        let (route, extra) = match (self.version.get(), is_beta) {
            (ApiVersion::V1, true) => (CONFIGS, &[("beta", "true")][..]),
            (ApiVersion::V1, false) => (CONFIGS, &[][..]),
            (ApiVersion::V3, true) => (V3_BETA, &[][..]),
            (ApiVersion::V3, false) => (V3_CONFIG, &[][..]),
        };
        self.send_change(Method::DELETE, route, &self.name_parameters(name, extra))
            .await
    }
}
