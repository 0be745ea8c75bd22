//! HAVING on merged groups.

use super::Builder;
use super::formula::Names;
use crate::Rejection;
use crate::rewrite::Edit;

impl Builder<'_, '_, '_> {
    pub(super) fn has_plain_filters(&self) -> bool {
        let mut having = self.select.having.iter();
        having.all(|having| self.formula(having, Names::Answer).is_some())
    }

    /// Moves HAVING from the shards' statements to the merger, because it must see the merged
    /// groups.
    pub(super) fn having(&mut self) -> Result<(), Rejection> {
        let select = self.select;
        let draft = select.having.as_ref();
        let Some(draft) = draft.and_then(|having| self.formula(having, Names::Answer)) else {
            return Ok(());
        };
        self.merge.filter = Some(self.with_columns(draft)?);
        self.edits
            .push(Edit::replace(self.bytes(select.having_span), ""));
        Ok(())
    }
}
