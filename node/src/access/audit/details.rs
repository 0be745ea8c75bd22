//! The parts of a request's body that its description needs, such as the role of a user.
//!
//! The audit log stores no body, so such a request is described when it is recorded.

use axum::http::{Method, Uri};
use diwan_wire_admin::node::AuditAction;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::actions::describe_request;

const DESCRIBED_PATHS: [&str; 3] = [
    "/config/v1/items/",
    "/config/v1/sso-groups/",
    "/config/v1/users/",
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Details {
    write: bool,
    register: bool,
    approve: Option<bool>,
    admin: bool,
    role: Option<String>,
    password: Option<IgnoredAny>,
    audience: Option<IgnoredAny>,
}

/// Returns whether the description of a request depends on its body.
pub(crate) fn has_details(method: &Method, uri: &Uri) -> bool {
    method == Method::PUT
        && DESCRIBED_PATHS
            .iter()
            .any(|path| uri.path().starts_with(path))
}

/// Describes a request for which [`has_details`] is true. The details become parameters of the
/// table in `actions.txt`.
pub(crate) fn describe_with_details(uri: &Uri, body: &[u8]) -> Option<AuditAction> {
    let details: Details = serde_json::from_slice(body).unwrap_or_default();
    let has_role = |role: &str| !details.admin && details.role.as_deref() == Some(role);
    // The client's other parameters must not be mistaken for details.
    let mut query = uri.query().unwrap_or_default().split('&');

    let parameters = [
        ("propose=true", query.any(|pair| pair == "propose=true")),
        ("write=", details.write),
        ("register=", details.register),
        ("approve=", details.approve == Some(true)),
        ("read=", !details.write),
        ("role=admin", details.admin || has_role("admin")),
        ("role=operator", has_role("operator")),
        ("role=viewer", has_role("viewer")),
        ("password=", details.password.is_some()),
        ("gray=", details.audience.is_some()),
    ];
    let parameters = parameters.iter().filter(|(_, is_set)| *is_set);
    let parameters = Vec::from_iter(parameters.map(|(parameter, _)| *parameter));
    describe_request("PUT", &format!("{}?{}", uri.path(), parameters.join("&")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_names_the_access_the_role_and_a_gray_release() {
        for (target, body, expected) in [
            (
                "users/ann/grants/prod/*",
                r#"{"write":true}"#,
                "Grant ann write access to the namespace prod/*",
            ),
            (
                "users/ann/grants/%40jobs/shop?write=1",
                "{}",
                "Grant ann read access to the jobs of shop",
            ),
            (
                "users/ann",
                r#"{"admin":true,"role":"viewer"}"#,
                "Save the user ann with the role admin",
            ),
            (
                "users/ann",
                r#"{"password":"secret","role":null}"#,
                "Save the user ann with a new password",
            ),
            (
                "items/dev/G/a?propose=true",
                r#"{"audience":{"percent":5}}"#,
                "Request approval: Publish a gray release of dev/G/a",
            ),
            (
                "items/dev/G/a?gray=1",
                "invalid",
                "Publish the configuration dev/G/a",
            ),
        ] {
            let uri = format!("/config/v1/{target}").parse().unwrap();

            assert!(has_details(&Method::PUT, &uri));
            assert_eq!(
                describe_with_details(&uri, body.as_bytes()).unwrap().en,
                expected
            );
        }
    }
}
