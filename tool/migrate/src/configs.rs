//! Comparing and copying configurations and their beta releases.

use std::collections::BTreeSet;

use crate::Error;
use crate::compare::{AgreedDigests, TargetObject};
use crate::open_api::{Config, ConfigName, Server, map_concurrently};
use crate::report::{Finding, Report, State, Step};

/// The author of every copied release. A release by another author was changed on the target.
const AUTHOR: &str = "diwan-migrate";
/// An expected MD5 that no content has. With it, a publish succeeds only if nothing exists.
const ONLY_IF_ABSENT: &str = "0";

/// The live release or the beta release of a configuration.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReleaseName {
    pub(crate) config: ConfigName,
    pub(crate) is_beta: bool,
}

impl ReleaseName {
    pub(crate) async fn read(&self, server: &Server) -> Result<Option<Config>, Error> {
        if self.is_beta {
            server.beta_release(&self.config).await
        } else {
            server.live_release(&self.config).await
        }
    }
}

pub(crate) struct ReleaseWrite {
    name: ReleaseName,
    /// The release to publish, or `None` to delete.
    release: Option<Config>,
    expected_md5: String,
}

fn release_digest(release: &Config) -> String {
    let ips = release.beta_ips.split(',').map(str::trim);
    release.md5() + &Vec::from_iter(BTreeSet::from_iter(ips)).join(",")
}

fn release_metadata(release: &Config) -> [&str; 4] {
    let kind = if release.kind.is_empty() {
        "text"
    } else {
        &release.kind
    };
    [kind, &release.app_name, &release.desc, &release.config_tags]
}

/// Copies configurations to a target.
pub(crate) struct ConfigCopier<'a> {
    pub(crate) target: &'a Server,
    pub(crate) overwrite: bool,
    pub(crate) agreed: AgreedDigests<ReleaseName>,
}

impl ConfigCopier<'_> {
    /// Compares releases of the source with the target. `None` means that the source lacks one.
    pub(crate) async fn plan(
        &mut self,
        releases: Vec<(ReleaseName, Option<Config>)>,
    ) -> Result<Vec<Step<ReleaseWrite>>, Error> {
        let on_target = map_concurrently(&releases, async |(name, source)| {
            let target = name.read(self.target).await?;
            let is_new = source.is_some() && target.is_none() && !self.agreed.has_seen(name);
            let was_deleted =
                is_new && !name.is_beta && self.target.has_history(&name.config).await?;
            Ok((target, was_deleted))
        });
        let on_target = on_target.await?;

        let mut steps = Vec::new();
        for ((name, source), (target, was_deleted)) in releases.into_iter().zip(on_target) {
            let state = if was_deleted {
                Some(State::DeletedOnTarget)
            } else {
                self.compare(&name, source.as_ref(), target.as_ref())
            };
            let Some(state) = state else { continue };

            let is_permitted = state.needs_copy(self.overwrite) || state == State::Removed;
            let kind = if name.is_beta { "beta" } else { "config" };
            steps.push(Step {
                finding: Finding::new(kind, &name.config, state),
                write: is_permitted.then(|| ReleaseWrite {
                    name,
                    release: source,
                    expected_md5: target.map_or(ONLY_IF_ABSENT.to_owned(), |config| config.md5()),
                }),
            });
        }

        Ok(steps)
    }

    fn compare(
        &mut self,
        name: &ReleaseName,
        source: Option<&Config>,
        target: Option<&Config>,
    ) -> Option<State> {
        let source_digest = source.map(release_digest);
        let target_digest = target.map(release_digest);
        let is_copy = target.is_some_and(|config| config.create_user == AUTHOR);
        let on_target = target_digest
            .as_deref()
            .map(|digest| TargetObject { digest, is_copy });

        let state = self
            .agreed
            .compare(name, source_digest.as_deref(), on_target);

        match (state, source) {
            // The API returns such content decrypted, so a copy would store the secret as plain text.
            (Some(_), Some(source)) if !source.encrypted_data_key.is_empty() => {
                Some(State::Failed(
                    "it is encrypted; publish it with a client that has the plugin".to_owned(),
                ))
            }
            (None, Some(source))
                if is_copy && target.map(release_metadata) != Some(release_metadata(source)) =>
            {
                Some(State::Outdated)
            }
            (state, _) => state,
        }
    }

    /// Makes the permitted writes, and prints the outcome of each step.
    pub(crate) async fn apply(
        &mut self,
        steps: Vec<Step<ReleaseWrite>>,
        report: &mut Report,
    ) -> Result<(), Error> {
        for Step { finding, write } in steps {
            report.print(match write {
                Some(write) => finding.with_write_result(self.write(write).await)?,
                None => finding,
            });
        }
        Ok(())
    }

    async fn write(&mut self, write: ReleaseWrite) -> Result<(), Error> {
        let ReleaseWrite {
            name,
            mut release,
            expected_md5,
        } = write;

        match &mut release {
            Some(release) => {
                AUTHOR.clone_into(&mut release.create_user);
                self.target
                    .publish(&name.config, release, &expected_md5)
                    .await?;
            }
            None => {
                // A deletion has no condition, so check again just before it.
                if name
                    .read(self.target)
                    .await?
                    .is_some_and(|config| config.md5() != expected_md5)
                {
                    return Err(Error::ConcurrentChange);
                }
                self.target.delete(&name.config, name.is_beta).await?;
            }
        }

        self.agreed
            .record(&name, release.as_ref().map(release_digest).as_deref());
        Ok(())
    }
}
