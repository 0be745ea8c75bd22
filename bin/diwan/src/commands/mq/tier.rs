//! `diwan mq tier`: manages the objects in object storage.

use clap::Subcommand;
use diwan_wire_admin::mq::{AdoptObjects, AdoptedObjects};

use crate::Result;
use crate::api::Api;

#[derive(Subcommand)]
pub(super) enum Tier {
    /// Take ownership of the objects that a restored cluster has inherited, once their owner no
    /// longer exists
    Adopt {
        /// Also adopt the objects that this cluster does not need, and delete them after the grace
        /// period; no other cluster may use the prefix
        #[arg(long)]
        all: bool,
    },
}

impl Tier {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        let Self::Adopt { all } = self;
        let question = if all {
            "Every other cluster with the same mq.tier will lose its tiered messages. Continue?"
        } else {
            "If the original cluster still runs, it can lose its tiered messages. Continue?"
        };
        if !diwan_core_terminal::ask_confirmation(question)? {
            return Err("nothing was adopted".into());
        }

        let request = || api.post(&["tier", "adopt"]).json(&AdoptObjects { all });
        let mut total: AdoptedObjects = request().fetch()?;
        while total.more {
            let next: AdoptedObjects = request().fetch()?;
            total.adopted += next.adopted;
            total.more = next.more;
        }

        let text = || format!("Adopted objects: {}\n", total.adopted);
        api.node.print(&serde_json::to_value(&total)?, text);
        Ok(())
    }
}
