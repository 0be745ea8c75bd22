//! `diwan job zone`: the cluster's time zone for jobs.

use clap::Subcommand;
use diwan_wire_admin::job::JobZone;

use crate::Result;
use crate::api::Api;

#[derive(Subcommand)]
pub(super) enum Command {
    /// Print the time zone
    Get,
    /// Set the time zone; existing jobs keep theirs
    Set {
        /// Name of the zone, such as Asia/Shanghai
        zone: String,
    },
}

impl Command {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::Get => api
                .get(&["zone"])
                .print(|response: JobZone| match response.zone {
                    Some(zone) => format!("{zone}\n"),
                    None => "The cluster has no time zone for jobs.\n".to_owned(),
                }),
            Self::Set { zone } => {
                let confirmation = format!("New cron schedules now use {zone}.");
                let request = JobZone {
                    zone: Some(zone),
                    ..JobZone::default()
                };
                api.put(&["zone"])
                    .json(&request)
                    .print_confirmation(confirmation)
            }
        }
    }
}
