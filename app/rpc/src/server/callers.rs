//! A method's guard resources and metrics, per calling application.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::guard::MethodResources;

/// Maximum number of calling applications with separate metrics, per method.
const CALLERS_MAX: usize = 32;
/// Caller name used for all applications beyond the limit.
const OVERFLOW_CALLER: &str = "other";

/// Per-caller resources of one method. Each worker has its own instance.
pub(super) struct Callers {
    method: &'static str,
    /// Resources by caller name. The first entry is for anonymous callers.
    by_caller: RefCell<Vec<(Box<str>, Rc<MethodResources>)>>,
    /// Index of the latest caller, which is usually also the next caller.
    last: Cell<usize>,
}

impl Callers {
    pub(super) fn new(method: &'static str, resources: MethodResources) -> Self {
        Self {
            method,
            by_caller: RefCell::new(vec![("".into(), Rc::new(resources))]),
            last: Cell::new(0),
        }
    }

    pub(super) fn resources_for(&self, caller: &str) -> Rc<MethodResources> {
        let mut by_caller = self.by_caller.borrow_mut();
        if let Some((name, resources)) = by_caller.get(self.last.get())
            && **name == *caller
        {
            return resources.clone();
        }

        let find = |by_caller: &[(Box<str>, Rc<MethodResources>)], caller: &str| {
            by_caller.iter().position(|(name, _)| **name == *caller)
        };
        let name = match find(&by_caller, caller) {
            None if by_caller.len() >= CALLERS_MAX => OVERFLOW_CALLER,
            _ => caller,
        };

        let index = find(&by_caller, name).unwrap_or_else(|| {
            let resources = by_caller[0].1.for_caller(self.method, name);
            by_caller.push((name.into(), Rc::new(resources)));
            by_caller.len() - 1
        });

        self.last.set(index);
        by_caller[index].1.clone()
    }
}

#[cfg(test)]
mod tests {
    use diwan_core_metrics::Side;

    use super::*;

    #[test]
    fn callers_beyond_the_limit_share_one_entry() {
        let anonymous =
            MethodResources::new(Side::Provider, "x.Known:1.0", "pay", [].into_iter(), "");
        let callers = Callers::new("pay", anonymous);
        let resources_of = |caller: &str| Rc::as_ptr(&callers.resources_for(caller));
        let anonymous = resources_of("");
        let shop = resources_of("shop");
        assert!(anonymous != shop && resources_of("") == anonymous && resources_of("shop") == shop);
        for number in 0..1_000 {
            resources_of(&format!("made up {number}"));
        }
        assert_eq!(resources_of("made up 999"), resources_of("made up 998"));
        assert_eq!(resources_of("shop"), shop);
        assert!(callers.by_caller.borrow().len() <= CALLERS_MAX + 1);
    }
}
