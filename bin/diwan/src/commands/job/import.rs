//! `diwan job import`: imports the jobs from a dump of XXL-JOB's database.

use clap::Args;
use diwan_core_terminal::replace_control_chars;
use diwan_wire_admin::job::JobImportQuery;
use serde_json::json;

use crate::Result;
use crate::options::Node;

#[derive(Args)]
pub(super) struct Import {
    /// Output of mysqldump with the tables xxl_job_info and xxl_job_group
    dump: String,
    /// Time zone in which xxl-job-admin ran, such as Asia/Shanghai; the default is UTC
    #[arg(long)]
    zone: Option<String>,
    /// Pause all jobs
    #[arg(long)]
    paused: bool,
    /// Print the jobs as JSON without storing them; this needs no node
    #[arg(long)]
    dry_run: bool,
}

impl Import {
    pub(super) fn run(self, node: &Node) -> Result {
        let import = diwan_tool_migrate::read_xxl_dump(&self.dump, self.zone.as_deref())?;
        if self.dry_run {
            import
                .notes
                .iter()
                .for_each(|note| eprintln!("note: {}", replace_control_chars(note)));
            println!("{:#}", json!(import.jobs));
            return Ok(());
        }

        let query = JobImportQuery {
            dry_run: false,
            paused: self.paused,
            renumber: true,
        };
        Ok(crate::block_on(diwan_tool_migrate::import_jobs(
            &import,
            &query,
            &node.admin,
            node.json,
        ))??)
    }
}
