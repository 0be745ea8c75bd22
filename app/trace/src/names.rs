//! Interns static strings as 16-bit numbers, which take less space in the per-thread rings.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use parking_lot::Mutex;

/// Maximum number of interned names. Applications typically have a few hundred.
const NAMES_MAX: usize = 1 << 16;

struct AllNames {
    numbers: Option<HashMap<&'static str, u16, RandomState>>,
    names: Vec<&'static str>,
}

static ALL: Mutex<AllNames> = Mutex::new(AllNames {
    numbers: None,
    names: Vec::new(),
});

/// Address and length of a static string, which compare faster than its content.
type Location = (usize, usize);

/// A thread's cache of interned names.
pub(crate) struct NameCache {
    by_location: HashMap<Location, u16, RandomState>,
    /// Direct-mapped cache that is checked before `all`.
    direct: Box<[(Location, u16); DIRECT_SLOTS]>,
}

const DIRECT_SLOTS: usize = 128;

impl Default for NameCache {
    fn default() -> Self {
        Self {
            by_location: HashMap::default(),
            direct: Box::new([((0, 0), 0); DIRECT_SLOTS]),
        }
    }
}

impl NameCache {
    #[inline]
    pub(crate) fn number_of(&mut self, name: &'static str) -> Option<u16> {
        let location = (name.as_ptr().addr(), name.len());
        let mixed = (location.0 as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let direct = &mut self.direct[(mixed >> 32) as usize % DIRECT_SLOTS];
        if direct.0 != location {
            let cached = self.by_location.get(&location).copied();
            let number = cached.or_else(|| intern_name(&mut self.by_location, name, location))?;
            *direct = (location, number);
        }
        Some(direct.1)
    }
}

#[cold]
fn intern_name(
    cache: &mut HashMap<Location, u16, RandomState>,
    name: &'static str,
    location: Location,
) -> Option<u16> {
    let mut all = ALL.lock();
    let AllNames { numbers, names } = &mut *all;
    let numbers = numbers.get_or_insert_default();

    let number = match numbers.get(name) {
        Some(number) => *number,
        None if names.len() < NAMES_MAX => {
            let number = names.len() as u16;
            numbers.insert(name, number);
            names.push(name);
            number
        }
        None => return None,
    };

    if cache.len() < NAMES_MAX {
        cache.insert(location, number);
    }
    Some(number)
}

/// Maps interned numbers back to names.
#[derive(Default)]
pub(crate) struct NameTable(Vec<(&'static str, Arc<str>)>);

impl NameTable {
    fn get(&mut self, number: u16) -> Option<&(&'static str, Arc<str>)> {
        if self.0.len() <= number.into() {
            let all = ALL.lock();
            let new = all.names.iter().skip(self.0.len());
            self.0.extend(new.map(|name| (*name, Arc::from(*name))));
        }
        self.0.get(usize::from(number))
    }

    pub(crate) fn static_name(&mut self, number: u16) -> &'static str {
        self.get(number).map_or("", |(name, _)| name)
    }

    pub(crate) fn shared_name(&mut self, number: u16) -> Arc<str> {
        self.get(number)
            .map_or_else(Arc::default, |(_, name)| name.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_names_get_the_same_number_at_any_address() {
        let mut cache = NameCache::default();
        let mut table = NameTable::default();
        let name = "orders.taken";
        let copy: &'static str = Box::leak(name.to_owned().into_boxed_str());
        let number = cache.number_of(name).unwrap();
        assert_eq!(
            (cache.number_of(copy), NameCache::default().number_of(name)),
            (Some(number), Some(number))
        );
        assert_ne!(cache.number_of(&name[..6]), Some(number));
        assert_eq!(
            (table.static_name(number), &*table.shared_name(number)),
            (name, name)
        );
    }
}
