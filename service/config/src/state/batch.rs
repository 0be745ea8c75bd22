//! Changes of several configurations or users that take effect together or not at all.

use std::collections::BTreeMap;
use std::sync::Arc;

use diwan_storage_service_host::{Context, Output};

use super::{Command, CommandResult, Configs, Rejection};

impl Configs {
    /// Fails if one of `changes` would fail. It applies them to a copy of what they change.
    pub(super) fn check_batch(
        &self,
        context: Context,
        changes: &[Command],
    ) -> Result<(), Rejection> {
        let mut items = BTreeMap::new();
        for change in changes
            .iter()
            .filter(|change| !matches!(change, Command::Users(_)))
        {
            let missing = || Rejection::NotFound("the changed configuration".to_owned());
            let key = change.changed_key().ok_or_else(missing)?;
            items.extend(self.item(key).map(|item| (key.clone(), item.clone())));
        }

        let mut copy = Self {
            revision: self.revision,
            items: Arc::new(items),
            secrets: self.secrets.clone(),
            users: self.users.clone(),
            ..Self::default()
        };
        for change in changes {
            copy.execute(context, change.clone(), &mut Output::default())?;
        }
        Ok(())
    }

    pub(super) fn execute_batch(
        &mut self,
        context: Context,
        changes: Vec<Command>,
        output: &mut Output<Self>,
    ) -> CommandResult {
        self.check_batch(context, &changes)?;
        for change in changes {
            self.execute(context, change, output)?;
        }
        Ok(self.revision)
    }
}
