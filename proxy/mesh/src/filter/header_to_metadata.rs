//! The `header_to_metadata` filter, which selects a subset of hosts by a request's headers
//! (`mosn/mosn:pkg/filter/stream/headertometadata`).

use super::{Extension, Filter, Phase, Verdict};
use crate::cluster::Metadata;
use crate::config::Section;
use crate::request::Request;
use crate::route::{HeaderOptions, Route};

#[derive(Debug)]
pub(super) struct HeaderToMetadata(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    header: String,
    /// Whether the rule applies to requests with the header, or to those without it.
    when_present: bool,
    label: String,
    /// The label's value. The default is that of the header.
    value: Option<String>,
    removes_header: bool,
}

impl HeaderToMetadata {
    pub(super) fn read(section: &Section<'_>) -> Self {
        Self(
            section
                .sections("request_rules")
                .iter()
                .filter_map(Rule::read)
                .collect(),
        )
    }
}

impl Rule {
    fn read(section: &Section<'_>) -> Option<Self> {
        let present = section.section("on_header_present");
        let when_present = present.is_some();
        let Some(label) = present.xor(section.section("on_header_missing")) else {
            section.error("", "needs either on_header_present or on_header_missing");
            return None;
        };

        Some(Self {
            header: section.required_text("header")?.to_owned(),
            when_present,
            label: label.required_text("key")?.to_owned(),
            value: label.text("value").map(str::to_owned),
            removes_header: section.flag("remove"),
        })
    }
}

impl Filter for HeaderToMetadata {
    fn phase(&self) -> Phase {
        Phase::AfterRoute
    }

    fn check(&self, request: &dyn Request, _: Option<&Route>) -> Verdict {
        let mut labels = Metadata::new();
        let mut edits = HeaderOptions::default();

        for rule in &self.0 {
            let header = request
                .header(&rule.header)
                .filter(|_| !edits.remove.contains(&rule.header));
            if header.is_some() == rule.when_present {
                let value = rule.value.as_deref().or(header.as_deref());
                labels.insert(rule.label.clone(), value.unwrap_or_default().to_owned());
            }
            if header.is_some() && rule.removes_header {
                edits.remove.push(rule.header.clone());
            }
        }

        Verdict::Extend(Extension::Subset(labels, edits))
    }
}
