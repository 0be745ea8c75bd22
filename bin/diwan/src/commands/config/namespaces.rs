//! `diwan config namespace` and `diwan config clone`.

use clap::{Args, Subcommand};
use diwan_app_admin_client::config::{item_path, qualify_name};
use diwan_core_terminal::{columns, format_count};
use diwan_wire_admin::namespaces::{
    CloneItem, CloneItems, NamespaceList, PutNamespace, TransferQuery, TransferReport,
    TransferStatus,
};
use diwan_wire_admin::proposals::ProposeQuery;

use super::transfer::Existing;
use crate::Result;
use crate::api::Api;
use crate::options::Filter;

#[derive(Subcommand)]
pub(super) enum NamespaceCommand {
    /// List the namespaces with their numbers of configurations
    List(Filter),
    /// Create a namespace, or change its name or description
    Put {
        /// ID of the namespace, as clients are configured with it
        id: String,
        /// Display name; the default is the ID
        #[arg(long)]
        name: Option<String>,
        /// Description of the namespace
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
    },
    /// Require a second user's approval for each change of a configuration in a namespace
    Protect {
        /// ID of the namespace
        id: String,
    },
    /// Stop requiring approvals in a namespace
    Unprotect {
        /// ID of the namespace
        id: String,
    },
    /// Replace ${secret:NAME} in the configurations of a namespace
    EnableSecrets {
        /// ID of the namespace
        id: String,
    },
    /// Stop replacing placeholders in a namespace that has none left
    DisableSecrets {
        /// ID of the namespace
        id: String,
    },
    /// Delete a namespace that has no configurations
    Delete {
        /// ID of the namespace
        id: String,
    },
}

impl NamespaceCommand {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::List(filter) => {
                api.get(&["namespaces"])
                    .query(&filter.query())
                    .print(|list: NamespaceList| {
                        columns!(for entry in list.namespaces;
                    "ID" => entry.id, "NAME" => entry.name, "CONFIGURATIONS" => entry.configs,
                    "PROTECTED" => entry.protected, "DESCRIPTION" => entry.description, "SECRETS" => entry.secrets)
                    })
            }
            Self::Put {
                id,
                name,
                description,
            } => {
                let body = PutNamespace {
                    name,
                    description,
                    create: false,
                };
                api.put(&["namespaces", &id])
                    .json(&body)
                    .print_confirmation(format!("Saved namespace {id}."))
            }
            Self::Protect { id } => api
                .put(&["namespaces", &id, "protection"])
                .print_confirmation(format!("Changes in namespace {id} now need an approval.")),
            Self::Unprotect { id } => api
                .delete(&["namespaces", &id, "protection"])
                .print_confirmation(format!("Changes in namespace {id} need no approval.")),
            Self::EnableSecrets { id } => api
                .put(&["namespaces", &id, "secrets"])
                .print_confirmation(format!("Namespace {id} now uses secrets.")),
            Self::DisableSecrets { id } => api
                .delete(&["namespaces", &id, "secrets"])
                .print_confirmation(format!("Namespace {id} no longer uses secrets.")),
            Self::Delete { id } => api
                .delete(&["namespaces", &id])
                .print_confirmation(format!("Deleted namespace {id}.")),
        }
    }
}

#[derive(Args)]
pub(super) struct CloneArguments {
    /// Configurations, each as DATA-ID, GROUP/DATA-ID or NAMESPACE/GROUP/DATA-ID
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Namespace that receives the copies
    #[arg(long, value_name = "NAMESPACE")]
    to: String,
    /// Action to take if a configuration already exists with other content
    #[arg(long, alias = "policy", value_enum, default_value = "abort")]
    existing: Existing,
    /// List what would be copied, without publishing anything
    #[arg(long)]
    dry_run: bool,
}

impl CloneArguments {
    pub(super) fn run(self, api: Api<'_>, propose: &ProposeQuery) -> Result {
        let mut items = Vec::new();
        for name in &self.names {
            let [_, namespace, group, data_id] =
                item_path(&qualify_name(name, None)?).map(str::to_owned);
            items.push(CloneItem {
                namespace,
                group,
                data_id,
                to_group: None,
                to_data_id: None,
            });
        }

        let request = api
            .post(&["namespaces", &self.to, "clone"])
            .query(&TransferQuery {
                policy: self.existing.into(),
                dry_run: self.dry_run,
            });
        let report = request
            .query(propose)
            .json(&CloneItems { items })
            .print_and_return(|report| format_clone_report(report, &self.to))?;

        if self.dry_run && report.needs_approval && !propose.propose {
            return Err(format!("namespace {} is protected: add --propose", self.to).into());
        }
        if report.aborted {
            return Err(
                "the copy was aborted; for conflicts, use --existing skip or --existing overwrite"
                    .into(),
            );
        }
        Ok(())
    }
}

fn format_clone_report(report: &TransferReport, namespace: &str) -> String {
    let status = |status| match status {
        TransferStatus::New => "new",
        TransferStatus::Same => "same content",
        TransferStatus::Conflict => "conflict",
        TransferStatus::Invalid => "invalid",
    };

    let table = columns!(for entry in &report.entries;
        "GROUP" => entry.group, "DATA ID" => entry.data_id, "STATUS" => status(entry.status),
        "COPIED" => entry.written, "PROBLEM" => entry.error.as_ref().or(entry.warning.as_ref()));
    let summary = match report.proposed {
        0 => format!(
            "Copied {} to",
            format_count(report.written, "configuration")
        ),
        count => format!("Proposed {} in", format_count(count, "change")),
    };
    format!("{table}{summary} namespace {namespace}.\n")
}
