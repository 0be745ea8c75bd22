//! Comparing and copying configurations and their beta releases.

use std::collections::BTreeSet;
use std::net::IpAddr;

use diwan_service_config::api::{CONTENT_BYTES_MAX, ChangeError};
use diwan_service_config::find_warning;
use diwan_service_config::state::ai_groups::{AGENT_INDEXES, MCP_INDEXES};
use diwan_service_config::state::{Key, has_placeholder};

use crate::Error;
use crate::compare::{AgreedDigests, TargetObject};
use crate::open_api::{Config, ConfigName, Server, map_concurrently};
use crate::report::{Finding, Report, State, Step};

/// The author of every copied release. A release by another author was changed on the target.
const AUTHOR: &str = "diwan-migrate";
/// An expected MD5 that no content has. With it, a publish succeeds only if nothing exists.
const ONLY_IF_ABSENT: &str = "0";
const DIVERGED_VERSIONS: &str = "the target has a version of this MCP server or agent that the \
    source's clients do not find; add it on the source, and then delete it here or use --overwrite";

/// The live release or the beta release of a configuration.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReleaseName {
    pub(crate) config: ConfigName,
    pub(crate) is_beta: bool,
}

impl ReleaseName {
    fn kind(&self) -> &'static str {
        if self.is_beta { "beta" } else { "config" }
    }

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

fn release_metadata(release: &Config) -> ([&str; 3], BTreeSet<&str>) {
    let kind = if release.kind.is_empty() {
        "text"
    } else {
        &release.kind
    };
    (
        [kind, &release.app_name, &release.desc],
        release.config_tags.split(',').collect(),
    )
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
        mut releases: Vec<(ReleaseName, Option<Config>)>,
    ) -> Result<Vec<Step<ReleaseWrite>>, Error> {
        // The target would also reject a read of such a name.
        let mut steps = Vec::new();
        releases.retain(|(name, source)| {
            let config = &name.config;
            let Err(error) = Key::new(&config.namespace, &config.group, &config.data_id) else {
                return true;
            };
            steps.extend(
                source
                    .is_some()
                    .then(|| Step::report(name.kind(), config, State::Failed(error.to_string()))),
            );
            false
        });

        let on_target = map_concurrently(&releases, async |(name, source)| {
            let target = name.read(self.target).await?;
            let is_new = source.is_some() && target.is_none() && !self.agreed.has_seen(name);
            let was_deleted =
                is_new && !name.is_beta && self.target.has_history(&name.config).await?;
            Ok((target, was_deleted))
        });
        let on_target = on_target.await?;

        for ((name, source), (target, was_deleted)) in releases.into_iter().zip(on_target) {
            let state = if was_deleted {
                Some(State::DeletedOnTarget)
            } else {
                self.compare(&name, source.as_ref(), target.as_ref())
            };
            let Some(state) = state else { continue };

            let is_permitted = state.needs_copy(self.overwrite) || state == State::Removed;
            if !is_permitted {
                let is_index = [MCP_INDEXES, AGENT_INDEXES].contains(&&*name.config.group);
                if is_index && matches!(state, State::ChangedOnTarget | State::OnlyOnTarget) {
                    let warning = State::Warning(DIVERGED_VERSIONS.to_owned());
                    steps.push(Step::report(name.kind(), &name.config, warning));
                }
                steps.push(Step::report(name.kind(), &name.config, state));
                continue;
            }
            if let Some(reason) = self.find_rejection(&name, source.as_ref()).await? {
                steps.push(Step::report(
                    name.kind(),
                    &name.config,
                    State::Failed(reason),
                ));
                continue;
            }

            let warning = source.as_ref().and_then(|release| {
                let warning =
                    match find_warning(&release.kind, &name.config.data_id, &release.content) {
                        Some(problem) => format!("applications may fail to load it: {problem}"),
                        None if has_placeholder(&release.content) => {
                            "it has ${secret:...}, and secrets are not copied".to_owned()
                        }
                        None => return None,
                    };
                Some(Step::report(
                    name.kind(),
                    &name.config,
                    State::Warning(warning),
                ))
            });
            steps.push(Step {
                finding: Finding::new(name.kind(), &name.config, state),
                write: Some(ReleaseWrite {
                    name,
                    release: source,
                    expected_md5: target.map_or(ONLY_IF_ABSENT.to_owned(), |config| config.md5()),
                }),
            });
            steps.extend(warning);
        }

        Ok(steps)
    }

    /// Returns the reason why the target would reject a write. Finding it while planning lets a dry
    /// run predict the result.
    async fn find_rejection(
        &self,
        name: &ReleaseName,
        release: Option<&Config>,
    ) -> Result<Option<String>, Error> {
        if let Some(release) = release {
            let mut ips = release.beta_ips.split(',').filter(|_| name.is_beta);
            if release.content.trim().is_empty() {
                return Ok(Some("the content is blank".to_owned()));
            }
            if self.target.is_diwan() && release.content.len() > CONTENT_BYTES_MAX {
                return Ok(Some(ChangeError::TooLarge.to_string()));
            }
            if let Some(ip) =
                ips.find(|ip| self.target.is_diwan() && ip.trim().parse::<IpAddr>().is_err())
            {
                return Ok(Some(format!("{ip:?} is not an IP address")));
            }
        }
        self.target.find_write_rejection(&name.config).await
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
                if target.map(release_metadata) != Some(release_metadata(source)) =>
            {
                if is_copy {
                    Some(State::Outdated)
                } else if name.is_beta {
                    // Nacos stores no type, description or tags with a beta.
                    None
                } else if self.overwrite {
                    Some(State::ChangedOnTarget)
                } else {
                    let warning = "it has another type, application, description or tags on the \
                                   target; --overwrite replaces them";
                    Some(State::Warning(warning.to_owned()))
                }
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
