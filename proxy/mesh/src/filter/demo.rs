use super::{Filter, Phase, Verdict};
use crate::config::Section;
use crate::failure::{Cause, Failure};
use crate::request::Request;
use crate::route::Route;

/// The `demo` filter, which requires each configured pair to be present as a request header. It
/// mirrors MOSN's example extension
/// (`mosn/mosn:examples/codes/mosn-extensions/simple_streamfilter`).
#[derive(Debug)]
pub(super) struct Demo {
    headers: Vec<(String, String)>,
}

impl Demo {
    pub(super) fn read(section: &Section<'_>) -> Self {
        let pairs = section.pairs().into_iter();
        Self {
            headers: pairs
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        }
    }
}

impl Filter for Demo {
    fn phase(&self) -> Phase {
        Phase::BeforeRoute
    }

    fn check(&self, request: &dyn Request, _: Option<&Route>) -> Verdict {
        let mut headers = self.headers.iter();
        let missing = headers
            .find(|(name, value)| request.header(name).is_none_or(|actual| actual != *value));
        let Some((name, _)) = missing else {
            return Verdict::Continue;
        };
        let text = format!(
            "{}: rejected by the demo filter: header {name} is missing or has the wrong value",
            request.target()
        );
        Verdict::Reject(Failure::new(Cause::Denied, text))
    }
}
