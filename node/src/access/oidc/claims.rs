//! The user's name and groups in the claims of an ID token or a UserInfo response.

use serde::Deserialize;
use serde_json::{Map, Value};

#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub(crate) struct Claims(Map<String, Value>);

impl Claims {
    /// Finds a claim by its name, or else by a dotted path such as `realm_access.roles`.
    fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).or_else(|| {
            let mut path = name.split('.');
            let first = self.0.get(path.next()?)?;
            path.try_fold(first, |value, key| value.get(key))
        })
    }

    pub(crate) fn get_str(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str().filter(|text| !text.is_empty())
    }

    /// Returns the claim `claim`, or else the subject.
    pub(crate) fn user_name(&self, claim: &str) -> &str {
        let name = self.get_str(claim).or_else(|| self.get_str("sub"));
        name.unwrap_or_default()
    }

    /// Reads a list of groups or a single one. Returns `None` if the claim is missing.
    pub(crate) fn groups(&self, claim: &str) -> Option<Vec<&str>> {
        match self.get(claim)? {
            Value::Array(groups) => Some(groups.iter().filter_map(Value::as_str).collect()),
            other => Some(vec![other.as_str()?]),
        }
    }

    /// Adds the claims of a UserInfo response. Returns false if it describes another user.
    pub(crate) fn add_user_info(&mut self, info: Self) -> bool {
        let is_same_user = info.get_str("sub") == self.get_str("sub");
        if is_same_user {
            for (name, value) in info.0 {
                self.0.entry(name).or_insert(value);
            }
        }
        is_same_user
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse_claims(value: Value) -> Claims {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn groups_are_a_list_a_string_or_nested() {
        let claims = parse_claims(json!({
            "groups": ["a", 1, "b"], "team": "c", "realm": { "roles": ["d"] },
            "https://example.com/groups": ["e"],
        }));
        for (claim, groups) in [
            ("groups", Some(vec!["a", "b"])),
            ("team", Some(vec!["c"])),
            ("realm.roles", Some(vec!["d"])),
            ("https://example.com/groups", Some(vec!["e"])),
            ("realm", None),
            ("missing", None),
        ] {
            assert_eq!(claims.groups(claim), groups, "{claim}");
        }
    }

    #[test]
    fn user_info_of_another_subject_is_not_used() {
        let mut token_claims = parse_claims(json!({ "sub": "1" }));
        assert!(!token_claims.add_user_info(parse_claims(json!({ "sub": "2", "name": "bob" }))));
        assert_eq!(token_claims.user_name("name"), "1");
        assert!(token_claims.add_user_info(parse_claims(json!({ "sub": "1", "name": "ann" }))));
        assert_eq!(token_claims.user_name("name"), "ann");
    }
}
