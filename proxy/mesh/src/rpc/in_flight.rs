/// The requests that await a response on one connection, in slots indexed by request ID.
///
/// IDs are reused only after wrapping around, so a late or duplicate response matches no request.
#[derive(Debug)]
pub(crate) struct InFlight<T> {
    /// Slots, whose number is a power of two.
    slots: Vec<Option<(u32, T)>>,
    next_id: u32,
    len: usize,
}

/// Initial number of slots.
const SLOTS_MIN: usize = 8;

impl<T> Default for InFlight<T> {
    fn default() -> Self {
        Self {
            slots: Vec::new(),
            next_id: 1,
            len: 0,
        }
    }
}

impl<T> InFlight<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Stores a request and returns the ID under which it is sent.
    pub(crate) fn insert(&mut self, request: T) -> u32 {
        if self.len * 2 >= self.slots.len() {
            self.grow();
        }

        loop {
            let id = self.next_id;
            self.next_id = self.next_id.wrapping_add(1);
            let index = self.slot_index(id);
            // Skip an ID whose slot is still occupied by a slow request.
            if self.slots[index].is_none() {
                self.slots[index] = Some((id, request));
                self.len += 1;
                return id;
            }
        }
    }

    /// Allocates an ID without storing a request.
    pub(crate) fn skip_id(&mut self) -> u32 {
        let id = self.next_id;
        self.next_id = self.next_id.wrapping_add(1);
        id
    }

    pub(crate) fn get_mut(&mut self, id: u32) -> Option<&mut T> {
        let index = self.slot_index(id);
        match self.slots.get_mut(index) {
            Some(Some((stored_id, request))) if *stored_id == id => Some(request),
            _ => None,
        }
    }

    pub(crate) fn remove(&mut self, id: u32) -> Option<T> {
        let index = self.slot_index(id);
        let slot = self.slots.get_mut(index)?;
        if slot.as_ref().is_none_or(|(stored_id, _)| *stored_id != id) {
            return None;
        }
        self.len -= 1;
        slot.take().map(|(_, request)| request)
    }

    /// Removes all requests and returns them with their IDs, oldest first.
    pub(crate) fn drain(&mut self) -> Vec<(u32, T)> {
        self.len = 0;
        let slots = std::mem::take(&mut self.slots);
        let mut requests: Vec<_> = slots.into_iter().flatten().collect();
        let next_id = self.next_id;
        requests.sort_by_key(|(id, _)| id.wrapping_sub(next_id));
        requests
    }

    fn slot_index(&self, id: u32) -> usize {
        id as usize & self.slots.len().wrapping_sub(1)
    }

    fn grow(&mut self) {
        let count = (self.slots.len() * 2).max(SLOTS_MIN);
        let old = std::mem::take(&mut self.slots);
        self.slots.resize_with(count, || None);
        for (id, request) in old.into_iter().flatten() {
            // IDs that had different slots cannot collide, because the new index uses more bits.
            let index = self.slot_index(id);
            self.slots[index] = Some((id, request));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    #[test]
    fn each_id_returns_its_request_exactly_once() {
        let mut in_flight = InFlight {
            next_id: u32::MAX - 50,
            ..InFlight::default()
        };
        let mut model = HashMap::new();
        let mut random = 1u64;

        for number in 0..20_000u32 {
            random = random
                .wrapping_mul(6364136223846793005)
                .wrapping_add(1442695040888963407);
            // The number of requests varies between a few and several hundred.
            if random >> 40 & 511 >= model.len() as u64 {
                let id = in_flight.insert(number);
                assert_eq!(model.insert(id, number), None, "{id} is in use");
            } else if let Some((&id, &number)) = model.iter().next() {
                model.remove(&id);
                assert_eq!(in_flight.remove(id), Some(number));
                assert_eq!(in_flight.remove(id), None);
            }
            assert_eq!(in_flight.len, model.len());
        }

        let mut remaining: Vec<_> = model.into_values().collect();
        remaining.sort_unstable();
        let drained: Vec<_> = in_flight
            .drain()
            .into_iter()
            .map(|(_, number)| number)
            .collect();

        assert!(in_flight.is_empty());
        assert_eq!(drained.len(), remaining.len());
        assert!(drained.is_sorted(), "the order in which they came");
    }
}
