//! The keys that each release of XXL-JOB has in its responses.
//!
//! A strict client fails on a key of another release. The routes build responses with the keys of
//! all releases, and this module removes those that the caller certainly does not expect.
//!
//! Source (2.1.2 to 3.2.0):
//! xuxueli/xxl-job:xxl-job-core/src/main/java/com/xxl/job/core/biz/model/ReturnT.java

use axum::http::HeaderMap;
use serde_json::Value;

use super::form::Form;
use super::session::{NEW_COOKIE, OLD_COOKIE, find_cookie};

/// The major, minor and patch number of a release.
type Release = (u8, u8, u8);

const OLDEST: Release = (2, 1, 0);
const NEWEST: Release = (3, 4, u8::MAX);
/// `appname` has replaced `appName`.
const LOWERCASE_APPNAME: Release = (2, 2, 0);
/// `scheduleType` and `scheduleConf` have replaced `jobCron`.
const SCHEDULE_TYPES: Release = (2, 3, 0);
/// The login and its cookie have changed, and responses have `success`.
const NEW_LOGIN: Release = (3, 2, 0);
/// `data` has replaced `content`, and the paging and some routes have changed.
const NEW_ENVELOPE: Release = (3, 3, 0);
/// Dates are local times instead of ISO 8601.
const LOCAL_DATES: Release = (3, 4, 1);

/// The setting `job.xxl_release`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum XxlRelease {
    /// Each request is examined for the releases that it can be meant for.
    Auto,
    /// Responses have the keys of all releases.
    All,
    /// Responses have the keys of this release.
    Exactly(Release),
}

impl XxlRelease {
    /// Parses `auto`, `all`, or a supported release such as `2.5.0`.
    pub fn parse(text: &str) -> Option<Self> {
        let release = match text.split('.').collect::<Vec<_>>()[..] {
            ["auto"] => return Some(Self::Auto),
            ["all"] => return Some(Self::All),
            [major, minor, patch] => (
                major.parse().ok()?,
                minor.parse().ok()?,
                patch.parse().ok()?,
            ),
            _ => return None,
        };

        (OLDEST..=NEWEST)
            .contains(&release)
            .then_some(Self::Exactly(release))
    }

    /// Returns the releases of a caller about which nothing is known.
    pub(in crate::api) fn configured_range(self) -> ReleaseRange {
        match self {
            Self::Exactly(release) => ReleaseRange {
                oldest: release,
                newest: release,
            },
            Self::Auto | Self::All => ReleaseRange {
                oldest: OLDEST,
                newest: NEWEST,
            },
        }
    }

    /// Returns the releases that a request can be meant for. A caller that has no cookie, or mixes
    /// the conventions of several releases, was written for Diwan and gets all keys.
    pub(super) fn infer_from_request(
        self,
        route: &str,
        headers: &HeaderMap,
        form: &Form,
    ) -> ReleaseRange {
        let has_field = |names: &[&str]| names.iter().any(|name| form.get(name).is_some());
        let action = route.rsplit('/').next().unwrap_or_default();
        let is_old_style = matches!(action, "add" | "remove" | "getJobsByGroup")
            || route == "/jobgroup/save"
            || has_field(&["start", "length"]);
        let is_new_style =
            matches!(action, "insert" | "delete") || has_field(&["offset", "pagesize", "ids[]"]);
        let has_old_login = route == "/login" || find_cookie(headers, OLD_COOKIE).is_some();
        let has_new_login =
            find_cookie(headers, NEW_COOKIE).is_some() || headers.contains_key(NEW_COOKIE);

        let mut releases = self.configured_range();
        if self != Self::Auto || has_old_login == has_new_login {
            return releases;
        }

        if has_old_login && !is_new_style {
            releases.newest = (3, 1, u8::MAX);
        } else if has_new_login && is_old_style && !is_new_style {
            releases = Self::Exactly(NEW_LOGIN).configured_range();
        } else if has_new_login && is_new_style && !is_old_style {
            releases.oldest = NEW_ENVELOPE;
        }
        releases
    }
}

/// An inclusive range of releases.
#[derive(Clone, Copy, Debug)]
pub(in crate::api) struct ReleaseRange {
    oldest: Release,
    newest: Release,
}

impl ReleaseRange {
    /// Returns whether lists have the shape of 3.3, or `None` if the releases differ in that.
    pub(super) fn has_new_lists(self) -> Option<bool> {
        let is_new = self.oldest >= NEW_ENVELOPE;
        (is_new || self.newest < NEW_ENVELOPE).then_some(is_new)
    }

    pub(super) fn may_have_local_dates(self) -> bool {
        self.newest >= LOCAL_DATES
    }

    /// Removes the keys that none of the releases has from the envelope of a response.
    pub(in crate::api) fn trim_envelope(self, mut response: Value) -> Value {
        // A list has no `content`, and already has the shape of one release.
        if let Some(keys) = response
            .as_object_mut()
            .filter(|keys| keys.contains_key("content"))
        {
            keys.retain(|key, _| match key.as_str() {
                "content" => self.oldest < NEW_ENVELOPE,
                "data" => self.newest >= NEW_ENVELOPE,
                "success" => self.newest >= NEW_LOGIN,
                _ => true,
            });
        }
        response
    }

    /// Removes the keys that none of the releases has from a job.
    pub(super) fn trim_job(self, mut job: Value) -> Value {
        if let Some(keys) = job.as_object_mut() {
            keys.retain(|key, _| match key.as_str() {
                "jobCron" => self.oldest < SCHEDULE_TYPES,
                "scheduleType" | "scheduleConf" | "misfireStrategy" => {
                    self.newest >= SCHEDULE_TYPES
                }
                _ => true,
            });
        }
        job
    }

    /// Removes or renames the keys of a group that none of the releases has.
    pub(super) fn trim_group(self, mut group: Value) -> Value {
        if let Some(keys) = group.as_object_mut() {
            if self.newest < SCHEDULE_TYPES {
                keys.remove("updateTime");
            }
            if self.newest < LOWERCASE_APPNAME
                && let Some(appname) = keys.remove("appname")
            {
                keys.insert("appName".to_owned(), appname);
            }
        }
        group
    }
}
