//! HAVING on merged groups.

use super::MergeBuilder;
use super::formula::NameScope;
use crate::Rejection;
use crate::rewrite::Edit;

impl MergeBuilder<'_, '_, '_> {
    pub(super) fn can_merge_having(&self) -> bool {
        let mut having = self.select.having.iter();
        having.all(|having| {
            self.translate_expression(having, NameScope::SelectItems)
                .is_some()
        })
    }

    /// Moves HAVING from the shards' statements to the merger, because it must see the merged
    /// groups.
    pub(super) fn plan_having(&mut self) -> Result<(), Rejection> {
        let select = self.select;
        let draft = select.having.as_ref();
        let Some(draft) =
            draft.and_then(|having| self.translate_expression(having, NameScope::SelectItems))
        else {
            return Ok(());
        };
        self.merge.filter = Some(self.assign_columns(draft)?);
        self.edits
            .push(Edit::replace(self.byte_range(select.having_span), ""));
        Ok(())
    }
}
