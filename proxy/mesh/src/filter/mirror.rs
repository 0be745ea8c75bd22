use super::{Filter, Phase, Verdict};
use crate::config::Section;
use crate::request::Request;
use crate::route::Route;

/// The `mirror` filter, which enables the `request_mirror_policies` of routes.
#[derive(Debug)]
pub(super) struct Mirror {
    amplification: u32,
}

impl Mirror {
    pub(super) fn read(section: &Section<'_>) -> Self {
        Self {
            amplification: section.number("amplification").unwrap_or(1).clamp(1, 100),
        }
    }
}

impl Filter for Mirror {
    fn phase(&self) -> Phase {
        Phase::AfterRoute
    }

    fn check(&self, _: &dyn Request, _: Option<&Route>) -> Verdict {
        Verdict::Continue
    }

    fn copies(&self) -> u32 {
        self.amplification
    }
}
