//! `diwan migrate nacos`: one copy and a comparison, and then the loops of `--follow`.

mod mirror;
mod omissions;
mod persistent;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use diwan_core_terminal::format_count;
use diwan_service_config::api::NAMESPACES_GROUP;
use diwan_service_config::state::Key;
use tokio::time::{Instant, sleep};

use crate::Error;
use crate::command::NacosArguments;
use crate::compare::AgreedDigests;
use crate::configs::{self, ConfigCopier, ReleaseName};
use crate::open_api::{ConfigName, Namespace, Registry, Server, ServiceName, map_concurrently};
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
    namespaces: Vec<Step<Namespace>>,
    configs: Vec<Step<configs::ReleaseWrite>>,
}

/// Returns each finding of a plan, and whether a write resolves it.
fn planned_findings(
    plan: ConfigPlan,
    instances: Vec<Step<persistent::InstanceWrite>>,
) -> Vec<(Finding, bool)> {
    fn findings<W>(steps: Vec<Step<W>>) -> impl Iterator<Item = (Finding, bool)> {
        steps
            .into_iter()
            .map(|step| (step.finding, step.write.is_some()))
    }
    findings(plan.namespaces)
        .chain(findings(plan.configs))
        .chain(findings(instances))
        .collect()
}

/// Prints the plan of a dry run, and the result that the real run would have.
fn report_dry_run(planned: Vec<(Finding, bool)>, omissions: Vec<Finding>, report: &mut Report) {
    let writes = planned.iter().filter(|(_, is_written)| *is_written).count();
    let remaining = planned
        .iter()
        .filter(|(finding, is_written)| !is_written && finding.state.is_difference())
        .count();

    let findings = planned.into_iter().map(|(finding, _)| finding);
    report.preview(findings.chain(omissions).collect(), writes);
    if remaining > 0 {
        let differences = format_count(remaining, "difference");
        report.note(&format!("It would leave {differences}, and exit with 1."));
    }
}

/// Copies namespaces, configurations and persistent instances. Returns whether the target matches
/// the source afterwards, or true for a dry run. With `--follow`, it continues indefinitely.
pub(crate) async fn migrate_nacos(arguments: &NacosArguments) -> Result<bool, Error> {
    let source = &arguments.source()?;
    let target = &arguments.target.server()?;
    if source.url("") == target.url("") {
        return Err(Error::SameServer);
    }

    let namespace = arguments
        .namespaces
        .first()
        .map_or("public", String::as_str);
    source.detect_api(namespace).await?;
    target.detect_api(namespace).await?;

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
        reports_health: false,
        agreed: AgreedDigests::default(),
    };
    let mut report = Report::new(arguments.target.json);

    let (plan, instance_plan) = migration.plan(&mut configs, &mut instances).await?;
    let namespaces = migration.namespaces.borrow().clone();
    let omissions = omissions::find_omissions(source, target, &namespaces).await?;
    if arguments.target.dry_run {
        report_dry_run(
            planned_findings(plan, instance_plan),
            omissions,
            &mut report,
        );
        return Ok(true);
    }

    migration.apply(plan, &mut configs, &mut report).await?;
    instances.apply(instance_plan, &mut report).await?;

    // Compare again, to report what still differs.
    let (plan, instance_plan) = migration.plan(&mut configs, &mut instances).await?;
    let remaining = planned_findings(plan, instance_plan)
        .into_iter()
        .map(|(finding, _)| finding);
    let is_complete = report.conclude(remaining.chain(omissions).collect());
    if !arguments.follow {
        return Ok(is_complete);
    }

    instances.reports_health = true;
    report.note("Following. Ephemeral mirrors expire after this command stops.");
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
    async fn plan_namespaces(&self) -> Result<Vec<Step<Namespace>>, Error> {
        let selected = &self.arguments.namespaces;
        let mut listed = match self.source.namespaces().await? {
            None if selected.is_empty() => return Err(Error::NoNamespaceList(self.source.url(""))),
            listed => listed.unwrap_or_default(),
        };
        let mut ids: Vec<String> = if selected.is_empty() {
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

        // The target would reject every request for a namespace with an invalid ID.
        let mut steps = Vec::new();
        ids.retain(|id| {
            let error = Key::new(id, "group", "id")
                .err()
                .map(|error| State::Failed(error.to_string()));
            let is_valid = error.is_none();
            steps.extend(error.map(|state| Step::report("namespace", id, state)));
            is_valid
        });

        for namespace in listed
            .into_iter()
            .filter(|namespace| ids.contains(&namespace.id))
        {
            steps.push(match self.find_namespace_rejection(&namespace).await? {
                Some(reason) => Step::report("namespace", &namespace.id, State::Failed(reason)),
                None => Step {
                    finding: Finding::new("namespace", &namespace.id, State::Missing),
                    write: Some(namespace),
                },
            });
        }

        self.namespaces.replace(ids);
        Ok(steps)
    }

    /// Returns the reason why the target would not create a namespace.
    async fn find_namespace_rejection(
        &self,
        namespace: &Namespace,
    ) -> Result<Option<String>, Error> {
        // Source: alibaba/nacos:console/src/main/java/com/alibaba/nacos/console/controller/NamespaceController.java
        if namespace.name.contains(['@', '#', '$', '%', '^', '&', '*']) {
            return Ok(Some(
                "its name has one of the characters @#$%^&*".to_owned(),
            ));
        }

        let description = ConfigName {
            namespace: "public".to_owned(),
            group: NAMESPACES_GROUP.to_owned(),
            data_id: namespace.id.clone(),
        };
        self.target.find_write_rejection(&description).await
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
                    config_steps.push(Step::report(
                        "config",
                        config,
                        State::Failed(AMBIGUOUS.to_owned()),
                    ));
                } else if depth == ComparisonDepth::Full
                    || source_list
                        .md5s
                        .get(config)
                        .is_none_or(|md5| md5.is_empty() || Some(md5) != target_md5s.get(config))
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
        for Step { finding, write } in plan.namespaces {
            report.print(match write {
                Some(namespace) => {
                    finding.with_write_result(self.target.create_namespace(&namespace).await)?
                }
                None => finding,
            });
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
            if result.is_ok() {
                // Every round compares content, but only a full one compares betas and metadata.
                report.end_round(|finding| {
                    let is_about_content =
                        !matches!(finding.state, State::Warning(_) | State::Failed(_));
                    is_due || finding.kind == "config" && is_about_content
                });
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
                    .update(ephemeral, &source, &target, may_remove, &mut report)
                    .await?;
                on_source.adopt_persistent(&source);
                on_source
                    .update(
                        target.instances.iter(),
                        &target,
                        &source,
                        may_remove,
                        &mut report,
                    )
                    .await
            };

            let result = round.await;
            if result.is_err() {
                last_failure = Some(Instant::now());
            } else {
                report.end_round(|_| true);
            }
            report.record_attempt("mirror instances", result);
            sleep(self.arguments.interval()).await;
        }
    }
}
