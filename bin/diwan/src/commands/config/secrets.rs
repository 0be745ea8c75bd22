//! `diwan config secret`.

use clap::{Args, Subcommand};
use diwan_core_terminal::time::format_age;
use diwan_core_terminal::{columns, format_count, read_password};
use diwan_wire_admin::secrets::{KeyRotation, PutSecret, Secret, SecretQuery};
use diwan_wire_admin::{ListQuery, Rows};

use crate::Result;
use crate::api::Api;
use crate::options::Filter;

#[derive(Subcommand)]
pub(super) enum SecretCommand {
    /// List the secrets, without their values
    List {
        /// List only this namespace
        #[arg(long)]
        namespace: Option<String>,
        #[command(flatten)]
        filter: Filter,
    },
    /// Create or change a secret; the value is read from standard input
    Put(Put),
    /// Delete a secret that no configuration uses
    Delete {
        /// NAMESPACE/NAME, or NAME in the namespace public
        name: String,
    },
    /// Encrypt all secrets with the first key of config.secret_key_file
    Rotate,
}

#[derive(Args)]
pub(super) struct Put {
    /// NAMESPACE/NAME, or NAME in the namespace public
    name: String,
    /// Configurations that may use it, as DATA-ID or GROUP/DATA-ID with optional `*`; the default is the current ones
    #[arg(long, value_name = "NAME,..", value_delimiter = ',')]
    configs: Option<Vec<String>>,
    /// Users whose Nacos clients receive the value; the default is the current ones
    #[arg(long, value_name = "NAME,..", value_delimiter = ',')]
    users: Option<Vec<String>>,
    /// Apollo applications that receive the value; the default is the current ones
    #[arg(long, value_name = "ID,..", value_delimiter = ',')]
    applications: Option<Vec<String>>,
    /// Keep the current value, and change only the lists
    #[arg(long)]
    keep_value: bool,
}

fn secret_path(name: &str) -> [&str; 3] {
    let (namespace, name) = name.split_once('/').unwrap_or(("public", name));
    ["secrets", namespace, name]
}

impl SecretCommand {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::List { namespace, filter } => api
                .get(&["secrets"])
                .query(&filter.query())
                .query(&SecretQuery { namespace })
                .print(format_secrets),
            Self::Put(put) => put.run(api),
            Self::Delete { name } => api
                .delete(&secret_path(&name))
                .print_confirmation(format!("Deleted the secret {name}.")),
            Self::Rotate => api
                .post(&["secrets", "rotate"])
                .print(|rotation: KeyRotation| {
                    let count = format_count(rotation.reencrypted, "secret");
                    format!(
                        "Encrypted {count} again. All secrets now have the key {}.\n",
                        rotation.key_id
                    )
                }),
        }
    }
}

impl Put {
    fn run(self, api: Api<'_>) -> Result {
        let path @ [_, namespace, name] = secret_path(&self.name);
        let body = PutSecret {
            value: (!self.keep_value)
                .then(|| read_password("Value"))
                .transpose()?,
            users: self.users,
            applications: self.applications,
            configs: self.configs,
        };
        api.put(&path)
            .json(&body)
            .print_confirmation(format!("Saved the secret {}.", self.name))?;

        // The change has succeeded, so a failed lookup only omits the notes.
        let list = api.get(&["secrets"]).query(&ListQuery::new(name, None));
        let secrets = list
            .fetch::<Rows<Secret>>()
            .map(|list| list.rows)
            .unwrap_or_default();
        for secret in secrets
            .iter()
            .filter(|it| it.namespace == namespace && it.name == name)
        {
            if secret.users.is_empty() && secret.applications.is_empty() {
                eprintln!(
                    "note: no client receives this secret until --users or --applications names one"
                );
            }
            if !secret.enabled {
                eprintln!(
                    "note: placeholders are replaced only after `diwan config namespace enable-secrets {namespace}`"
                );
            }
        }
        Ok(())
    }
}

fn format_secrets(list: Rows<Secret>) -> String {
    let now_ms = diwan_core_clock::unix_ms();
    let describe_key = |secret: &Secret| {
        let remark = if secret.has_key { "" } else { " (missing)" };
        format!("{}{remark}", secret.key_id)
    };

    columns!(for secret in list.rows;
        "NAME" => format!("{}/{}", secret.namespace, secret.name), "USERS" => secret.users.join(","),
        "APPLICATIONS" => secret.applications.join(","), "CONFIGURATIONS" => secret.configs.join(","),
        "USES" => secret.used_by.len(), "ENABLED" => secret.enabled, "KEY" => describe_key(&secret),
        "AGE" => format_age(now_ms.saturating_sub(secret.at_ms)))
}
