//! Interns static strings as 16-bit numbers, which take less space in the per-thread rings.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use foldhash::fast::RandomState;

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
pub(crate) struct Numbers {
    all: HashMap<Location, u16, RandomState>,
    /// Direct-mapped cache that is checked before `all`.
    near: Box<[(Location, u16); NEAR]>,
}

const NEAR: usize = 128;

impl Default for Numbers {
    fn default() -> Self {
        Self {
            all: HashMap::default(),
            near: Box::new([((0, 0), 0); NEAR]),
        }
    }
}

impl Numbers {
    #[inline]
    pub(crate) fn of(&mut self, name: &'static str) -> Option<u16> {
        let location = (name.as_ptr().addr(), name.len());
        let mixed = (location.0 as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let near = &mut self.near[(mixed >> 32) as usize % NEAR];
        if near.0 != location {
            let known = self.all.get(&location).copied();
            let number = known.or_else(|| learn(&mut self.all, name, location))?;
            *near = (location, number);
        }
        Some(near.1)
    }
}

#[cold]
fn learn(
    known: &mut HashMap<Location, u16, RandomState>,
    name: &'static str,
    location: Location,
) -> Option<u16> {
    let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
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
    if known.len() < NAMES_MAX {
        known.insert(location, number);
    }
    Some(number)
}

/// Maps interned numbers back to names.
#[derive(Default)]
pub(crate) struct KnownNames(Vec<(&'static str, Arc<str>)>);

impl KnownNames {
    fn get(&mut self, number: u16) -> Option<&(&'static str, Arc<str>)> {
        if self.0.len() <= number.into() {
            let all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
            let new = all.names.iter().skip(self.0.len());
            self.0.extend(new.map(|name| (*name, Arc::from(*name))));
        }
        self.0.get(usize::from(number))
    }

    pub(crate) fn constant(&mut self, number: u16) -> &'static str {
        self.get(number).map_or("", |(name, _)| name)
    }

    pub(crate) fn shared(&mut self, number: u16) -> Arc<str> {
        self.get(number)
            .map_or_else(Arc::default, |(_, name)| name.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_number_wherever_it_stands() {
        let (mut here, mut known) = (Numbers::default(), KnownNames::default());
        let name = "orders.taken";
        let copy: &'static str = Box::leak(name.to_owned().into_boxed_str());
        let number = here.of(name).unwrap();
        assert_eq!(
            (here.of(copy), Numbers::default().of(name)),
            (Some(number), Some(number))
        );
        assert_ne!(here.of(&name[..6]), Some(number));
        assert_eq!(
            (known.constant(number), &*known.shared(number)),
            (name, name)
        );
    }
}
