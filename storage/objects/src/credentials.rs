//! Credentials from the shared credentials file of AWS, which is read again while the client runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs};

use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;

const REREAD_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct CredentialsFile {
    path: PathBuf,
    profile: String,
    /// The last valid credentials, and the time at which they were read.
    current: Mutex<Option<(Arc<AwsCredential>, Instant)>>,
}

impl CredentialsFile {
    /// Returns the file that `AWS_SHARED_CREDENTIALS_FILE` names, or else the user's file if it has
    /// keys for the profile.
    pub(crate) fn from_environment() -> Option<Self> {
        let profile = env::var("AWS_PROFILE").ok().filter(|name| !name.is_empty());
        let at = |path| Self {
            path,
            profile: profile.unwrap_or_else(|| "default".to_owned()),
            current: Mutex::default(),
        };

        match env::var_os("AWS_SHARED_CREDENTIALS_FILE").filter(|path| !path.is_empty()) {
            Some(path) => Some(at(path.into())),
            None => {
                let file = at(Path::new(&env::var_os("HOME")?).join(".aws/credentials"));
                file.read().is_ok().then_some(file)
            }
        }
    }

    /// The error never quotes the file, which has secrets.
    fn read(&self) -> object_store::Result<AwsCredential> {
        let error = |reason: String| object_store::Error::Generic {
            store: "S3",
            source: format!("{}: {reason}", self.path.display()).into(),
        };

        let content = fs::read(&self.path).map_err(|cause| error(cause.to_string()))?;
        parse_profile(&String::from_utf8_lossy(&content), &self.profile).ok_or_else(|| {
            error(format!(
                "the profile [{}] needs aws_access_key_id and aws_secret_access_key",
                self.profile
            ))
        })
    }

    /// A file that is being replaced may be missing or empty, so the last keys stay in use.
    fn current(&self, reread_interval: Duration) -> object_store::Result<Arc<AwsCredential>> {
        let mut current = self.current.lock();
        let credential = match current.take() {
            Some((credential, read_at)) if read_at.elapsed() < reread_interval => {
                (credential, read_at)
            }
            Some((credential, _)) => (self.read().map_or(credential, Arc::new), Instant::now()),
            None => (Arc::new(self.read()?), Instant::now()),
        };
        Ok(current.insert(credential).0.clone())
    }
}

#[async_trait::async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.current(REREAD_INTERVAL)
    }
}

fn parse_profile(content: &str, profile: &str) -> Option<AwsCredential> {
    let mut values = Vec::new();
    let mut is_in_profile = false;

    for line in content.split(['\n', '\r']) {
        let line = line.trim_start_matches('\u{feff}').trim();
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_in_profile = section.trim() == profile;
        } else if is_in_profile && let Some((name, rest)) = line.split_once('=') {
            // Keys have no spaces, so anything after one is a comment.
            let value = rest.split_whitespace().next();
            values.extend(value.map(|value| (name.trim(), value.trim_matches(['"', '\'']))));
        }
    }

    let value_of = |wanted: &str| {
        let found = values
            .iter()
            .rfind(|(name, _)| name.eq_ignore_ascii_case(wanted));
        // The library puts the values into headers without checking them.
        let valid = found.filter(|(_, value)| value.bytes().all(|byte| byte.is_ascii_graphic()));
        valid.map(|(_, value)| (*value).to_owned())
    };
    Some(AwsCredential {
        key_id: value_of("aws_access_key_id")?,
        secret_key: value_of("aws_secret_access_key")?,
        token: value_of("aws_session_token"),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PROFILES: &str = "\u{feff}[other]\r\naws_access_key_id=x\r\naws_secret_access_key=y\r\n\
        [ backups ] # ours\r\n; aws_access_key_id = old\r\nAWS_ACCESS_KEY_ID = a # new\r\n\
        aws_secret_access_key = \"b/c=\"\r\n";

    #[test]
    fn new_keys_are_used_and_a_broken_file_keeps_the_old_ones() {
        let root = tempfile::tempdir().unwrap();
        let file = CredentialsFile {
            path: root.path().join("credentials"),
            profile: "backups".to_owned(),
            current: Mutex::default(),
        };
        let keys_after_writing = |content: &str| {
            fs::write(&file.path, content).unwrap();
            let keys = file
                .current(Duration::ZERO)
                .map_err(|error| error.to_string());
            keys.map(|keys| format!("{} {}", keys.key_id, keys.secret_key))
        };

        let error = keys_after_writing("[backups]\naws_secret_access_key=sesame").unwrap_err();
        assert!(
            error.contains("[backups] needs") && !error.contains("sesame"),
            "{error}"
        );
        assert_eq!(keys_after_writing(PROFILES).unwrap(), "a b/c=");
        assert_eq!(keys_after_writing("").unwrap(), "a b/c=");
        let rotated = PROFILES.replace("= a", "= d");
        assert_eq!(keys_after_writing(&rotated).unwrap(), "d b/c=");
    }

    proptest! {
        #[test]
        fn other_profiles_do_not_affect_the_keys(rest in "(aws_access_key_id|[=a #;é\\[\r\n]){0,30}") {
            let keys = parse_profile(&format!("{PROFILES}[last]\n{rest}"), "backups").unwrap();
            prop_assert_eq!(keys.key_id, "a");
        }
    }
}
