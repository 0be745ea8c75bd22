//! Encoding of shared values, which are written once and then referenced.

use std::any::Any;
use std::sync::Arc;

use super::Encoder;
use crate::value::WrittenNodes;

impl Encoder<'_> {
    /// Writes the value behind `handle`: by calling `write` the first time, and as a back reference
    /// afterwards.
    ///
    /// The reference number is registered before `write` runs, so cycles become references. The
    /// encoder keeps the handle until it is dropped, so no other value can reuse the address.
    pub(crate) fn write_shared<T: Send + Sync + 'static>(
        &mut self,
        handle: &Arc<T>,
        write: impl FnOnce(&mut Self),
    ) {
        let address = Arc::as_ptr(handle) as usize;
        if let Some(&(number, _)) = self.rare_state_mut().shared.get(&address) {
            return self.write_reference(number);
        }

        let number = self.next_reference();
        let retained_handle: Arc<dyn Any + Send + Sync> = handle.clone();
        self.rare_state_mut()
            .shared
            .insert(address, (number, retained_handle));

        write(self);

        // Strings, numbers and null have no reference number, so they cannot be referenced.
        if self.next_reference() == number {
            self.rare_state_mut().shared.remove(&address);
        }
    }

    /// Removes and returns the write state of an arena. [`put_arena_state`](Self::put_written)
    /// restores it.
    pub(crate) fn take_arena_state(&mut self, arena: u64) -> Option<WrittenNodes> {
        self.rare.as_mut()?.written.remove(&arena)
    }

    pub(crate) fn put_arena_state(&mut self, arena: u64, written: WrittenNodes) {
        self.rare_state_mut().written.insert(arena, written);
    }
}
