//! The routes of transactions, sagas, jobs, messages, traffic, metrics and traces.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::document::Api;
use crate::{Empty, Period, Revision, Rows};

pub(super) fn tx(api: &mut Api) {
    use crate::tx::*;
    api.add("GET /tx/v1/transactions", "List transactions")
        .query::<TransactionQuery>()
        .query::<Period>()
        .list()
        .returns::<TransactionList>();
    api.add(
        "GET /tx/v1/transactions/{id}",
        "Show a transaction with its branches",
    )
    .returns::<Transaction>();
    api.add(
        "POST /tx/v1/transactions/{id}/{decision}",
        "Retry, commit, roll back, stop, forget or unlock a transaction",
    )
    .choices(&["retry", "commit", "rollback", "stop", "forget", "unlock"])
    .query::<DecisionQuery>()
    .returns::<DecisionResult>();
    api.add("GET /tx/v1/locks", "List locked rows")
        .query::<LockQuery>()
        .list()
        .returns::<LockList>();
}

pub(super) fn saga(api: &mut Api) {
    use crate::saga::*;
    api.add("GET /saga/v1/machines", "List saga definitions")
        .list()
        .returns::<MachineList>();
    api.add(
        "POST /saga/v1/machines",
        "Store a definition in Seata's state language",
    )
    .query::<TenantQuery>()
    .body::<Value>()
    .returns::<Empty>();
    api.add(
        "GET /saga/v1/machines/{name}",
        "Show a saga definition with its layout",
    )
    .query::<DefinitionQuery>()
    .returns::<SagaDefinition>();
    api.add(
        "POST /saga/v1/check",
        "Check a saga definition without storing it",
    )
    .body::<Value>()
    .returns::<SagaCheck>();
    api.add("GET /saga/v1/sagas", "List sagas")
        .query::<SagaQuery>()
        .query::<Period>()
        .list()
        .returns::<SagaList>();
    api.add("POST /saga/v1/sagas", "Start a saga")
        .body::<StartSaga>()
        .returns::<SagaDetails>();
    api.add("GET /saga/v1/sagas/{id}", "Show a saga with its history")
        .returns::<SagaDetails>();
    api.add(
        "GET /saga/v1/sagas/{id}/{operation}",
        "Return the layout of a saga's definition",
    )
    .choices(&["drawing"])
    .returns::<SagaDrawing>();
    api.add(
        "POST /saga/v1/sagas/{id}/{operation}",
        "Resume, skip, compensate, forget or reload a saga; the body replaces variables",
    )
    .choices(&["forward", "skip", "compensate", "forget", "reload"])
    .body::<Map<String, Value>>()
    .returns::<SagaId>();
}

pub(super) fn job(api: &mut Api) {
    use crate::job::*;
    api.add("GET /job/v1/jobs", "List jobs")
        .query::<JobQuery>()
        .list()
        .returns::<JobList>();
    api.add("GET /job/v1/jobs/{name}", "Show a job")
        .returns::<Job>();
    api.add("PUT /job/v1/jobs/{name}", "Create or replace a job")
        .query::<PutJobQuery>()
        .body::<JobSpec>()
        .returns::<Job>();
    api.add("DELETE /job/v1/jobs/{name}", "Delete a job")
        .returns::<Empty>();
    api.add(
        "POST /job/v1/jobs/{name}/{action}",
        "Pause, resume, trigger or kill a job",
    )
    .choices(&["pause", "resume", "trigger", "kill"])
    .body::<Trigger>()
    .returns::<JobChanged>()
    .returns::<Triggered>()
    .returns::<Killed>();
    api.add(
        "GET /job/v1/jobs/{name}/why",
        "Explain why a job did or did not run at a given time",
    )
    .query::<WhyQuery>()
    .returns::<Explanation>();
    api.add(
        "GET /job/v1/jobs/{name}/scripts",
        "List the last ten scripts of a job",
    )
    .list()
    .returns::<ScriptList>();
    api.add(
        "GET /job/v1/jobs/{name}/versions",
        "List the last ten versions of a workflow's steps",
    )
    .list()
    .returns::<WorkflowVersionList>();
    api.add("POST /job/v1/all/{action}", "Pause or resume all jobs")
        .choices(&["pause", "resume"])
        .body::<AllJobs>()
        .returns::<AllJobsChanged>();
    api.add("GET /job/v1/runs", "List runs")
        .query::<RunQuery>()
        .query::<Period>()
        .list()
        .returns::<RunList>();
    api.add("GET /job/v1/runs/{id}", "Show a run")
        .returns::<Run>();
    api.add(
        "GET /job/v1/runs/{id}/log",
        "Read the log of a run from its executor",
    )
    .query::<RunLogQuery>()
    .returns::<RunLog>();
    api.add("POST /job/v1/runs/{id}/kill", "Kill a run")
        .returns::<Killed>();
    api.add(
        "GET /job/v1/runs/{id}/steps",
        "Show the steps of a workflow's run",
    )
    .returns::<WorkflowRun>();
    api.add(
        "POST /job/v1/runs/{id}/steps/{step}/{action}",
        "Approve, reject, retry or skip a step",
    )
    .choices(&["approve", "reject", "retry", "skip"])
    .body::<StepRequest>()
    .returns::<WorkflowRun>();
    api.add(
        "POST /job/v1/runs/{id}/resume",
        "Resume a workflow's run from its failed steps",
    )
    .returns::<WorkflowRun>();
    api.add(
        "GET /job/v1/schedule",
        "Compute the next due times of a schedule",
    )
    .query::<JobSchedule>()
    .returns::<DueTimes>();
    api.add(
        "POST /job/v1/dump",
        "Read the jobs in a dump of XXL-JOB's database",
    )
    .query::<DumpQuery>()
    .body_media("application/sql")
    .returns::<DumpedJobs>();
    api.add("GET /job/v1/executors", "List executors")
        .list()
        .returns::<ExecutorList>();
    api.add(
        "POST /job/v1/import",
        "Import jobs and executor groups atomically",
    )
    .query::<JobImportQuery>()
    .body::<JobImport>()
    .returns::<JobImportResult>();
    api.add("GET /job/v1/groups", "List executor groups")
        .list()
        .returns::<ExecutorGroupList>();
    api.add(
        "PUT /job/v1/groups/{app}",
        "Create or replace an executor group",
    )
    .body::<ExecutorGroup>()
    .returns::<ExecutorGroup>();
    api.add("DELETE /job/v1/groups/{app}", "Delete an executor group")
        .returns::<Empty>();
}

pub(super) fn mq(api: &mut Api) {
    use crate::mq::*;
    api.add("GET /mq/v1/topics", "List topics")
        .query::<TopicQuery>()
        .list()
        .returns::<TopicList>();
    api.add("GET /mq/v1/topics/{topic}", "Show a topic with its queues")
        .returns::<TopicDetails>();
    api.add("PUT /mq/v1/topics/{topic}", "Create or change a topic")
        .body::<PutTopic>()
        .returns::<Empty>();
    api.add(
        "DELETE /mq/v1/topics/{topic}",
        "Delete a topic with its messages",
    )
    .returns::<Empty>();
    api.add(
        "GET /mq/v1/topics/{topic}/messages",
        "Read messages without consuming them",
    )
    .query::<TailQuery>()
    .returns::<Tail>();
    api.add("POST /mq/v1/topics/{topic}/messages", "Send a message")
        .body::<SendMessage>()
        .returns::<SentMessage>();
    api.add("GET /mq/v1/groups", "List consumer groups")
        .query::<GroupQuery>()
        .list()
        .returns::<ConsumerGroupList>();
    api.add(
        "GET /mq/v1/groups/{group}",
        "Show a consumer group with its progress",
    )
    .returns::<ConsumerGroupDetails>();
    api.add(
        "PUT /mq/v1/groups/{group}",
        "Create or change a consumer group",
    )
    .body::<PutGroup>()
    .returns::<Empty>();
    api.add(
        "DELETE /mq/v1/groups/{group}",
        "Delete a consumer group with its offsets",
    )
    .returns::<Empty>();
    api.add(
        "GET /mq/v1/groups/{group}/reset",
        "Preview a reset of the offsets of a group",
    )
    .query::<ResetOffsets>()
    .returns::<NewOffsets>();
    api.add(
        "POST /mq/v1/groups/{group}/reset",
        "Reset the offsets of a group",
    )
    .body::<ResetOffsets>()
    .returns::<NewOffsets>();
    api.add(
        "GET /mq/v1/groups/{group}/dead",
        "List the dead letters of a group",
    )
    .query::<BodyQuery>()
    .list()
    .returns::<DeadLetterList>();
    api.add(
        "POST /mq/v1/groups/{group}/dead/{action}",
        "Resend or drop dead letters",
    )
    .choices(&["resend", "drop"])
    .body::<DeadLetterSelection>()
    .returns::<DeadLettersRemoved>();
    api.add("GET /mq/v1/messages", "Find messages, the newest first")
        .query::<MessageQuery>()
        .query::<Period>()
        .query::<BodyQuery>()
        .returns::<MessageList>();
    api.add(
        "GET /mq/v1/delayed",
        "List messages that wait for their delivery time",
    )
    .list()
    .returns::<DelayedList>();
    api.add(
        "GET /mq/v1/messages/{id}",
        "Show a message by its unique ID or offset ID",
    )
    .returns::<Message>();
    api.add(
        "POST /mq/v1/tier/adopt",
        "Take ownership of the objects in the tier",
    )
    .body::<crate::mq::AdoptObjects>()
    .returns::<crate::mq::AdoptedObjects>();
    api.add(
        "GET /mq/v1/transactions",
        "List messages whose transaction is undecided",
    )
    .query::<HalfMessageQuery>()
    .list()
    .returns::<HalfMessageList>();
}

pub(super) fn quota(api: &mut Api) {
    use crate::quota::*;
    api.add(
        "GET /quota/v1/status",
        "Show limits, token counts and nodes",
    )
    .returns::<QuotaStatus>();
    api.add(
        "GET /quota/v1/applications",
        "List registered Sentinel applications",
    )
    .bare_list()
    .returns::<Vec<SentinelApplication>>();
    api.add(
        "GET /quota/v1/guarded",
        "List the resources of all processes",
    )
    .query::<GuardedQuery>()
    .bare_list()
    .returns::<Vec<GuardedResource>>();
    api.add(
        "GET /quota/v1/resources",
        "List the resources of each application",
    )
    .query::<GuardedQuery>()
    .without("resource")
    .without("open")
    .sorted_list()
    .returns::<ResourceList>();
    api.add(
        "GET /quota/v1/machines",
        "List the processes of Sentinel applications",
    )
    .sorted_list()
    .returns::<Rows<SentinelApplication>>();
    api.add(
        "GET /quota/v1/rule-sets",
        "List the current rules of each application",
    )
    .sorted_list()
    .returns::<Rows<ApplicationRules>>();
    api.add(
        "GET /quota/v1/recordings",
        "Remove and return the recorded calls",
    )
    .query::<RecordedResource>()
    .returns::<Vec<RecordedCalls>>();
    api.add(
        "POST /quota/v1/recordings",
        "Start recording the calls of a resource",
    )
    .body::<StartRecording>()
    .returns::<RecordedResource>();
    api.add("GET /quota/v1/rules", "List rules by namespace")
        .bare_list()
        .returns::<BTreeMap<String, NamespaceRules>>();
    api.add(
        "GET /quota/v1/rules/{namespace}",
        "Show the rules of a namespace",
    )
    .returns::<NamespaceRules>();
    api.add("PUT /quota/v1/rules/{namespace}", "Replace rules")
        .query::<PutRulesQuery>()
        .body::<PutRules>()
        .returns::<WrittenRules>();
    api.add(
        "POST /quota/v1/check",
        "Check local rules without storing them",
    )
    .body::<Value>()
    .returns::<RuleCheck>();
    api.add(
        "POST /quota/v1/replay",
        "Apply local rules to recorded calls",
    )
    .body::<Replay>()
    .returns::<ReplayResult>();
    api.add(
        "POST /quota/v1/rules/{namespace}/rollback",
        "Restore earlier rules",
    )
    .body::<RollbackRules>()
    .returns::<Revision>();
}

pub(super) fn metrics(api: &mut Api) {
    use crate::metrics::*;
    api.add("GET /metrics/v1/query", "Evaluate a PromQL expression")
        .query::<MetricsQuery>()
        .returns::<QueryResult>();
    api.add(
        "GET /metrics/v1/status",
        "Show the status of the metrics stores",
    )
    .returns::<MetricsStatus>();
}

pub(super) fn alerts(api: &mut Api) {
    use crate::alerts::*;
    api.add("GET /metrics/v1/rules", "List the rules with their state")
        .returns::<RuleList>();
    api.add(
        "GET /metrics/v1/rule-summaries",
        "List the rules without their alerts",
    )
    .sorted_list()
    .returns::<RuleSummaryList>();
    api.add("GET /metrics/v1/rules/{name}", "Show a rule file")
        .returns::<RuleFile>();
    api.add(
        "PUT /metrics/v1/rules/{name}",
        "Create or replace a rule file",
    )
    .body::<RuleFile>()
    .returns::<Revision>();
    api.add("DELETE /metrics/v1/rules/{name}", "Delete a rule file")
        .returns::<Revision>();
    api.add("GET /metrics/v1/alerts", "List pending and firing alerts")
        .sorted_list()
        .returns::<AlertList>();
    api.add(
        "PUT /metrics/v1/disabled-alerts/{name}",
        "Disable a built-in alert",
    )
    .returns::<Revision>();
    api.add(
        "DELETE /metrics/v1/disabled-alerts/{name}",
        "Enable a built-in alert",
    )
    .returns::<Revision>();
    api.add(
        "GET /metrics/v1/receivers",
        "List the receivers of notifications",
    )
    .returns::<ReceiverList>();
    api.add(
        "PUT /metrics/v1/receivers/{name}",
        "Create or replace a receiver",
    )
    .body::<ReceiverSettings>()
    .returns::<Revision>();
    api.add("DELETE /metrics/v1/receivers/{name}", "Delete a receiver")
        .returns::<Revision>();
    api.add(
        "POST /metrics/v1/receivers/{name}/test",
        "Send a test notification",
    )
    .returns::<TestResult>();
}

pub(super) fn observe(api: &mut Api) {
    use crate::observe::*;
    api.add(
        "GET /observe/v1/status",
        "Show the status of the trace stores",
    )
    .returns::<ObserveStatus>();
    api.add(
        "GET /observe/v1/services",
        "List services, the busiest first",
    )
    .bare_list()
    .returns::<Vec<ServiceCalls>>();
    api.add("GET /observe/v1/traces", "Find traces, the newest first")
        .query::<TraceQuery>()
        .query::<Period>()
        .bare_list()
        .without("contains")
        .returns::<Vec<TraceSummary>>();
    api.add("GET /observe/v1/traces/{id}", "Show a trace with its spans")
        .returns::<Trace>();
    api.add(
        "GET /observe/v1/operations",
        "List the operations of the stored spans",
    )
    .query::<OperationQuery>()
    .list()
    .returns::<OperationList>();
    api.add(
        "GET /observe/v1/dependencies",
        "List the calls between services",
    )
    .query::<Period>()
    .list()
    .returns::<DependencyList>();
    api.add(
        "GET /observe/v1/statistics",
        "List the calls, errors and durations of a service's operations",
    )
    .query::<StatisticsQuery>()
    .query::<Period>()
    .list()
    .returns::<OperationStatisticsList>();
}
