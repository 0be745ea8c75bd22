//! `diwan migrate nacos`: one copy and a comparison, and then the loops of `--follow`.

mod mirror;
mod persistent;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::Error;
use crate::command::NacosArguments;
use crate::compare::AgreedDigests;
use crate::configs::{self, ConfigCopier, ReleaseName};
use crate::open_api::{Namespace, Registry, Server, ServiceName, map_concurrently};
use crate::report::{Finding, Report, State, Step};
use mirror::Mirror;
use persistent::InstanceCopier;

/// Two coordinators under one name would have separate lock tables.
const SEATA_SERVER: &str = "seata-server";
const AMBIGUOUS: &str = "the source has different values under the tenants \"\" and \"public\"";
/// Interval of the comparisons that read the metadata and the beta of every configuration.
const FULL_COMPARISON_INTERVAL: Duration = Duration::from_secs(30);
/// Time for which no instance is removed after a server was unreachable. A server that has restarted
/// lists no ephemeral instances until its clients have registered them again.
const RECOVERY_TIME: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
enum ComparisonDepth {
    /// Reads only the configurations whose content differs between the two lists.
    Content,
    Full,
}

struct Migration<'a> {
    arguments: &'a NacosArguments,
    source: &'a Server,
    target: &'a Server,
    /// IDs of the migrated namespaces, as of the last comparison.
    namespaces: RefCell<Vec<String>>,
}

/// The differences in namespaces and configurations.
struct ConfigPlan {
    namespaces: Vec<Namespace>,
    configs: Vec<Step<configs::ReleaseWrite>>,
}

fn missing_namespace_finding(namespace: &Namespace) -> Finding {
    Finding::new("namespace", &namespace.id, State::Missing)
}

/// Returns all findings of a plan, and the number of its writes.
fn findings_and_write_count(
    plan: ConfigPlan,
    instances: Vec<Step<persistent::InstanceWrite>>,
) -> (Vec<Finding>, usize) {
    let namespaces = plan
        .namespaces
        .iter()
        .map(|step| (missing_namespace_finding(step), true));
    let configs = plan
        .configs
        .into_iter()
        .map(|step| (step.finding, step.write.is_some()));
    let instances = instances
        .into_iter()
        .map(|step| (step.finding, step.write.is_some()));
    let (all_findings, writes): (_, Vec<bool>) = namespaces.chain(configs).chain(instances).unzip();
    (
        all_findings,
        writes.into_iter().filter(|step| *step).count(),
    )
}

/// Copies namespaces, configurations and persistent instances. Returns whether the target matches
/// the source afterwards, or true for a dry run. With `--follow`, it continues indefinitely.
pub(crate) async fn migrate_nacos(arguments: &NacosArguments) -> Result<bool, Error> {
    let source = &arguments.source()?;
    let target = &arguments.target.server()?;
    if source.url("") == target.url("") {
        return Err(Error::SameServer);
    }

    let migration = Migration {
        arguments,
        source,
        target,
        namespaces: RefCell::default(),
    };
    let overwrite = arguments.target.overwrite;
    let mut configs = ConfigCopier {
        target,
        overwrite,
        agreed: AgreedDigests::default(),
    };
    let mut instances = InstanceCopier {
        target,
        overwrite,
        agreed: AgreedDigests::default(),
    };
    let mut report = Report::new(arguments.target.json);

    let (plan, instance_plan) = migration.plan(&mut configs, &mut instances).await?;
    if arguments.target.dry_run {
        let (planned, writes) = findings_and_write_count(plan, instance_plan);
        report.preview(planned, writes);
        return Ok(true);
    }

    migration.apply(plan, &mut configs, &mut report).await?;
    instances.apply(instance_plan, &mut report).await?;

    // Compare again, to report what still differs.
    let (plan, instance_plan) = migration.plan(&mut configs, &mut instances).await?;
    let is_complete = report.conclude(findings_and_write_count(plan, instance_plan).0);
    if !arguments.follow {
        return Ok(is_complete);
    }

    report.note("Following. Mirrored instances expire after this command stops.");
    let mirrors = [
        Mirror::new(target, "mirror on the target"),
        Mirror::new(source, "mirror on the source"),
    ];

    let never = tokio::select! {
        never = migration.follow_configs(configs, report.clone()) => never,
        never = migration.follow_instances(instances, &mirrors, report.clone()) => never,
        never = mirrors[0].keep_alive(report.clone()) => never,
        never = mirrors[1].keep_alive(report.clone()) => never,
    };
    match never {}
}

impl Migration<'_> {
    async fn plan(
        &self,
        configs: &mut ConfigCopier<'_>,
        instances: &mut InstanceCopier<'_>,
    ) -> Result<(ConfigPlan, Vec<Step<persistent::InstanceWrite>>), Error> {
        let plan = self.plan_configs(configs, ComparisonDepth::Full).await?;
        let (source, target) = self.read_registries(instances.services()).await?;
        Ok((plan, instances.plan(&source, &target)))
    }

    /// Determines the migrated namespaces, and returns those that the target lacks.
    async fn plan_namespaces(&self) -> Result<Vec<Namespace>, Error> {
        let selected = &self.arguments.namespaces;
        let mut listed = match self.source.namespaces().await? {
            None if selected.is_empty() => return Err(Error::NoNamespaceList(self.source.url(""))),
            listed => listed.unwrap_or_default(),
        };
        let ids = if selected.is_empty() {
            listed
                .iter()
                .map(|namespace| namespace.id.clone())
                .collect()
        } else {
            selected.clone()
        };

        // A target without a list of namespaces cannot create one either.
        let existing = self.target.namespaces().await?;
        let lacks = |listed_namespaces: &Vec<Namespace>, id: &str| {
            listed_namespaces.iter().all(|namespace| namespace.id != id)
        };
        listed.retain(|namespace| {
            ids.contains(&namespace.id)
                && existing
                    .as_ref()
                    .is_some_and(|listed_namespaces| lacks(listed_namespaces, &namespace.id))
        });

        self.namespaces.replace(ids);
        Ok(listed)
    }

    /// Compares the namespaces and configurations of both servers. Unless `depth` is `Full`, only
    /// configurations whose listed MD5s differ are read.
    async fn plan_configs(
        &self,
        copier: &mut ConfigCopier<'_>,
        depth: ComparisonDepth,
    ) -> Result<ConfigPlan, Error> {
        let namespaces = self.plan_namespaces().await?;
        let namespace_ids = self.namespaces.borrow().clone();

        let mut names = Vec::new();
        let mut config_steps = Vec::new();
        for id in namespace_ids {
            let source_list = self.source.list_configs(&id).await?;
            let target_md5s = self.target.list_configs(&id).await?.md5s;
            for config in BTreeSet::from_iter(source_list.md5s.keys().chain(target_md5s.keys())) {
                if source_list.ambiguous.contains(config) {
                    let finding =
                        Finding::new("config", config, State::Failed(AMBIGUOUS.to_owned()));
                    config_steps.push(Step {
                        finding,
                        write: None,
                    });
                } else if depth == ComparisonDepth::Full
                    || source_list.md5s.get(config) != target_md5s.get(config)
                {
                    names.extend([false, true].map(|is_beta| ReleaseName {
                        config: config.clone(),
                        is_beta,
                    }));
                }
            }
        }

        // A list can skip an entry, so only this direct read shows that the source lacks one.
        let releases = map_concurrently(names, async |name: ReleaseName| {
            let release = name.read(self.source).await?;
            Ok((name, release))
        });
        config_steps.extend(copier.plan(releases.await?).await?);

        Ok(ConfigPlan {
            namespaces,
            configs: config_steps,
        })
    }

    async fn apply(
        &self,
        plan: ConfigPlan,
        copier: &mut ConfigCopier<'_>,
        report: &mut Report,
    ) -> Result<(), Error> {
        for namespace in &plan.namespaces {
            let result = self.target.create_namespace(namespace).await;
            report.print(missing_namespace_finding(namespace).with_write_result(result)?);
        }
        copier.apply(plan.configs, report).await
    }

    /// Reads the instances of the source and the target. It reads `services` services even if
    /// neither side lists them, because a list that changes while it is read can skip an entry.
    async fn read_registries(
        &self,
        mut services: BTreeSet<ServiceName>,
    ) -> Result<(Registry, Registry), Error> {
        let ids = self.namespaces.borrow().clone();
        for id in ids {
            services.extend(self.source.list_services(&id).await?);
            services.extend(self.target.list_services(&id).await?);
        }
        let excluded = &self.arguments.excluded_services;
        services
            .retain(|service| service.name != SEATA_SERVER && !excluded.contains(&service.name));
        tokio::try_join!(
            self.source.read_registry(&services),
            self.target.read_registry(&services)
        )
    }

    async fn follow_configs(&self, mut copier: ConfigCopier<'_>, mut report: Report) -> Infallible {
        let mut last_full = Instant::now();
        loop {
            sleep(self.arguments.interval()).await;

            let is_due = last_full.elapsed() >= FULL_COMPARISON_INTERVAL;
            let depth = if is_due {
                ComparisonDepth::Full
            } else {
                ComparisonDepth::Content
            };
            let result = match self.plan_configs(&mut copier, depth).await {
                Ok(plan) => self.apply(plan, &mut copier, &mut report).await,
                Err(error) => Err(error),
            };

            if is_due {
                last_full = Instant::now();
            }
            report.record_attempt("copy configurations", result);
        }
    }

    /// Periodically copies persistent instances to the target, and mirrors instances in both
    /// directions.
    async fn follow_instances(
        &self,
        mut copier: InstanceCopier<'_>,
        [on_target, on_source]: &[Mirror<'_>; 2],
        mut report: Report,
    ) -> Infallible {
        let mut last_failure: Option<Instant> = None;
        loop {
            // After a failure, a server may have restarted and still lack registrations, so nothing
            // is removed for a while.
            let may_remove =
                last_failure.is_none_or(|failed_at| failed_at.elapsed() >= RECOVERY_TIME);
            let round = async {
                let services = [
                    copier.services(),
                    on_target.services(),
                    on_source.services(),
                ];
                let (source, target) = self
                    .read_registries(services.into_iter().flatten().collect())
                    .await?;

                let mut steps = copier.plan(&source, &target);
                steps.retain(|step| may_remove || step.finding.state != State::Removed);
                copier.apply(steps, &mut report).await?;

                // The source's persistent instances are copied instead of mirrored.
                let ephemeral = source
                    .instances
                    .iter()
                    .filter(|(_, instance)| instance.ephemeral);
                on_target
                    .update(ephemeral, &target, may_remove, &mut report)
                    .await?;
                on_source
                    .update(target.instances.iter(), &source, may_remove, &mut report)
                    .await
            };

            let result = round.await;
            if result.is_err() {
                last_failure = Some(Instant::now());
            }
            report.record_attempt("mirror instances", result);
            sleep(self.arguments.interval()).await;
        }
    }
}
