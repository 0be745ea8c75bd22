//! A method's guard resources and metrics, per calling application.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::guard::Resources;

/// Maximum number of calling applications with separate metrics, per method.
const CALLERS_MAX: usize = 32;
/// Caller name used for all applications beyond the limit.
const OTHER: &str = "other";

/// Per-caller resources of one method. Each worker has its own instance.
pub(super) struct Callers {
    method: &'static str,
    /// Resources by caller name. The first entry is for anonymous callers.
    known: RefCell<Vec<(Box<str>, Rc<Resources>)>>,
    /// Index of the latest caller, which is usually also the next caller.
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
