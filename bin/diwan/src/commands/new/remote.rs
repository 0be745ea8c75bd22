//! Turns a git remote into a URL that a colleague's Cargo can fetch. The build script also uses it.

/// Returns the URL without the credentials of this user. A local path has no such URL.
pub(crate) fn public_url(remote: &str) -> Option<String> {
    let Some((scheme, rest)) = remote.split_once("://") else {
        // Cargo does not accept the short form `git@host:path`.
        let (authority, path) = remote
            .split_once(':')
            .filter(|(authority, _)| !authority.contains('/'))?;
        return Some(format!(
            "ssh://{authority}/{}",
            path.trim_start_matches('/')
        ));
    };

    let (authority, path) = rest.split_once('/')?;
    match scheme {
        "ssh" | "git" => Some(remote.to_owned()),
        "http" | "https" => Some(format!(
            "{scheme}://{}/{path}",
            authority.rsplit('@').next()?
        )),
        _ => None,
    }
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
            ("/srv/a:b/diwan", None),
            ("file:///srv/diwan", None),
            ("", None),
        ] {
            assert_eq!(public_url(remote).as_deref(), expected, "{remote}");
        }
    }
}
