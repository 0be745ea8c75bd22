//! `GET /audit`: the changes made through this node.

use axum::Json;
use diwan_wire_admin::node::{AuditEntry, AuditLog, AuditQuery};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Period};
use jiff::Timestamp;
use percent_encoding::percent_decode_str;

use super::Admin;

const DEFAULT_LIMIT: usize = 50;

/// Returns whether a recorded request concerns `object`. See [`AuditQuery::object`].
fn concerns_object(request: &str, object: &str) -> bool {
    let decode = |text| percent_decode_str(text).decode_utf8_lossy();
    let (path, query) = request.split_once('?').unwrap_or((request, ""));
    if object.starts_with('/') {
        let mut segments = path.split('/').map(decode);
        let mut wanted = object.trim_end_matches('/').split('/').map(decode);
        return wanted.all(|wanted| segments.next() == Some(wanted));
    }

    let values = query
        .split('&')
        .filter_map(|pair| Some(pair.split_once('=')?.1));
    // Requests of protocols other than HTTP are recorded as words.
    path.split(['/', ' '])
        .chain(values)
        .any(|part| decode(part) == object)
}

pub(super) async fn list_changes(admin: Admin, call: ApiRequest) -> Reply<AuditLog> {
    let query = call
        .list_query()?
        .with_limit_bounds(DEFAULT_LIMIT, usize::MAX);
    let AuditQuery { who, object } = call.query()?;
    let period = call.query::<Period>()?;
    let is_wanted = move |entry: &AuditEntry| {
        let time = || entry.time.parse::<Timestamp>().unwrap_or_default();
        (who.is_none() || entry.who == who)
            && object
                .as_ref()
                .is_none_or(|object| concerns_object(&entry.what, object))
            && period.includes(time().as_millisecond().cast_unsigned())
    };

    let page = tokio::task::spawn_blocking(move || admin.audit.read_page(&query, is_wanted)).await;
    page.map(Json).map_err(ApiError::internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_matches_whole_segments_and_values() {
        for (request, object, expected) in [
            ("/job/v1/jobs/daily", "/job/v1/jobs/daily", true),
            ("/job/v1/jobs/daily/pause", "/job/v1/jobs/daily", true),
            (
                "/job/v1/jobs/daily?expected_version=1",
                "/job/v1/jobs/daily",
                true,
            ),
            ("/job/v1/jobs/daily-2", "/job/v1/jobs/daily", false),
            ("/job/v1/jobs", "/job/v1/jobs/daily", false),
            ("/job/v1/jobs/a%20b", "/job/v1/jobs/a b", true),
            (
                "/nacos/v1/cs/configs?group=G&dataId=db.yaml",
                "db.yaml",
                true,
            ),
            (
                "/config/v1/items/public/G/db.yaml/rollback",
                "db.yaml",
                true,
            ),
            ("/config/v1/items/public/G/db.yaml.old", "db.yaml", false),
            ("/registry/v1/endpoints?service=a%23%40%23b", "a#@#b", true),
        ] {
            assert_eq!(
                concerns_object(request, object),
                expected,
                "{request} {object}"
            );
        }
    }
}
