//! Turns a git remote into a URL that a colleague's Cargo can fetch. The build script also uses it.

/// Returns the URL without the credentials of this user, or `None` if it has no such form.
pub(crate) fn public_url(remote: &str) -> Option<String> {
    // Cargo does not accept the short form. Only on a hosting service is its path not relative to
    // a home directory, and those all use the account `git`.
    let (scheme, rest) = match remote.strip_prefix("git@") {
        Some(short) if !short.contains('[') && short.contains(':') => {
            ("ssh", format!("git@{}", short.replacen(':', "/", 1)))
        }
        _ => remote
            .split_once("://")
            .map(|(scheme, rest)| (scheme, rest.to_owned()))?,
    };

    let (authority, path) = rest.split_once('/')?;
    let host = authority.rsplit('@').next()?;
    let account = if scheme == "ssh" && authority == format!("git@{host}") {
        "git@"
    } else {
        ""
    };

    // A query may contain a token.
    let is_usable = matches!(scheme, "ssh" | "git" | "http" | "https")
        && !host.is_empty()
        && !path.is_empty()
        && !path.contains(['?', '#', ' ']);
    is_usable.then(|| {
        format!(
            "{scheme}://{account}{host}/{}",
            path.trim_start_matches('/')
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remotes_lose_their_credentials_and_local_paths_have_no_url() {
        for (remote, expected) in [
            (
                "https://git.test/a/diwan.git",
                Some("https://git.test/a/diwan.git"),
            ),
            (
                "https://ann:se@same@git.test/diwan",
                Some("https://git.test/diwan"),
            ),
            (
                "git@git.test:a/diwan.git",
                Some("ssh://git@git.test/a/diwan.git"),
            ),
            (
                "ssh://git@git.test:22/diwan",
                Some("ssh://git@git.test:22/diwan"),
            ),
            ("ssh://ann:sesame@git.test/a", Some("ssh://git.test/a")),
            ("https://git.test/a?private_token=sesame", None),
            ("ann@git.test:diwan", None),
            ("https:/git.test/a", None),
            ("git.test:8443/a", None),
            ("git@[::1]:a/b", None),
            ("/srv/a:b/diwan", None),
            ("file:///srv/diwan", None),
            ("", None),
        ] {
            assert_eq!(public_url(remote).as_deref(), expected, "{remote}");
        }
    }
}
