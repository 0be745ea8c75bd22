//! `diwan config proposal`.

use clap::{Args, Subcommand};
use diwan_core_terminal::time::format_age;
use diwan_core_terminal::{columns, line_diff, replace_control_chars};
use diwan_wire_admin::Rows;
use diwan_wire_admin::proposals::{
    NewComment, Proposal, ProposalQuery, ProposalState, ProposedValue,
};
use serde_json::json;

use crate::Result;
use crate::api::Api;
use crate::options::Filter;

#[derive(Subcommand)]
pub(super) enum ProposalCommand {
    /// List the undecided proposals, the newest first
    List {
        /// Also list the approved and rejected proposals
        #[arg(long)]
        all: bool,
        /// List only this namespace
        #[arg(long)]
        namespace: Option<String>,
        #[command(flatten)]
        filter: Filter,
    },
    /// Show what an approval would change
    Show {
        /// ID of the proposal
        id: String,
    },
    /// Add a comment to an undecided proposal
    Comment {
        /// ID of the proposal
        id: String,
        /// Text of the comment
        text: String,
    },
    /// Make the changes that another user has proposed
    Approve(Decision),
    /// Reject or withdraw a proposal
    Reject(Decision),
}

#[derive(Args)]
pub(super) struct Decision {
    /// ID of the proposal
    id: String,
    /// Remark for the author
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
}

impl Decision {
    fn send(&self, api: Api<'_>, verb: &str, confirmation: String) -> Result {
        let comment = self.comment.clone().unwrap_or_default();
        api.post(&["proposals", &self.id, verb])
            .json(&NewComment { comment })
            .print_confirmation(confirmation)
    }
}

impl ProposalCommand {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::List {
                all,
                namespace,
                filter,
            } => api
                .get(&["proposals"])
                .query(&filter.query())
                .query(&ProposalQuery {
                    namespace,
                    open: !all,
                })
                .print(|list: Rows<Proposal>| format_proposals(&list.rows)),
            Self::Show { id } => api.get(&["proposals", &id]).print(format_differences),
            Self::Comment { id, text } => api
                .post(&["proposals", &id, "comments"])
                .json(&NewComment { comment: text })
                .print_confirmation(format!("Added a comment to proposal {id}.")),
            Self::Approve(decision) => {
                let confirmation =
                    format!("Approved proposal {}, and made its change.", decision.id);
                decision.send(api, "approve", confirmation)
            }
            Self::Reject(decision) => {
                decision.send(api, "reject", format!("Rejected proposal {}.", decision.id))
            }
        }
    }
}

fn format_proposals(proposals: &[Proposal]) -> String {
    let now_ms = diwan_core_clock::unix_ms();
    let state_name = |state| match state {
        ProposalState::Pending => "pending",
        ProposalState::Outdated => "outdated",
        ProposalState::Approved => "approved",
        ProposalState::Rejected => "rejected",
    };

    let describe_names = |proposal: &Proposal| match proposal.names.len() {
        0 | 1 => proposal.name.clone(),
        count => format!("{} (+{})", proposal.name, count - 1),
    };

    columns!(for proposal in proposals;
        "ID" => proposal.id, "NAME" => describe_names(proposal), "CHANGE" => proposal.action,
        "AUTHOR" => proposal.author, "AGE" => format_age(now_ms.saturating_sub(proposal.at_ms)),
        "STATE" => state_name(proposal.state), "DECIDED BY" => proposal.decided_by)
}

fn format_differences(proposal: Proposal) -> String {
    let mut text = format_proposals(std::slice::from_ref(&proposal));
    let reason = Some(("Reason", &proposal.reason)).filter(|(_, reason)| !reason.is_empty());
    let comments = proposal.comments.iter().map(|it| (&*it.user, &it.text));
    for (label, remark) in reason.into_iter().chain(comments) {
        // The indentation keeps a remark from looking like a part of the diff.
        let lines = Vec::from_iter(remark.lines().map(replace_control_chars));
        text += &format!("\n{label}: {}\n", lines.join("\n    | "));
    }

    let has_several = proposal.names.len() > 1;
    for difference in proposal.differences {
        let gray_release = difference.gray.map(|name| format!("gray release {name}"));
        let release = gray_release.as_deref().unwrap_or("live release");
        let verb = match (&difference.before, &difference.after) {
            (None, _) => "Creates",
            (_, None) => "Deletes",
            _ => "Changes",
        };
        let of_name = has_several.then(|| format!(" of {}", difference.name));
        text += &format!("\n{verb} the {release}{}:\n", of_name.unwrap_or_default());

        let before = difference.before.unwrap_or_default();
        let after = difference.after.unwrap_or_default();
        text += &line_diff(&format_metadata(&before), &format_metadata(&after));
        text += &line_diff(&before.content, &after.content);

        // The comparison of lines ignores their ends.
        let line_ends = |content: &str| (content.contains('\r'), content.ends_with('\n'));
        let has_same_lines = before.content.lines().eq(after.content.lines());
        if has_same_lines && before.content != after.content
            || verb == "Changes" && line_ends(&before.content) != line_ends(&after.content)
        {
            text += "The line ends differ.\n";
        }
    }
    text
}

/// Formats the metadata that is set, with one line for each field.
fn format_metadata(
    ProposedValue {
        about, audience, ..
    }: &ProposedValue,
) -> String {
    let audience = audience
        .as_ref()
        .map(|audience| json!(audience).to_string());
    let fields = [
        ("type", &about.kind),
        ("tags", &about.tags),
        ("description", &about.description),
        ("application", &about.application),
        ("encrypted data key", &about.encrypted_data_key),
        ("audience", &audience.unwrap_or_default()),
    ];

    let fields = fields.iter().filter(|(_, value)| !value.is_empty());
    let lines = fields.map(|(name, value)| format!("({name}) {value}\n"));
    lines.collect()
}
