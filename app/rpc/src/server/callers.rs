//! What limits and metrics know a method by, apart for each application that calls it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::guard::Resources;

/// Applications that are counted apart, of each method.
const CALLERS_MAX: usize = 32;
/// The name of all others.
const OTHER: &str = "other";

/// One on each worker.
pub(super) struct Callers {
    method: &'static str,
    /// The first one has no name.
    known: RefCell<Vec<(Box<str>, Rc<Resources>)>>,
    /// Who called last: most often it is the next one, too.
    last: Cell<usize>,
}

impl Callers {
    pub(super) fn new(method: &'static str, resources: Resources) -> Self {
        Self {
            method,
            known: RefCell::new(vec![("".into(), Rc::new(resources))]),
            last: Cell::new(0),
        }
    }

    pub(super) fn of(&self, caller: &str) -> Rc<Resources> {
        let mut known = self.known.borrow_mut();
        if let Some((name, resources)) = known.get(self.last.get())
            && **name == *caller
        {
            return resources.clone();
        }
        let find = |known: &[(Box<str>, Rc<Resources>)], caller: &str| {
            known.iter().position(|(name, _)| **name == *caller)
        };
        let name = match find(&known, caller) {
            None if known.len() >= CALLERS_MAX => OTHER,
            _ => caller,
        };
        let place = find(&known, name).unwrap_or_else(|| {
            let resources = known[0].1.of_caller(self.method, name);
            known.push((name.into(), Rc::new(resources)));
            known.len() - 1
        });
        self.last.set(place);
        known[place].1.clone()
    }
}

#[cfg(test)]
mod tests {
    use diwan_metrics::Side;

    use super::*;

    #[test]
    fn so_many_callers_are_told_apart_and_no_more() {
        let nobody = Resources::new(Side::Provider, "x.Known:1.0", "pay", [].into_iter(), "");
        let callers = Callers::new("pay", nobody);
        let of = |caller: &str| Rc::as_ptr(&callers.of(caller));
        let (nobody, shop) = (of(""), of("shop"));
        assert!(nobody != shop && of("") == nobody && of("shop") == shop);
        for number in 0..1_000 {
            of(&format!("made up {number}"));
        }
        assert_eq!(of("made up 999"), of("made up 998"));
        assert_eq!(of("shop"), shop);
        assert!(callers.known.borrow().len() <= CALLERS_MAX + 1);
    }
}
