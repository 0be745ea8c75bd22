//! Requests for namespaces and configurations.
//!
//! Sources:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/{ConfigController,HistoryController}.java,
//! alibaba/nacos:console/src/main/java/com/alibaba/nacos/console/controller/NamespaceController.java

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use diwan_core_http::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{Server, or_default};
use crate::Error;

const PUBLIC: &str = "public";
const CONFIGS: &str = "/v1/cs/configs";
const NAMESPACES: &str = "/v1/console/namespaces";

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
struct Page<T> {
    pages_available: usize,
    page_items: Vec<T>,
}

/// The envelope in which some routes report an error with status 200.
#[derive(Deserialize)]
struct Envelope<T> {
    code: i32,
    message: Option<String>,
    data: Option<T>,
}

impl Server {
    fn unwrap_envelope<T>(&self, route: &str, envelope: Envelope<T>) -> Result<Option<T>, Error> {
        match envelope.code {
            0 | 200 => Ok(envelope.data),
            code => {
                let message = envelope.message.unwrap_or_default();
                Err(self.invalid_response_error(route, &format!("code {code}: {message:.300}")))
            }
        }
    }

    /// Returns the namespaces, or `None` if the server has no route that lists them.
    pub(crate) async fn namespaces(&self) -> Result<Option<Vec<Namespace>>, Error> {
        // Nacos 3 serves the first route only on the port of its console.
        for route in [NAMESPACES, "/v3/admin/core/namespace/list"] {
            let envelope = match self.get(route, &[]).await {
                Err(Error::Rejected {
                    status: 404 | 410, ..
                }) => continue,
                other => other?,
            };

            let namespaces: Option<Vec<Namespace>> = self.unwrap_envelope(route, envelope)?;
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
        let form = [
            ("customNamespaceId", &*namespace.id),
            ("namespaceName", &namespace.name),
            ("namespaceDesc", &namespace.description),
        ];

        let body = self.send(Method::POST, NAMESPACES, &form, &[]).await?;
        if self.decode(NAMESPACES, &body)? {
            return Ok(());
        }
        Err(Error::Rejected {
            url: self.url(NAMESPACES),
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
            group: String,
            data_id: String,
            // Nacos does not list the MD5.
            content: String,
        }

        let mut digests = BTreeMap::new();
        for number in 1_usize.. {
            let query = [
                ("search", "accurate"),
                ("tenant", tenant),
                ("group", ""),
                ("dataId", ""),
                ("pageNo", &number.to_string()),
                ("pageSize", "100"),
            ];

            let mut page: Page<ListedConfig> = self.get(CONFIGS, &query).await?;
            // Nacos 3 and Diwan respond with the same list for both tenants of `public`.
            page.page_items
                .retain(|item| item.tenant == tenant || namespace != PUBLIC);

            let is_last = number >= page.pages_available || page.page_items.is_empty();
            digests.extend(page.page_items.into_iter().map(|item| {
                let name = ConfigName {
                    namespace: namespace.to_owned(),
                    group: item.group,
                    data_id: item.data_id,
                };
                (name, format!("{:x}", md5::compute(item.content)))
            }));
            if is_last {
                break;
            }
        }

        Ok(digests)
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

        if namespace == PUBLIC {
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
        let is_unnamed = name.namespace == PUBLIC && !self.in_named_public.borrow().contains(name);
        let name = [
            ("tenant", if is_unnamed { "" } else { &*name.namespace }),
            ("group", &name.group),
            ("dataId", &name.data_id),
        ];
        [&name, extra].concat()
    }

    /// Returns the live release. Nacos reads it from its database, not from a node's cache.
    pub(crate) async fn live_release(&self, name: &ConfigName) -> Result<Option<Config>, Error> {
        let query = self.name_parameters(name, &[("show", "all")]);
        let body = self.send(Method::GET, CONFIGS, &query, &[]).await?;
        if body.is_empty() {
            return Ok(None);
        }
        self.decode(CONFIGS, &body)
    }

    pub(crate) async fn beta_release(&self, name: &ConfigName) -> Result<Option<Config>, Error> {
        self.unwrap_envelope(
            CONFIGS,
            self.get(CONFIGS, &self.name_parameters(name, &[("beta", "true")]))
                .await?,
        )
    }

    /// Returns whether the configuration has ever had a value.
    pub(crate) async fn has_history(&self, name: &ConfigName) -> Result<bool, Error> {
        let query = self.name_parameters(
            name,
            &[("search", "accurate"), ("pageNo", "1"), ("pageSize", "1")],
        );
        let page: Page<IgnoredAny> = self.get("/v1/cs/history", &query).await?;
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
                ("config_tags", &config.config_tags),
                ("src_user", &config.create_user),
            ],
        );

        let headers = [("casMd5", expected_md5), ("betaIps", &config.beta_ips)];
        let body = self.send(Method::POST, CONFIGS, &form, &headers).await?;
        let is_published: bool = self.decode(CONFIGS, &body)?;
        is_published.then_some(()).ok_or(Error::ConcurrentChange)
    }

    pub(crate) async fn delete(&self, name: &ConfigName, is_beta: bool) -> Result<(), Error> {
        let query = self.name_parameters(name, if is_beta { &[("beta", "true")] } else { &[] });
        self.send(Method::DELETE, CONFIGS, &query, &[])
            .await
            .map(drop)
    }
}
