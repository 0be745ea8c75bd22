//! Determines from the settings whether a node requires logins.

use diwan_service_role::RoleDescriptor;

use super::Settings;
use super::transport::is_set;

/// Returns whether the settings enable any of a role's `keys`.
fn has_any_key_set(settings: &Settings, role: &RoleDescriptor, keys: &[&str]) -> bool {
    keys.iter()
        .any(|key| is_set(&settings.table, &format!("{}.{key}", role.name)))
}

/// Returns true if an enabled role has one of its `keys` set.
fn any_enabled_role_sets(settings: &Settings, keys: fn(&RoleDescriptor) -> &[&str]) -> bool {
    let mut enabled = settings.roles.iter().filter(|(_, config)| config.is_some());
    enabled.any(|(role, _)| has_any_key_set(settings, role, keys(role)))
}

/// Returns true if any port of the node requires a user or an access key.
pub(crate) fn is_login_required(settings: &Settings) -> bool {
    needs_users(settings) || any_enabled_role_sets(settings, |role| role.own_logins)
}

/// Returns whether the settings contain a login or a shared secret for any port.
///
/// Disabled roles are included, because other members of the cluster may run them.
pub(crate) fn has_credentials(settings: &Settings) -> bool {
    let has_key = |role: &&RoleDescriptor| {
        let lists = [role.shared_logins, role.own_logins, role.secrets];
        lists
            .iter()
            .any(|keys| has_any_key_set(settings, role, keys))
    };
    is_set(&settings.table, "console.listen") || crate::roles::ROLES.iter().any(has_key)
}

/// Returns true if the node needs the `config` log for its users, even with `--no-config`.
pub(crate) fn needs_users(settings: &Settings) -> bool {
    is_set(&settings.table, "console.listen")
        || any_enabled_role_sets(settings, |role| role.shared_logins)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_of_disabled_roles_are_detected() {
        for (text, expected) in [
            ("", false),
            ("config.login = false\njob.access_token = ''", false),
            ("config.login = true", true),
            ("tx.login = true\ntx.enabled = false", true),
            ("job.access_token = 'secret'", true),
        ] {
            let mut settings = Settings::from_text(&Default::default(), text).unwrap();
            // The node takes the roles out of the settings before it opens its port.
            settings.roles.clear();
            assert_eq!(has_credentials(&settings), expected, "{text}");
        }
    }
}
