// Generated from wire/admin as described in docs/reference/admin-api.md. Do not edit.

export interface AccessKey {
  kind: AccessKeyKind;
  name: string;
  /** The permissions of a key of the message queue. */
  permissions: string[];
}

/** The role whose clients use an access key. */
export type AccessKeyKind = "mq" | "registry" | "config";

/** The outcomes, in the order of the request. */
export interface AccountImportReport {
  users: ImportOutcome[];
  roles: ImportOutcome[];
}

/** A pending or firing alert. Times are in milliseconds since the Unix epoch. */
export interface ActiveAlert {
  labels: Record<string, string>;
  annotations: Record<string, string>;
  /** The last value of the expression. It is a string, because JSON has no `NaN` or `+Inf`. */
  value: string;
  /** The time at which the condition became true. */
  active_ms: number;
  /** Absent while the alert is pending. */
  fired_ms: number | null;
  /** The time since which only `keep_firing_for` keeps the alert firing. */
  keep_firing_since_ms: number | null;
  /** The expression of the alert's rule. */
  query: string;
  /** The IDs of the active silences that match the alert. */
  silenced_by: number[];
  /** Whether the alert is pending only because the samples of a node are missing. */
  withheld: boolean;
}

export interface AdoptedObjects {
  /** The number of objects that this request has adopted. */
  adopted: number;
  /** Whether the request must be repeated, because it has reached its time limit. */
  more: boolean;
}

export interface AdvancedClock {
  /** The node's new time, in milliseconds since the Unix epoch. */
  now_ms: number;
  /** Descriptions of the work that was due, but did not start or did not finish in time. */
  warnings: string[];
}

/** One version of an MCP server or an agent. */
export interface AiService {
  kind: AiServiceKind;
  namespace: string;
  name: string;
  description: string;
  /** The protocol of an MCP server, or the transport of an agent. */
  protocol: string;
  version: string;
  /** All versions, oldest first. */
  versions: string[];
  /** The addresses that clients receive. */
  endpoints: string[];
  /** The tools of an MCP server, or the skills of an agent. */
  tools: AiTool[];
  /** The configurations that store this version, as `GROUP/DATA_ID`. */
  configs: string[];
  /** The reason why the version or its endpoints could not be read. */
  error: string | null;
}

export type AiServiceKind = "mcp" | "agent";

export interface AiTool {
  name: string;
  description: string;
}

export interface AlertList {
  alerts: ActiveAlert[];
  more: boolean;
  total: number | null;
  /** The reasons why the list may be outdated or incomplete. */
  warnings: string[];
}

/** The result of pausing or resuming all jobs. */
export interface AllJobsChanged {
  changed: number;
  /** The number of jobs that were not resumed, because they were stopped in XXL-JOB. */
  stopped: number;
}

/** The body of every unsuccessful response. */
export interface ApiError {
  /** Human-readable description of the error. Its wording may change between releases. */
  error: string;
  code: ErrorCode;
  reason?: Reason | null;
  /** The details of `reason`. */
  args?: Record<string, string>;
}

/** The connections that belong to one process. */
export interface AppInstance {
  /** The address, or `NAME@ADDRESS` for an instance with the label `diwan.instance`. */
  id: string;
  host: string;
  /** The value of the label `diwan.instance`. */
  name: string | null;
  /** The evidence that several processes share the address. The connections then lack a label. */
  ambiguity: string | null;
  lane: string | null;
  zone: string | null;
  drain: DrainStatus | null;
  connections: InstanceConnection[];
}

export interface AppInstanceList {
  instances: AppInstance[];
  more: boolean;
  total: number | null;
  /** The nodes whose clients are missing from the list, with the reasons. */
  warnings: string[];
}

/** The current rules of an application. */
export interface ApplicationRules {
  app: string;
  rules: Record<string, unknown[]>;
  revision: number;
  changed_ms: number;
}

/** The clients that receive a gray release. */
export type Audience = { percent: number } | { ips: string[] } | { label: { name: string; value: string } };

/** A description of a request in English and in Chinese. */
export interface AuditAction {
  en: string;
  zh: string;
}

export interface AuditEntry {
  /** Time of the change, in RFC 3339 format. */
  time: string;
  who: string | null;
  from: string;
  /** The HTTP method, or the name of another protocol. */
  method: string;
  what: string;
  /** The HTTP status of the response. */
  outcome: number;
  /** The node that received the request. */
  node?: string;
  /** The request in words. It is missing for a request that no route serves. */
  action?: AuditAction | null;
}

/** A page of the audit log: the newest matching changes in chronological order. `offset` counts */
export interface AuditLog {
  changes: AuditEntry[];
  more: boolean;
  total: number | null;
  /** The nodes whose changes are missing, each with the reason. */
  warnings?: string[];
}

/** Block strategy: the behaviour of an executor that is already running the job. */
export type Block = "SERIAL_EXECUTION" | "DISCARD_LATER" | "COVER_EARLY";

export interface Branch {
  id: number | string;
  id_text: string;
  /** Branch type: `AT`, `TCC`, `SAGA` or `XA`. */
  type: string;
  status: string;
  resource: string;
  client: string;
  /** The locked rows. */
  lock_key: string;
  /** The application's data. */
  data: string;
  /** The result of the last phase-two call. Empty if the branch has not been called, or if the */
  last_response: string;
  /** Whether the coordinator no longer calls the branch. */
  finished: boolean;
}

/** A transaction's branches: only their number in list responses, and the full list for a single */
export type Branches = number | Branch[];

export interface CallException {
  /** The Java class and the message. */
  message: string;
  stack: string[];
}

export interface CallResult {
  /** The instance that was called. */
  address: string;
  duration_us: number;
  /** The returned value. Null if the method threw an exception. */
  value: unknown;
  exception: CallException | null;
}

export interface Catalog {
  services: CatalogService[];
  more: boolean;
  total: number | null;
  /** The namespaces that have a service, regardless of the filter. */
  namespaces: string[];
}

export interface CatalogService {
  /** The full name, which the parameter `service` of other routes accepts. */
  service: string;
  namespace: string;
  group: string;
  name: string;
  instances: number;
  /** The number of instances that are healthy and enabled. */
  healthy: number;
  /** The number of this node's subscribers. */
  subscribers: number;
}

export interface CertificateExpiry {
  /** The setting that names the certificate's file. */
  key: string;
  expires_ms: number;
}

export interface ClockConfirmation {
  /** Whether the node was ignoring a clock jump before this request. */
  was_held: boolean;
}

export interface ClockRepair {
  done: boolean;
  logs: RepairedLog[];
}

export interface ClockStatus {
  /** State of the node's clock: `trusted`, `outvoted`, `held` or `unchecked`. */
  state: string;
  /** Time that the node uses, in milliseconds since the Unix epoch. */
  now_ms: number;
  /** Milliseconds by which the node's own clock is ahead of `now_ms`. */
  ahead_ms: number;
  /** Milliseconds that a development node has skipped. `now_ms` includes them. */
  skipped_ms?: number | null;
  peers: PeerClock[];
  /** The logs that need `diwan clock repair`. */
  future_logs: string[];
  /** Descriptions of the problems and their remedies. */
  problems: string[];
}

export interface ClusterGroup {
  group: string;
  leader: string | null;
  voters: string[];
  /** The voters that respond to the leader. */
  alive?: string[] | null;
  learners?: string[] | null;
  /** Seconds by which the leader's clock is ahead of the log's time. */
  clock_ahead_s?: number | null;
  may_fail: number | null;
  /** Error that prevented the leader from reporting the group's status. */
  error?: string | null;
}

export interface ClusterNode {
  node: string;
  alive: boolean | null;
  /** Groups that the node leads. */
  leads: string[];
  /** The node's lag in entries, summed over all groups. */
  behind: number;
  /** Time since an unreachable node last responded, in milliseconds. */
  silent_ms: number | null;
  zone?: string | null;
}

export interface ClusterStandby {
  node: string;
  alive: boolean;
  /** The age of the standby's copy. A takeover loses at most the writes of this period. It is */
  lag_ms: number | null;
  zone: string | null;
}

export interface ClusterStatus {
  /** One-line summary of the cluster's health and fault tolerance. */
  verdict: string;
  cluster_id: string | null;
  /** The number of nodes that can fail without stopping a group. */
  may_fail: number;
  /** Descriptions of the current problems. */
  troubles: string[];
  nodes: ClusterNode[];
  groups: ClusterGroup[];
  /** The zones of the members, if any member has one. */
  zones?: ClusterZone[] | null;
  /** The standbys, if there are any. They are not among the `nodes`. */
  standbys?: ClusterStandby[] | null;
  /** The path or the URL, without its options, of the directory that has the scheduled backups. */
  backup_directory?: string | null;
  /** The newest moment that a verification has restored from that directory. */
  backup_verified_ms?: number | null;
  /** The problems of the scheduled backups, if they are enabled. They are not among the `troubles`. */
  backup_problems?: string[] | null;
}

export interface ClusterZone {
  zone: string;
  nodes: string[];
  /** Whether the working voters in the other zones are a majority of every group. */
  may_fail: boolean;
  /** Whether this node's `cluster.leader_zone` names the zone. */
  preferred: boolean;
}

/** The outcomes, in the order of the request. */
export interface ConfigImportReport {
  namespaces: ImportOutcome[];
  items: ImportOutcome[];
}

export interface ConfigItem {
  /** Full name of the item: `NAMESPACE/GROUP/DATA-ID`. */
  name: string;
  namespace: string;
  group: string;
  data_id: string;
  revision: number;
  /** Release that clients receive by default. Null if the item was deleted or has only gray */
  live: Release | null;
  grays: Record<string, GrayRelease>;
  /** Previous releases. Absent in lists. */
  earlier?: Release[] | null;
}

export interface ConfigItemList {
  items: ConfigItem[];
  more: boolean;
  total: number | null;
}

/** The use that an application makes of a role. */
export type ConnectionKind = "configuration" | "registration" | "discovery" | "consumer" | "executor" | "transactions";

export interface ConsumerClient {
  id: string;
  address: string;
  language: string;
  /** The filter expression for each topic. */
  subscriptions: Record<string, string>;
}

export interface ConsumerGroup {
  name: string;
  members: number;
  lag: number;
  unacknowledged: number;
  ordered: boolean;
  /** The number of dead letters. */
  dead: number;
  /** The age of the oldest message that the group has not consumed. */
  lag_ms: number;
}

export interface ConsumerGroupDetails {
  name: string;
  config: ConsumerGroupSettings;
  /** The value for `expected_version`. */
  version: number;
  members: string[];
  queues: QueueProgress[];
  lag: number;
  /** The age of the oldest message that the group has not consumed. */
  lag_ms: number;
  /** The number of dead letters. */
  dead: number;
  /** The consumers that are connected to any node. Two of them may have the same ID. */
  clients: ConsumerClient[];
  /** The estimated size of the messages that the group has not consumed, on each node. */
  lag_bytes: number;
  /** The reasons why the group lags, misses messages or keeps them on the disk. */
  findings: GroupFinding[];
}

export interface ConsumerGroupList {
  groups: ConsumerGroup[];
  more: boolean;
  total: number | null;
}

export interface ConsumerGroupSettings {
  name: string;
  is_enabled: boolean;
  is_ordered: boolean;
  retries_max: number;
  /** The delay before each retry. */
  retry_ms: number[];
  attributes: Record<string, string>;
}

/** A row whose global lock transactions have competed for. */
export interface ContendedRow {
  resource: string;
  /** The row, as `table:key`. */
  row: string;
  /** The number of requests that found the row locked. */
  conflicts: number;
  /** The number of those requests that were rejected. A client may repeat a rejected request. */
  rejections: number;
  /** The total time for which requests have waited for the row. */
  waited_ms: number;
  /** The time since the last conflict. */
  idle_ms: number;
}

export interface ContendedRowList {
  /** The rows with the most conflicts first. */
  rows: ContendedRow[];
  more: boolean;
  total: number | null;
}

export interface Database {
  name: string;
  up: boolean;
  primary: boolean;
  accepts_writes: boolean;
  lag_seconds: number | null;
  connections_used: number;
  connections_idle: number;
}

export interface DeadLetterList {
  messages: Message[];
  more: boolean;
  total: number | null;
  /** The number of dead letters, regardless of the filter. */
  count: number;
}

/** The number of dead letters that were resent or dropped. */
export interface DeadLettersRemoved {
  messages: number;
}

export interface DecisionResult {
  /** The status of the transaction after the decision. */
  status: string | null;
}

export interface DelayedList {
  messages: DelayedMessage[];
  more: boolean;
  total: number | null;
}

/** A message that waits for its delivery time. */
export interface DelayedMessage {
  id: string;
  topic: string;
  due_ms: number;
}

export interface DeletedSeries {
  /** The number of selected series on each node that has finished. */
  series: Record<string, number>;
  /** One message for each node that may still have the series. The request can be repeated. */
  errors: string[];
}

/** The state of a message in one consumer group. */
export interface Delivery {
  group: string;
  /** Delivery state: `waiting`, `given`, `again`, `consumed` or `dead`. */
  state: string;
  attempts: number | null;
  reconsumed: number | null;
}

/** The calls from one service to another. */
export interface Dependency {
  caller: string;
  callee: string;
  calls: number;
  /** The number of calls whose span failed in the callee. */
  errors: number;
}

export interface DependencyList {
  dependencies: Dependency[];
  more: boolean;
  total: number | null;
}

export interface Difference {
  service: string;
  regist_id: string;
  /** Kind of difference: `differs` or `only at NODE`. */
  difference: string;
}

export interface DifferenceList {
  differences: Difference[];
  more: boolean;
  total: number | null;
  /** The slots whose checksums differ, regardless of the filter. */
  slots: number[];
}

export type DrainState = "draining" | "drained" | "stopped" | "warming_up";

export interface DrainStatus {
  /** The ID of the instance. */
  instance: string;
  state: DrainState;
  started_ms: number;
  /** The reasons why the state is still `draining`. */
  waiting: DrainWait[];
  /** The connections that the drain does not cover, and the limits of its knowledge. */
  warnings: string[];
  /** Whether the process may receive work over a connection that the warnings name. */
  is_incomplete: boolean;
  /** Whether the drain lasts until it is undone. */
  is_held: boolean;
}

/** One thing for which a drain waits. */
export interface DrainWait {
  kind: DrainWaitKind;
  name: string;
  count: number;
}

export type DrainWaitKind = "jobs" | "transactions" | "node" | "pushes" | "messages" | "caller_caches";

export interface DrawnState {
  name: string;
  kind: string;
  note: string;
  /** The state that compensates this one. */
  undo: string | null;
  /** Whether execution continues with the next state in the list. */
  goes_on: boolean;
  /** Transitions other than the one to the next state in the list. */
  ways: DrawnTransition[];
}

export interface DrawnTransition {
  when: string;
  to: string | null;
}

export interface DueTimes {
  /** The next five due times. A fixed delay has none, because it depends on the end of a run. */
  next: number[];
}

/** The contents of a dump of XXL-JOB's database. */
export interface DumpedJobs {
  groups: ExecutorGroup[];
  jobs: ImportedJob[];
  /** The time zone in which XXL-JOB ran. It becomes the cluster's zone, unless that has one. */
  zone?: string | null;
  /** One sentence for each part of the database that was left out or changed. */
  notes: string[];
  /** The names of the jobs that exist already. */
  existing: string[];
}

/** The response to a change that has no result. */
export type Empty = Record<string, unknown>;

/** An instance as clients see it, with an operator's edit applied. */
export interface Endpoint {
  ip: string;
  port: number;
  cluster: string;
  weight: number;
  enabled: boolean;
  healthy: boolean;
  /** Whether a drain or a lane keeps the instance from the callers. */
  withheld: boolean;
  ephemeral: boolean;
  metadata: Record<string, string>;
  /** Whether an operator has edited the instance. */
  edited: boolean;
  /** The keys of `metadata` that an operator has set. */
  edited_metadata: Record<string, string>;
  /** The value for `expected_version`. It changes with an operator's edits, not with the health. */
  version: number;
}

export interface EndpointList {
  /** The full name of the service. */
  service: string;
  namespace: string;
  group: string;
  name: string;
  /** Whether this is a SOFARPC service, whose methods `/registry/v1/call` can call. */
  callable: boolean;
  endpoints: Endpoint[];
  more: boolean;
  total: number | null;
}

/** One page of an application's Java instances, with the sources of their rules. */
export interface EnforcedRules {
  rows: InstanceRules[];
  more: boolean;
  total: number | null;
  /** The source of each kind. A configuration that the caller may not read is `application`. */
  sources: Record<string, RuleSource>;
  /** The empty lists that the instances watch, and whose kind is unknown. */
  unassigned: SourceConfig[];
}

/** The part of a request by which a gateway selects a lane. */
export type EntrySource = "header" | "cookie" | "claim" | "address";

/** The stable, machine-readable reason of an error. Later releases may add codes. */
export type ErrorCode = "not_found" | "internal" | "disk_full" | "invalid_request" | "unauthenticated" | "forbidden" | "conflict" | "ambiguous_name" | "not_upgraded" | "too_large" | "too_many_requests" | "upstream_failed" | "unavailable" | "unknown";

/** The last evaluation of a rule. */
export interface Evaluation {
  time_ms: number;
  duration_us: number;
  error: string | null;
}

export interface Executor {
  app: string;
  address: string;
  /** Whether the address is listed in the application's group, instead of being registered. */
  is_static?: boolean;
}

/** The settings of an application's executors. */
export interface ExecutorGroup {
  /** XXL-JOB's `jobGroup`. `PUT` ignores it. */
  id: number;
  /** The application. `PUT` takes it from the path. */
  app: string;
  title: string;
  /** The URLs of the executors. If there are any, registrations are ignored. */
  addresses: string[];
}

export interface ExecutorGroupList {
  groups: ExecutorGroup[];
  more: boolean;
  total: number | null;
}

export interface ExecutorList {
  executors: Executor[];
  more: boolean;
  total: number | null;
}

export interface ExecutorReply {
  /** Result code of the executor's response. Absent if the executor did not respond. */
  code?: number | null;
  message: string;
}

export interface ExemplarList {
  /** The exemplar with the highest value in each sixtieth of the period, the oldest first. */
  exemplars: TraceExemplar[];
  /** The reasons why exemplars may be missing. */
  warnings: string[];
}

/** An explanation of why a job did or did not run at a given time. */
export interface Explanation {
  job: string;
  time: number;
  /** A stable keyword, such as `RAN`, `MISSED` or `NOT_DUE`. */
  verdict: string;
  text: string;
  /** Time at which the job's current schedule took effect. */
  since: number;
  runs: Run[];
}

export interface ExternalLog {
  log: string;
  owner: string | null;
  term: number;
  leading: boolean;
  /** The number of the next block. */
  next: number;
  applied: number;
  lag: number;
  /** The index of the last applied command. */
  index: number;
  blocks: number;
  commands_per_block: number | null;
  bytes_per_block: number | null;
  largest_block: number;
  snapshot: ExternalSnapshot | null;
  since_snapshot_bytes: number;
  /** The number of commands that have not been appended yet. */
  waiting: number;
  no_space: boolean;
  /** The last error of the store. */
  trouble: string | null;
  version: number;
  program_version: number;
  time_ms: number;
}

export interface ExternalLogList {
  /** The URL of etcd or PostgreSQL. */
  engine: string;
  logs: ExternalLog[];
  more: boolean;
  total: number | null;
}

export interface ExternalSnapshot {
  next: number;
  index: number;
  bytes: number;
  pieces: number;
}

/** Sentinel's `ServerFlowConfig`. */
export interface FlowSettings {
  exceedCount: number;
  maxOccupyRatio: number;
  intervalMs: number;
  sampleCount: number;
  maxAllowedQps: number;
}

/** The state of the buffer for a remote target. */
export interface Forwarding {
  queued_bytes: number;
  /** Size of the data that was dropped because the buffer was full. */
  dropped_bytes: number;
  /** Requests that were dropped because the target rejected them for good. A rejected request is */
  rejected_requests: number;
  /** The reason why the last request failed, if it did. */
  error: string | null;
}

/** Access to a namespace and a group. `*` matches all of them. */
export interface Grant {
  /** Namespace of the grant. Empty for the `public` namespace. */
  namespace: string;
  group: string;
  writes: boolean;
  /** Whether the holder may register instances. `writes` includes that. */
  registers: boolean;
  /** Whether the holder may approve proposals. */
  approves: boolean;
}

export interface GrayProgress {
  /** The number of clients to which the gray release applies. */
  clients: number;
  /** The number of those clients that have it. */
  current: number;
}

/** A release that only some clients receive. */
export interface GrayRelease {
  audience: Audience;
  release: Release;
}

export interface GroupChange {
  group: string;
  changed: boolean;
  voters: string[];
  error: string | null;
}

/** A problem of a consumer group, and its remedy. */
export interface GroupFinding {
  /** `duplicate_client_id`, `different_subscriptions`, `no_consumer`, `unread_queues`, */
  kind: string;
  topic: string | null;
  /** The clients, queues or messages that are affected. */
  subjects: string[];
  /** The estimated size of the messages that the subscription keeps. */
  bytes: number | null;
  problem: string;
  remedy: string;
  /** The command that the remedy mentions. */
  command: string | null;
}

/** Whether each node had retained instances of a service. */
export interface GuardRelease {
  service: string;
  released: Record<string, { error: string } | boolean>;
}

/** Statistics of a resource in one process for the last second. */
export interface GuardedResource {
  app: string;
  /** The process's address and ID or port. */
  program: string;
  resource: string;
  pass: number;
  refused: number;
  errors: number;
  waiting: number;
  /** Calls in progress. */
  threads: number;
  /** Calls that shadow rules would have rejected. */
  shadowed?: number | null;
  p99_us?: number | null;
  average_us?: number | null;
  /** The state of each circuit breaker. Null if it is unknown. */
  breakers: (string | null)[];
  /** The rule that would reject a call now. */
  why?: string | null;
}

/** A message whose transaction is undecided. */
export interface HalfMessage {
  id: string;
  topic: string;
  since_ms: number;
  /** The number of status checks sent to the producer. */
  asked: number;
}

export interface HalfMessageList {
  transactions: HalfMessage[];
  more: boolean;
  total: number | null;
}

/** The check of a cluster's persistent instances. */
export interface HealthCheck {
  /** Nacos' `healthChecker`: `type` is `TCP`, `HTTP` or `NONE`. `HTTP` also has `path`, `headers` */
  checker: unknown;
  /** The port to check. 0 selects each instance's own port. */
  port: number;
  /** The value for `expected_version` in a change of this check. */
  version: number;
}

/** The user who is logged in. */
export interface Identity {
  name: string | null;
  role: string | null;
  /** The namespaces to which a viewer is limited. */
  namespaces?: string[] | null;
  /** Whether the user has a password that `POST /password` can change. */
  has_password: boolean;
  /** The user's rights in addition to the role. */
  rights?: UserRight[];
}

/** A key of `prometheus.yml` that has no effect. */
export interface IgnoredKey {
  line: number;
  key: string;
  /** The behaviour that applies instead, or the setting that replaces the key. */
  advice: string;
}

/** The result of an import for one object. In a dry run, it is the predicted result. */
export interface ImportOutcome {
  status: TransferStatus;
  written: boolean;
  /** The number of previous releases that were written. */
  earlier_written: number;
  /** The number of gray releases or permissions that were written. */
  parts_written: number;
  /** The reason why the object is invalid. */
  error: string | null;
  /** The parts of the object that were not written, each with the reason. */
  omissions: string[];
  /** The reason why an application may fail to load the content. */
  warning: string | null;
}

/** A job of XXL-JOB. `PUT` also accepts this type. */
export interface ImportedJob {
  name: string;
  id: number;
  /** The application whose executors run the job. */
  app: string;
  handler: string;
  params: string;
  schedule: JobSchedule;
  misfire: Misfire;
  route: Route;
  block: Block;
  /** The executor stops a run after this time. 0 means no limit. */
  timeout_ms: number;
  retries: number;
  /** The delay before a retry. */
  retry_ms: number;
  on_unknown: OnUnknown;
  /** The jobs that run after this one has succeeded. */
  children: string[];
  /** The URL that is notified of failed, lost and late runs, in addition to the receivers of */
  alarm?: string | null;
  /** The email addresses that are notified of failed, lost and late runs. */
  alarm_emails?: string[];
  script?: JobScript | null;
  /** XXL-JOB's `jobDesc`. If it is empty, XXL-JOB's API reports the name instead. */
  description?: string;
  /** The person who is responsible for the job. */
  author?: string;
  /** A job with steps is a workflow. It has no application and no handler. */
  steps?: WorkflowStep[];
  /** Whether the job is stopped in XXL-JOB. */
  paused: boolean;
  created?: number | null;
  /** The time of the script's last change. An executor kills a running script if it changes. */
  script_changed?: number | null;
  /** One due time of a fixed rate. The job keeps this phase. */
  phase?: number | null;
}

export interface ImportedJobResult {
  name: string;
  id: number;
  /** Whether a job of this name existed. */
  replaced: boolean;
  paused: boolean;
  /** Whether the job was stopped in XXL-JOB, or its schedule has expired. */
  stopped: boolean;
}

/** One connection or registration of an application. */
export interface InstanceConnection {
  kind: ConnectionKind;
  /** The service, consumer group, executor group or application. It can be empty. */
  name: string;
  /** The address that the client reports, or else the one from which it connects. */
  host: string;
  /** The port on which the client receives calls. */
  port: number | null;
  /** The IP address from which the client connects, if it has an open connection. */
  peer: string | null;
  /** The address that a registration's client has, if it has registered another one. */
  source: string | null;
  /** The group of a registration's service. */
  group: string | null;
  /** The metadata or labels that the client reports. */
  labels: Record<string, string>;
  /** The node that reports the connection. */
  node: string;
  /** The ID of the open connection. Null for a client that only sends heartbeats. */
  socket: string | null;
  /** A fact of which one process has only one value, such as its port for one protocol. */
  process_hint: ProcessHint | null;
  /** Whether the client is healthy and enabled, regardless of drains and lanes. */
  is_available: boolean;
  /** Whether the registration has the weight 0, so that callers do not choose it. */
  has_zero_weight: boolean;
  /** Whether the registration has missed its heartbeats or failed its health check. */
  is_unhealthy: boolean;
  /** Whether a drain or a lane keeps the registration out of every list. */
  is_hidden: boolean;
  /** Whether a configuration client has connected before it belonged to its present lane. */
  has_changed_lane: boolean;
  /** Whether the client receives work, and no other client could take that work over. */
  is_last: boolean;
  /** The unfinished work: unacknowledged pushes of the service, queues and unacknowledged messages, */
  pending: number;
}

export interface InstanceList {
  instances: InstanceView[];
  more: boolean;
  total: number | null;
  service: string;
}

/** The rules that a Java instance enforces now, whatever their source. */
export interface InstanceRules {
  ip: string;
  /** The port of Sentinel's command API. */
  port: number;
  /** The rules by kind, as Sentinel reports them: in any order, and with all defaults. */
  rules: Record<string, unknown[]>;
  /** The names of the resources that the instance has seen, including idle ones. */
  resources: string[];
  /** The reason why the rules could not be read. */
  error: string | null;
}

export interface InstanceView {
  regist_id: string;
  /** The node to which the publisher is connected. */
  node: string;
  /** The publisher's address, if it is connected to this node. */
  address: string | null;
  cell: string;
  /** The published data. */
  data: (string | null)[];
  /** Version of the registration, which the publisher increments on each change. */
  version: number;
  /** The time of the last change, by the publisher's clock. */
  timestamp: number;
  /** State of the publisher: `connected`; `grace` or `held` after a disconnect; `elsewhere` if it */
  state: string;
  /** Whether the instance was restored at startup and its publisher has not reconnected yet. */
  provisional: boolean;
}

/** A job with its status. `PUT` accepts it, and ignores the status except `paused` and `xxl_rules`. */
export interface Job {
  /** The application whose executors run the job. */
  app: string;
  handler: string;
  params: string;
  schedule: JobSchedule;
  misfire: Misfire;
  route: Route;
  block: Block;
  /** The executor stops a run after this time. 0 means no limit. */
  timeout_ms: number;
  retries: number;
  /** The delay before a retry. */
  retry_ms: number;
  on_unknown: OnUnknown;
  /** The jobs that run after this one has succeeded. */
  children: string[];
  /** The URL that is notified of failed, lost and late runs, in addition to the receivers of */
  alarm?: string | null;
  /** The email addresses that are notified of failed, lost and late runs. */
  alarm_emails?: string[];
  script?: JobScript | null;
  /** XXL-JOB's `jobDesc`. If it is empty, XXL-JOB's API reports the name instead. */
  description?: string;
  /** The person who is responsible for the job. */
  author?: string;
  /** A job with steps is a workflow. It has no application and no handler. */
  steps?: WorkflowStep[];
  name: string;
  id: number;
  version: number;
  paused: boolean;
  /** Whether the job was stopped in XXL-JOB or through its API. Resuming all jobs skips it. */
  stopped?: boolean;
  /** Whether the job follows XXL-JOB's rules for retries and child links. It cannot be unset. */
  xxl_rules?: boolean;
  /** The next due times. */
  next: number[];
  /** The number of runs without a result. */
  open: number;
  runs: number;
  missed: number;
  /** The versions of the script without their source, the newest first. */
  scripts?: ScriptVersion[];
  /** The newest finished run that was not skipped, if this node still has it. */
  last_run?: Run | null;
  /** The states of up to 20 runs, the newest first. */
  recent?: RunState[];
}

/** The result of `pause` and `resume`. */
export interface JobChanged {
  done: number;
}

export interface JobImportResult {
  jobs: ImportedJobResult[];
  /** The number of executor groups. */
  groups: number;
  /** One sentence for each part of the database that was left out or changed. */
  notes: string[];
}

/** A page of jobs. */
export interface JobList {
  jobs: Job[];
  more: boolean;
  total: number | null;
}

/** The schedule of a job. At most one kind is set. A job without a schedule runs only when it is */
export interface JobSchedule {
  cron?: string | null;
  /** The time zone of `cron`. It defaults to the cluster's zone. A stored job without one uses UTC. */
  zone?: string | null;
  /** The period between due times. */
  every_ms?: number | null;
  /** The delay between the end of a run and the next run. */
  delay_ms?: number | null;
  /** The time of a single run. */
  at?: JobTime | null;
}

/** A script that the executor runs instead of a handler (XXL-JOB's GLUE mode). */
export interface JobScript {
  /** XXL-JOB's name of the language, such as `GLUE_SHELL`. */
  type: string;
  source: string;
}

/** A time in milliseconds since the Unix epoch. Requests may also use an RFC 3339 string. */
export type JobTime = number | string;

/** An application that has its own token. The secret is never listed. */
export interface JobToken {
  app: string;
  /** The time at which the token was set. */
  changed: number;
  old: OldJobToken | null;
}

export interface JobTokenList {
  tokens: JobToken[];
  more: boolean;
  total: number | null;
}

/** The cluster's time zone, which is the default of new cron schedules. */
export interface JobZone {
  /** A name such as `Asia/Shanghai`, or null if the cluster has no zone. */
  zone: string | null;
  /** Whether the zone comes from the setting `job.zone`, which overrides a stored one. `PUT` */
  is_setting: boolean;
}

export interface KeyAdded {
  added: string;
}

export interface KeyRemoved {
  removed: string;
}

export interface KeyRotation {
  /** Identifies the key with which all secrets are now encrypted. */
  key_id: string;
  /** The number of secrets that had another key. */
  reencrypted: number;
}

/** The result of `kill`. */
export interface Killed {
  /** The number of runs that were killed. */
  killed: number;
  executors: KilledAt[];
}

export interface KilledAt {
  address: string;
  answer: ExecutorReply;
}

/** The definition of a lane. */
export interface Lane {
  /** Up to 32 lower-case letters, digits and hyphens. */
  name: string;
  /** Each selector is an address, `ADDRESS:PORT`, a network, or labels as `NAME=VALUE,...`. */
  members: string[];
  /** The requests that gateways send into the lane. Without it, they send none. */
  entry: LaneEntry | null;
  /** Makes a call in the lane fail if no member serves it, instead of falling back to the base. */
  is_strict: boolean;
  /** The IDs or names of the jobs that run on the lane's executors. */
  jobs: string[];
  /** Lets the members share the queues with the base's consumers. */
  shares_queues: boolean;
  /** A PromQL expression. The lane is aborted as soon as it has a result. */
  abort_when: string | null;
}

/** The rule by which a gateway marks requests for a lane. */
export interface LaneEntry {
  source: EntrySource;
  /** The name of the header, cookie or claim. */
  name: string;
  /** The values that enter the lane. */
  values: string[];
  /** The share of all other values that enter the lane. Raising it keeps those that are in it. */
  percent: number;
}

export interface LaneList {
  lanes: LaneRecord[];
  more: boolean;
  total: number | null;
}

/** A reason why a lane may not work as its definition suggests. */
export interface LaneProblem {
  kind: LaneProblemKind;
  /** The node, service, instance, job, expression, namespace or number that the kind refers to. */
  subject: string;
  /** An address, or the cause in English. */
  detail: string;
}

export type LaneProblemKind = "missing_node" | "lagging_node" | "empty_base" | "unknown_subscribers" | "shared_address" | "two_lanes" | "unselected_configuration" | "started_outside_lane" | "registered_elsewhere" | "no_configuration_client" | "missing_job" | "no_gateway" | "condition_without_data" | "invalid_condition" | "ignored_namespace" | "denied_caller" | "only_fallbacks";

/** A lane as it is stored. */
export interface LaneRecord {
  lane: Lane;
  state: LaneState;
  /** The time of the last change, in milliseconds since the Unix epoch. It is also the value for */
  changed_ms: number;
  /** The condition that has aborted the lane, with its result. */
  abort_reason: string | null;
}

export type LaneState = "active" | "promoted" | "aborted";

export interface LaneStatus {
  record: LaneRecord;
  /** The IDs of the connected instances that are members. */
  instances: string[];
  traffic: LaneTrafficSummary;
  base_traffic: LaneTrafficSummary;
  /** The English text of each item in `problems`. */
  warnings: string[];
  problems: LaneProblem[];
}

/** The requests of one lane, or of the base, that a caller has finished in the last minute. */
export interface LaneTraffic {
  /** The name of the lane, or `base`. */
  lane: string;
  /** The requests that the lane's members have served, or that only they could have served. */
  requests: number;
  /** The marked requests that no member has served. The other fields omit them. */
  fallbacks: number;
  /** The requests that ended with a server error, or for which no host responded. */
  errors: number;
  /** The number of requests by latency. The buckets end at 1, 2, 5, 10 and so on up to 5,000 ms, */
  latency_buckets: number[];
}

/** The traffic of one lane, or of the base, from all proxies and starters in the last minute. */
export interface LaneTrafficSummary {
  requests: number;
  /** The marked requests that no member has served. The other fields omit them. */
  fallbacks: number;
  errors: number;
  /** An upper bound of the median latency. Null without requests, or above 5,000 ms. */
  p50_ms: number | null;
  /** An upper bound of the 99th percentile. Null without requests, or above 5,000 ms. */
  p99_ms: number | null;
}

/** Tokens that a node may grant without asking the leader. */
export interface Lease {
  flowId: number;
  tokens: number;
}

/** An item that a client watches. */
export interface ListenedItem {
  /** Full name of the item: `NAMESPACE/GROUP/DATA-ID`. */
  name: string;
  namespace: string;
  group: string;
  data_id: string;
  /** The MD5 of the client's content. */
  md5: string;
  /** Number of the release whose content the client has. */
  release: number | null;
  /** Whether the client has the live release or a gray release. */
  is_current: boolean;
}

export interface ListenedList {
  items: ListenedItem[];
  more: boolean;
  total: number | null;
}

export interface LockList {
  locks: RowLock[];
  more: boolean;
  total: number | null;
  /** The number of locked rows, regardless of the filter. */
  locked: number;
}

/** The log filter of a node. */
export interface LogLevel {
  filter: string;
}

export interface MachineList {
  machines: SagaMachine[];
  more: boolean;
  total: number | null;
}

export interface MembershipResult {
  /** Whether the change has succeeded in all groups. It is safe to repeat the request. */
  done: boolean;
  groups: GroupChange[];
  note: string | null;
  /** Present if a standby has taken over. */
  takeover?: TakeoverReport | null;
}

export interface Message {
  /** RocketMQ's offset ID. */
  id: string;
  topic: string;
  queue: number;
  /** Offset of the message in its queue. Null while the message is not in its queue yet. */
  offset: number | null;
  stored_ms: number;
  born_host: string;
  reconsumed: number;
  properties: Record<string, string>;
  bytes: number;
  /** The body, with invalid UTF-8 replaced. */
  body: string;
  /** The state in each consumer group. Present only in a lookup by ID. */
  groups?: Delivery[] | null;
  /** The reason why the message is not in its queue yet. Present only in a lookup by ID. */
  waits_for?: string | null;
  /** The body in Base64. Present only if it is not valid UTF-8. */
  body_base64?: string | null;
  /** Whether the body was cut at `body_bytes_max`. */
  truncated: boolean;
  /** The topic to which a retry or a dead letter was first sent. */
  origin_topic: string | null;
  /** The trace ID in the message's `traceparent` property. */
  trace: string | null;
}

/** An access key of the message queue. */
export interface MessageKey {
  name: string;
  /** Permissions of the key, separated by spaces. */
  may: string | null;
}

/** Messages, the newest first. */
export interface MessageList {
  messages: Message[];
  /** Whether older messages may match. */
  more: boolean;
}

export interface MetricsStatus {
  nodes: NodeMetricsStatus[];
  /** One message for each node that has not responded. */
  warnings: string[];
}

/** Misfire strategy: the action taken for due times that were missed. */
export type Misfire = "DO_NOTHING" | "FIRE_ONCE_NOW" | "FIRE_ALL";

export type MovePhase = "starting" | "copying" | "following" | "verifying" | "stopped";

/** The progress of a move of a logical database, and the response to `GET /move` at a proxy. */
export interface MoveStatus {
  database: string;
  /** Name of the proxy that runs the move. */
  proxy: string;
  phase: MovePhase;
  /** Whether clients use the new tables. Changes are then copied to the old ones. */
  is_switched: boolean;
  tables: number;
  /** Number of rows that the current copy or verification has read. */
  rows_done: number;
  /** The servers' estimate of the number of rows that it must read. */
  rows_total: number;
  remaining_seconds: number | null;
  rows_per_second_max: number;
  /** Age of the oldest change that may not have been copied yet. */
  lag_ms: number | null;
  /** Number of changed rows that are locked or cannot be stored, and will be copied later. */
  pending_rows: number;
  /** The end of the last verification, if one has finished since the last copy. */
  verified_ms: number | null;
  /** Number of rows that differed in that verification. */
  differences: number;
  /** The reason why the copy is pausing. */
  yields_to: string | null;
  /** The causes that stop the move or block a switch. They contain no values of rows. */
  problems: string[];
  /** Examples of the affected rows. Only the proxy that runs the move has them, and it sends them */
  examples: string[];
}

/** A namespace. It exists if it was created explicitly or has an item. */
export interface Namespace {
  /** The ID that clients use. The default namespace is `public`. */
  id: string;
  /** The display name. */
  name: string;
  description: string;
  /** The number of items that the caller may read. */
  configs: number;
  /** Whether each change needs a second user's approval. */
  protected: boolean;
  /** Whether `${secret:NAME}` is replaced in its configurations. */
  secrets: boolean;
  /** The value for `expected_version`. It is 0 for a namespace without a name or description. */
  version: number;
}

export interface NamespaceLimits {
  clients: number;
  /** The metrics of each rule, by resource. */
  resources: Record<string, RuleMetrics[]>;
}

export interface NamespaceList {
  namespaces: Namespace[];
  more: boolean;
  total: number | null;
}

/** The current and earlier rules of a namespace. */
export interface NamespaceRules {
  rules: Record<string, unknown[]>;
  config: FlowSettings;
  revision: number;
  changed_ms: number;
  /** Earlier revisions with their rules, the newest first. */
  earlier: [number, Record<string, unknown[]>][];
  /** The time of each earlier revision, if it is known. */
  earlier_ms: Record<string, number>;
}

export interface NewJobToken {
  /** The secret, if the node has generated it. No other response contains it. */
  token: string | null;
}

export interface NewOffsets {
  offsets: QueueOffset[];
}

/** A new key. Its secret cannot be read again. */
export interface NewSecret {
  revision: number;
  secret: string;
}

/** The process and the host of a node. Times are in milliseconds since the Unix epoch. */
export interface NodeDetails {
  node: string;
  /** The reason why the node did not report its details. All other fields are then empty. */
  error: string | null;
  version: string;
  started_ms: number;
  /** The resident memory of the process. */
  memory_bytes: number | null;
  /** The size of the file system that has the data directory. */
  disk_bytes: number | null;
  disk_free_bytes: number | null;
  /** The time at which the last backup of this node was completed. */
  last_backup_ms: number | null;
  certificates: CertificateExpiry[];
}

export interface NodeLeases {
  node: string;
  leases: Lease[];
}

export interface NodeList {
  nodes: NodeDetails[];
  more: boolean;
  total: number | null;
}

/** The metrics store of one node. Counters start at zero when the node starts. */
export interface NodeMetricsStatus {
  node: string;
  /** Number of series that have received a sample since the last block was written. */
  series: number;
  /** Number of samples on disk. */
  samples: number;
  bytes: number;
  blocks: number;
  /** Number of corrupt blocks and log records found. */
  corrupt: number;
  /** Number of samples stored since the start. */
  stored: number;
  /** Dropped samples by reason. */
  dropped: Record<string, number>;
  sources: Record<string, SourceCounts>;
  /** The numbers of series of the ten largest metrics. */
  largest: Record<string, number>;
  /** The numbers of series of the ten largest jobs. */
  largest_jobs: Record<string, number>;
  /** The numbers of values of the ten labels that have the most. */
  largest_labels: Record<string, number>;
  /** Number of targets that the node scrapes, including itself. */
  targets: number;
  failing_targets: number;
  /** The reasons why targets of `prometheus.yml` may be missing or outdated. */
  discovery_errors: string[];
  /** Present if `metrics.remote_write` is set. */
  remote_write: Forwarding | null;
}

/** The health of a node and its roles. */
export interface NodeStatus {
  node: string;
  version: string;
  /** The result of `/readyz`. */
  ready: boolean;
  /** A one-line summary of the cluster's health. */
  cluster: string;
  /** Problems of the node or its cluster. The list is empty if both are healthy. */
  problems: string[];
  roles: RoleStatus[];
}

/** The sizes and counters of the trace stores, summed over the reachable nodes. */
export interface ObserveStatus {
  kept: StoreSize;
  /** Requests by protocol. */
  received: Record<string, ReceivedRequests>;
  /** Number of spans stored since the nodes started. */
  stored: number;
  /** Dropped spans by reason: `invalid`, `busy` and `disk`. */
  dropped: Record<string, number>;
  /** Number of strings that were truncated. */
  shortened: number;
  expired_segments: number;
  /** Number of corrupt blocks found. */
  damaged: number;
  services: Record<string, ServiceSize>;
  /** The counters that each application reports. */
  programs: Record<string, SpanCounts>;
  /** Number of nodes with applications that buffer spans until a trace is requested. */
  nodes_whose_programs_hold: number;
  /** The number of nodes that responded. */
  nodes: number;
}

/** The addresses of the clients whose instances are hidden. */
export interface OfflineList {
  offline: string[];
  more: boolean;
  total: number | null;
}

/** The token that an application's executors may still use in addition to the current one. */
export type OldJobToken = "shared" | "own";

/** The handling of a run whose result is lost. */
export type OnUnknown = "DO_NOTHING" | "RETRY";

/** An element of the response to `GET /tx` at a proxy. */
export interface OpenTransaction {
  id: string;
  state: string;
  databases: string[];
}

export interface Operation {
  service: string;
  name: string;
  /** The kind of the spans, such as `server`. */
  kind: string;
  /** The number of stored spans. */
  spans: number;
}

export interface OperationList {
  operations: Operation[];
  more: boolean;
  total: number | null;
  /** The names of all services with stored spans, regardless of the filter. */
  services: string[];
}

/** The stored spans of one operation. Spans that sampling has dropped are not included. */
export interface OperationStatistics {
  name: string;
  calls: number;
  errors: number;
  /** The median duration, rounded up by at most a quarter. */
  p50_us: number;
  p99_us: number;
}

export interface OperationStatisticsList {
  operations: OperationStatistics[];
  more: boolean;
  total: number | null;
}

/** The current problems. A field is null if its role is off or the caller may not read it. */
export interface Overview {
  cluster: ClusterStatus | null;
  nodes: NodeDetails[] | null;
  totals: OverviewTotals;
  /** The jobs whose last finished run failed or was lost. */
  failing_jobs: { count: number; items: Job[] } | null;
  /** The scheduled jobs whose application has no executor. */
  unserved_jobs: { count: number; items: Job[] } | null;
  /** The consumer groups with dead letters or over 10 s of lag, the largest lag first. */
  lagging_groups: { count: number; items: ConsumerGroup[] } | null;
  /** The number of objects with one kind of problem, and the first few of them. */
  stuck_transactions: { count: number; items: Transaction[] } | null;
  /** The number of objects with one kind of problem, and the first few of them. */
  stuck_sagas: { count: number; items: Saga[] } | null;
  /** The sagas with a failed call that is being retried. */
  retrying_sagas: { count: number; items: Saga[] } | null;
  /** The services that have no healthy, enabled instance. */
  unavailable_services: { count: number; items: CatalogService[] } | null;
  /** The resources with an open or half-open circuit breaker, per process. */
  open_breakers: { count: number; items: GuardedResource[] } | null;
  /** The number of objects with one kind of problem, and the first few of them. */
  firing_alerts: { count: number; items: ActiveAlert[] } | null;
  /** The services with failed calls in the last minute, the highest share first. */
  failing_services: { count: number; items: ServiceCalls[] } | null;
  /** The reasons why the overview may be outdated or incomplete. */
  warnings: string[];
}

/** The numbers of objects that the caller may read. */
export interface OverviewTotals {
  configs: number | null;
  services: number | null;
  jobs: number | null;
  topics: number | null;
  groups: number | null;
  open_transactions: number | null;
  live_sagas: number | null;
}

export interface PeerClock {
  node: string;
  ahead_ms: number | null;
}

/** The protection of one listening socket. */
export interface PortReport {
  /** The setting that contains the address. */
  key: string;
  address: string;
  /** The settings that make clients authenticate. It is empty if some requests need no credential. */
  authentication: string[];
  tls: Tls;
  allow: string[];
  status: PortStatus;
  /** The change that protects an exposed port. */
  fix: string | null;
}

/** The security assessment of a port. */
export type PortStatus = "loopback" | "protected" | "restricted" | "unencrypted" | "open";

/** Two connections with the same `fact` and different values belong to different processes. */
export interface ProcessHint {
  /** A noun such as `Spring Cloud port`. */
  fact: string;
  value: string;
}

export interface PrometheusFileSummary {
  /** The names of the scrape jobs. */
  jobs: string[];
  ignored_keys: IgnoredKey[];
}

/** The cluster's `prometheus.yml`. */
export interface PrometheusFileText {
  text: string;
}

export interface Proposal {
  id: number;
  /** The first configuration, as `NAMESPACE/GROUP/DATA_ID`. */
  name: string;
  /** All configurations that the proposal changes. */
  names: string[];
  /** The change: `publish`, `remove`, `rollback`, `rollout`, `promote`, `halt`, or `batch` for a mix. */
  action: string;
  reason: string;
  /** The comments, oldest first, including that of the decision. A list has none. */
  comments: ProposalComment[];
  author: string;
  at_ms: number;
  state: ProposalState;
  decided_by: string | null;
  decided_ms: number | null;
  /** The effects on the current configurations. Lists and decided proposals have none. */
  differences: ProposedDifference[];
}

export interface ProposalComment {
  user: string;
  at_ms: number;
  text: string;
}

export type ProposalState = "pending" | "approved" | "rejected" | "outdated";

/** The effect of a proposal on the live release or on one gray release. */
export interface ProposedDifference {
  /** The configuration, as `NAMESPACE/GROUP/DATA_ID`. */
  name: string;
  /** The name of the gray release. Null for the live release. */
  gray: string | null;
  /** Null if the release does not exist yet. */
  before: ProposedValue | null;
  /** Null if the release is deleted. */
  after: ProposedValue | null;
}

export interface ProposedValue {
  content: string;
  about: ReleaseMetadata;
  /** The clients of a gray release. */
  audience: Audience | null;
}

export interface ProxyHost {
  cluster: string;
  address: string;
  weight: number;
  /** Whether the host passes its checks, accepts connections and is not ejected. */
  healthy: boolean;
  requests: number;
  failures: number;
}

export interface ProxyList {
  proxies: ProxyLog[];
  /** The latest report of each proxy. The filter applies to their names, and the limit does not. */
  reports: ProxyReport[];
  more: boolean;
  total: number | null;
}

/** The log in which one proxy stores its commit decisions. */
export interface ProxyLog {
  log: string;
  owner: string | null;
  term: number;
  blocks: number;
  bytes: number;
}

/** The state that a proxy reports to its log store every few seconds. */
export interface ProxyReport {
  /** The proxy's host name and its address for clients. */
  name: string;
  /** The version of the rules and the schema that the proxy has applied. */
  epoch: number;
  reported_ms: number;
  /** False if the proxy has left or has stopped reporting. The other fields are then out of date. */
  running: boolean;
  clients: number;
  /** The reasons why the proxy is not ready. */
  problems: string[];
  /** Differences between the servers, missing grants, and periods that are running out. */
  warnings: string[];
  databases: Database[];
  /** Up to 100 transactions that are prepared or decided, but have not finished. */
  transactions: OpenTransaction[];
  /** The tables whose periods end soon or cannot be extended, as `DATABASE.TABLE`. */
  tables_running_out: string[];
  /** The 10 costliest shapes and the 10 latest slow statements, each cut at 300 characters. */
  statements: Statements;
  /** False for a proxy of a release without moves, which would not take part in a switch. */
  supports_moves: boolean;
  /** The progress of a move, if this proxy runs it. */
  move_status: MoveStatus | null;
  /** Up to 10 sessions whose transactions a switch is waiting for. */
  open_sessions: string[];
}

export interface ProxyRoute {
  /** The listener's address. */
  listener: string;
  domains: string;
  condition: string;
  /** The clusters, or the response that the proxy sends itself. */
  target: string;
}

export interface ProxyStatus {
  /** A random ID of the process. Two processes have the same name during an upgrade. */
  id: string;
  name: string;
  namespace: string;
  group: string;
  ip: string;
  /** The time of the report on the proxy's clock, in milliseconds since 1970. */
  reported_ms: number;
  /** The MD5 of the file that the proxy runs. Null until it has accepted one. */
  accepted: string | null;
  /** The MD5 of the newest file, if the proxy has rejected it. */
  rejected: string | null;
  /** The errors of the rejected file, or else the warnings of the accepted one. */
  problems: string[];
  requests: number;
  /** The requests that the proxy has rejected, or for which no host responded. */
  failures: number;
  requests_per_second: number;
  route_count: number;
  host_count: number;
  healthy_host_count: number;
  /** The first 500 routes. */
  routes: ProxyRoute[];
  /** The first 1,000 hosts. Unhealthy ones come first. */
  hosts: ProxyHost[];
  /** The traffic of the base and of each lane. It is empty while there is no lane. */
  lanes: LaneTraffic[];
}

export interface ProxyStatusList {
  proxies: ProxyStatus[];
  more: boolean;
  total: number | null;
}

export interface PublishResponse {
  revision: number;
  /** The reason why an application may fail to load the published content. */
  warning?: SyntaxProblem | null;
}

export interface PushSwitch {
  /** State of the push switch: `open` or `closed`. */
  push: string;
  /** The clients that receive pushes although the switch is closed. Absent after a change. */
  open_to?: string[] | null;
}

/** The push of one version of an instance list to its subscribers. */
export interface PushView {
  version: number | string;
  unix_ms: number;
  receivers: number;
  acknowledged: number;
  /** The time until the last acknowledgement, once all have arrived. */
  acknowledged_ms: number | null;
}

export interface QueryResult {
  /** The series of the result. A scalar or a string is one series without labels. */
  series: ResultSeries[];
  /** The reasons why the result may be incomplete or not what was intended. */
  warnings: string[];
}

export interface QueueOffset {
  broker: string;
  queue: number;
  offset: number;
  /** The offset before the reset. Null if the group had none in this queue. */
  previous: number | null;
}

/** The progress of a consumer group in one queue. */
export interface QueueProgress {
  topic: string;
  broker: string;
  queue: number;
  offset: number;
  next: number;
  lag: number;
  unacknowledged: number;
  /** The client that holds the queue's lock, or else the one that has last pulled from it. */
  owner: string | null;
}

export interface QuotaPeer {
  node: string;
  /** The address of the peer's token server. */
  tokens: string;
  lives: boolean;
  /** The number of clients by namespace. */
  clients: Record<string, number>;
}

export interface QuotaStatus {
  node: string;
  leader: string | null;
  /** Whether this node is the leader and can grant tokens. */
  grants: boolean;
  /** The address of this node's token server. */
  tokens: string;
  /** The limits by namespace. */
  limits: Record<string, NamespaceLimits>;
  nodes: QuotaPeer[];
  leases: NodeLeases[];
  granted: number;
  blocked: number;
  /** Token requests that could not be decided. */
  undecided: number;
  /** Number of clients that were redirected from a failed token server. */
  moved: number;
  /** Descriptions of up to 100 cluster rules that are invalid or overridden. */
  problems: string[];
}

export interface RaftFollower {
  peer: string;
  state: string;
  matched: number;
  lag: number;
  inflight: number;
  /** The time since the follower's last response. */
  silent_ms: number;
}

/** One member's view of a group. */
export interface RaftGroup {
  node: string;
  group: string;
  cluster_id: string | null;
  role: string;
  /** Whether this member is the leader and has applied the entries of earlier terms. */
  leading: boolean;
  term: number;
  leader: string | null;
  committed: number;
  applied: number;
  last: number;
  durable: number;
  compacted: number;
  peers: string[];
  learners: string[];
  /** The previous voters, during a membership change. */
  old_peers: string[];
  /** Replication state of each follower. Empty unless this member is the leader. */
  followers: RaftFollower[];
  snapshot: RaftSnapshot;
  proposals_open: number;
  /** Whether the group is quiescent and sends no heartbeats. */
  silent: boolean;
  /** Command format version that the log uses. */
  version: number;
  /** Highest command format version that this binary supports. */
  program_version: number;
  time_ms: number;
  clock_ahead_s: number;
  sessions: number;
}

export interface RaftGroupList {
  node: string;
  groups: string[];
  more: boolean;
  total: number | null;
}

/** A list of members, or the result of an operation. */
export interface RaftResult {
  done?: boolean | null;
  peers?: string[] | null;
  learners?: string[] | null;
  /** The value of `peers` or `learners` before the change. */
  before?: string[] | null;
}

export interface RaftSnapshot {
  index: number;
  taken: number;
  installed: number;
  writing: boolean;
  loading: boolean;
  fetched_bytes: number;
}

/** The specific cause of an error, from which a client can build a message in the user's language. */
export type Reason = "syntax_error" | "edit_conflict" | "already_exists" | "object_not_found" | "invalid_name" | "missing_field" | "invalid_field" | "invalid_cron" | "unknown_time_zone" | "never_due" | "job_cycle" | "run_finished" | "invalid_rule" | "flow_id_in_use" | "invalid_query" | "namespace_not_empty" | "no_instance" | "call_failed" | "weak_password" | "wrong_password" | "last_admin" | "approval_required" | "own_proposal" | "last_instance" | "lane_has_members";

export interface ReceivedRequests {
  requests: number;
  malformed: number;
}

/** The results of the current leader's messages to a receiver. */
export interface ReceiverDelivery {
  /** The time of the last delivered message, in milliseconds since the Unix epoch. */
  delivered_ms: number | null;
  /** The last error of a message that is still being retried. */
  error: string | null;
}

export type ReceiverKind = "alertmanager" | "webhook" | "dingtalk" | "feishu" | "wecom" | "email";

export interface ReceiverList {
  receivers: ReceiverStatus[];
  /** The reasons why the list may be outdated. */
  warnings: string[];
}

/** The settings of a receiver without its secrets, and the state of its deliveries. */
export interface ReceiverStatus {
  name: string;
  kind: ReceiverKind;
  selector: string | null;
  /** The addresses of the kind `email`. */
  to: string[];
  repeat_ms: number | null;
  skip_resolved: boolean;
  /** The labels whose values define a group. The default is `alertname`. */
  group_by?: string[];
  /** The wait before the first message about a group. The default and the minimum are one second. */
  group_wait_ms?: number | null;
  /** The minimum time between two messages about a group. The default is none. */
  group_interval_ms?: number | null;
  /** The user IDs or phone numbers that a chat message mentions, or `all`. */
  mention?: string[];
  /** A label whose value lists further people to mention, separated by commas. */
  mention_label?: string | null;
  /** The value for `expected_version`. */
  version: number;
  /** Number of alerts in the messages that are due and not yet delivered. */
  queued: number;
  delivery: ReceiverDelivery;
}

/** The calls that one process has recorded since the previous request. */
export interface RecordedCalls {
  app: string;
  program: string;
  /** The recorded calls, as timeline steps for replay. */
  calls: unknown[];
  /** Calls that were dropped because the buffer was full. */
  missed: number;
}

export interface RecordedResource {
  resource: string;
}

/** The names of the access keys. */
export interface RegistryKeyList {
  keys: string[];
  more: boolean;
  total: number | null;
}

/** The current sizes of a node's registry, and its counters since the start. */
export interface RegistryNode {
  /** Number of client connections that have at least one registration. */
  connections: number;
  /** Instances published by this node's clients. */
  publishers: number;
  subscribers: number;
  /** Number of this node's clients that watch a configuration value. */
  watchers: number;
  /** Services with instances or subscribers. */
  services: number;
  /** Instances published by the clients of all nodes. */
  instances: number;
  /** Number of instance copies. An instance has one copy per node that reports it. */
  copies: number;
  /** Tombstones of withdrawn instances. */
  withdrawn: number;
  pushes: number;
  /** Pushes that were repeated because they were not acknowledged in time. */
  retries: number;
  /** Clients that have not acknowledged a push for more than 5 s. */
  slow_clients: number;
  /** Number of disconnected instances that the shrink guard keeps in the lists. */
  held: number;
  /** Number of invalid settings and invalid messages from other nodes. */
  malformed: number;
  pushes_stopped: boolean;
  /** Whether the node has started to push instance lists to subscribers. */
  serving: boolean;
  /** Rejected registrations. */
  refused: number;
  malformed_requests: number;
  nodes: RegistryPeer[];
}

export interface RegistryNodes {
  /** Name of the node that served the request. */
  node: string;
  nodes: Record<string, { error: string } | RegistryNode>;
}

/** The state of replication with another node. */
export interface RegistryPeer {
  node: string;
  serving: boolean;
  synced: boolean;
  behind: number;
  /** Milliseconds by which the peer's clock is ahead of this node's. */
  ahead_ms: number;
}

export interface Release {
  /** Release number. The releases of an item are numbered from 1. */
  number: number;
  revision: number;
  /** Time of publication, in milliseconds since the Unix epoch. */
  at_ms: number;
  md5: string;
  about: ReleaseMetadata;
  bytes: number;
  /** Content of the release. Omitted in list responses. */
  content?: string | null;
}

/** The releases that all clients have received, the newest first and without their content. */
export interface ReleaseList {
  releases: Release[];
  more: boolean;
  total: number | null;
}

/** The metadata of a release. */
export interface ReleaseMetadata {
  /** The format of the content, such as `yaml`. */
  type: string;
  /** Comma-separated tags. */
  tags: string;
  description: string;
  application: string;
  /** The key with which a Nacos client has encrypted the content. */
  encrypted_data_key: string;
  author: string;
}

export interface RepairedLog {
  log: string;
  error: string | null;
}

export interface ReplayResult {
  calls: number;
  /** The number of calls that the rules would block. */
  blocked: number;
}

export interface ResourceList {
  /** The sums over the processes of each application. `program` is empty. */
  resources: GuardedResource[];
  /** The applications that report resources, regardless of `contains`. */
  applications: string[];
  more: boolean;
  total: number | null;
}

export interface ResultSeries {
  labels: Record<string, string>;
  times_ms: number[];
  /** The value at each time. They are strings, because JSON has no `NaN` or `+Inf`. */
  values: string[];
}

/** The response to a change that creates a new revision. */
export interface Revision {
  revision: number;
}

export interface RoleStatus {
  name: string;
  /** State of the role: `running`, `starting` or `off`. */
  state: string;
  /** The addresses on which the role serves its clients. */
  addresses: string[];
}

/** XXL-JOB's strategies for selecting an executor. */
export type Route = "FIRST" | "LAST" | "ROUND" | "RANDOM" | "CONSISTENT_HASH" | "LEAST_FREQUENTLY_USED" | "LEAST_RECENTLY_USED" | "FAILOVER" | "BUSYOVER" | "SHARDING_BROADCAST";

export interface RowLock {
  resource: string;
  row: string;
  xid: string | null;
  branch: number | string;
  branch_text: string;
  /** The application that started the holder's transaction. */
  application: string | null;
  /** The age of the holder's transaction. */
  age_ms: number | null;
}

export interface RuleCheck {
  errors: RuleProblem[];
  /** Unknown fields and duplicate flow IDs, which do not make a rule invalid. */
  warnings: RuleProblem[];
}

export interface RuleGroup {
  /** The name of the rule file. The built-in alerts are in `builtin`. */
  file: string;
  name: string;
  interval_ms: number;
  /** Maximum number of series in the result of each rule. Zero means no limit. */
  limit: number;
  rules: RuleStatus[];
}

export type RuleKind = "alerting" | "recording";

export interface RuleList {
  /** The node that evaluates the rules. */
  leader: string | null;
  groups: RuleGroup[];
  /** The names of the built-in alerts that are disabled. */
  disabled: string[];
  /** The reasons why the list may be outdated or incomplete. */
  warnings: string[];
}

/** Sentinel's cluster metrics of one rule, with the rule's limit. */
export interface RuleMetrics {
  flowId: number;
  resourceName: string;
  passQps: number;
  blockQps: number;
  rt: number;
  timestamp: number;
  topParams: Record<string, unknown>;
  /** Absent if this node does not have the rule. */
  limit?: number | null;
  /** Whether the limit applies to each client instead of their sum. */
  perClient?: boolean | null;
  /** The configuration that has the rule. Absent if the rule is not from the configuration store. */
  dataId?: string | null;
}

export interface RuleProblem {
  /** The kind of the rule, such as `flow`. Empty if the problem concerns all rules. */
  kind: string;
  /** The position of the rule in its list, from 0. */
  index: number;
  /** The invalid field. Empty if the problem does not concern one field. */
  field: string;
  message: string;
}

/** The place from which an application gets the rules of one kind. */
export type RuleSource = { type: "node" } | { type: "config"; config: SourceConfig } | { type: "application" } | { type: "none" } | { type: "unclear"; reason: UnclearSource };

/** The states of a rule, in the order of their urgency. */
export type RuleState = "firing" | "failing" | "pending" | "inactive" | "recording" | "disabled";

export interface RuleStatus {
  kind: RuleKind;
  /** The name of the alert or of the recorded metric. */
  name: string;
  query: string;
  for_ms: number;
  keep_firing_for_ms: number;
  labels: Record<string, string>;
  annotations: Record<string, string>;
  /** Absent until the current leader has evaluated the rule. */
  evaluation: Evaluation | null;
  alerts: ActiveAlert[];
}

/** A rule without its alerts. */
export interface RuleSummary {
  file: string;
  name: string;
  state: RuleState;
  /** Empty for a disabled rule. */
  query: string;
  for_ms: number;
  /** The error of the last evaluation. */
  error: string | null;
}

export interface RuleSummaryList {
  rules: RuleSummary[];
  more: boolean;
  total: number | null;
  /** The number of rules in each file, regardless of the filter. */
  files: Record<string, number>;
  /** The reasons why the list may be outdated or incomplete. */
  warnings: string[];
}

/** One attempt to run a job for a due time. */
export interface Run {
  id: number;
  job: string;
  due: number;
  shard: number;
  shards: number;
  attempt: number;
  executor: string | null;
  state: RunState;
  /** XXL-JOB's result: 200 succeeded, 500 failed, 502 timed out. */
  code: number | null;
  message: string | null;
  ended: number | null;
  /** The time at which the run was to be sent to an executor. */
  started: number;
  /** The parameters of a trigger, which replace the job's. */
  params: string | null;
  /** The ID of the run's trace. The trace exists only if tracing is on. */
  trace: string;
  /** Whether this is a run of a workflow. */
  has_steps?: boolean;
  /** The run of the workflow that started this run as one of its steps. */
  parent?: number | null;
}

export interface RunList {
  runs: Run[];
  more: boolean;
  total: number | null;
}

export interface RunLog {
  from: number;
  /** Number of the last line in `text`. The next page starts after it. */
  to: number | null;
  text: string;
  state: RunState;
}

export type RunState = "SUCCEEDED" | "DECIDED" | "RUNNING" | "FAILED" | "KILLED" | "SKIPPED" | "UNKNOWN";

/** A saga without its history. */
export interface Saga {
  id: string;
  machine: string;
  tenant: string;
  business_key: string | null;
  /** `RU`, `SU`, `FA`, `UN` or `SK`: running, succeeded, failed, unknown or skipped. */
  status: string;
  compensation_status: string | null;
  is_running: boolean;
  started_ms: number;
  ended_ms: number | null;
  /** The number of executed states. */
  states: number;
  /** The time of the next recovery attempt. */
  recovers_ms: number | null;
  /** The number of recovery attempts. */
  tries: number;
  /** Whether the saga is waiting for recovery or for an operator's decision. */
  stuck: boolean;
  /** The message of the last failure. */
  trouble: string | null;
  retry: SagaRetry | null;
  /** Whether the saga is archived. An archived saga must be reloaded before any other operation. */
  is_archived: boolean;
  /** The `Wait` states in which the saga and its sub-sagas are. */
  waits: SagaWait[];
}

export interface SagaCheck {
  findings: SagaFinding[];
  /** Null if the definition cannot be loaded. */
  drawing: SagaDrawing | null;
}

/** A saga definition with its source. */
export interface SagaDefinition {
  name: string;
  tenant: string;
  version: string;
  /** The number of states. */
  states: number;
  /** The checker's errors, if the definition can lose money. Only the list of definitions has them. */
  errors?: string[];
  /** The JSON text as it was stored. */
  text: string;
  drawing: SagaDrawing;
  /** The position of this definition in `versions`, from 1. */
  number: number;
  /** The `Version` of each stored definition with this name, the oldest first. */
  versions: string[];
  /** The value for `expected_version`, which identifies the newest definition with this name. */
  latest_version: number;
}

/** A saga without its history. */
export interface SagaDetails {
  id: string;
  machine: string;
  tenant: string;
  business_key: string | null;
  /** `RU`, `SU`, `FA`, `UN` or `SK`: running, succeeded, failed, unknown or skipped. */
  status: string;
  compensation_status: string | null;
  is_running: boolean;
  started_ms: number;
  ended_ms: number | null;
  /** The number of executed states. */
  states: number;
  /** The time of the next recovery attempt. */
  recovers_ms: number | null;
  /** The number of recovery attempts. */
  tries: number;
  /** Whether the saga is waiting for recovery or for an operator's decision. */
  stuck: boolean;
  /** The message of the last failure. */
  trouble: string | null;
  retry: SagaRetry | null;
  /** Whether the saga is archived. An archived saga must be reloaded before any other operation. */
  is_archived: boolean;
  /** The `Wait` states in which the saga and its sub-sagas are. */
  waits: SagaWait[];
  variables: Record<string, unknown>;
  history: SagaStep[];
  /** The ID of the saga's trace. The trace exists only if tracing is on. */
  trace: string | null;
  /** The names of the signals that have arrived early, and that no `Wait` state has taken yet. */
  kept_signals: string[];
  /** Whether `variables` and `history` are empty because this node's archive lacks the saga. Only */
  lacks_history: boolean;
}

/** The layout of a saga definition. */
export interface SagaDrawing {
  title: string;
  states: DrawnState[];
}

export interface SagaException {
  /** The Java class. */
  class: string;
  /** The superclasses, if they are known. */
  ancestors?: string[];
  message: string;
  /** Kind of failure: `Business`, `Connect`, `ConnectTimeout` or `ReadTimeout`. */
  kind: string;
  /** Error code, such as `Timeout`. Present only if the saga engine raised the exception. */
  code?: string | null;
}

export interface SagaFinding {
  /** `error` or `warning`. */
  severity: string;
  rule: string;
  line: number | null;
  column: number | null;
  message: string;
  /** The steps that lead to the problem. */
  path: string[];
}

/** The saga to which an operation was applied. */
export interface SagaId {
  id: string;
}

export interface SagaList {
  sagas: Saga[];
  more: boolean;
  total: number | null;
  /** The number of sagas that are not archived, regardless of the filter. */
  living: number;
}

/** The newest version of a saga definition. */
export interface SagaMachine {
  name: string;
  tenant: string;
  version: string;
  /** The number of states. */
  states: number;
  /** The checker's errors, if the definition can lose money. Only the list of definitions has them. */
  errors?: string[];
}

/** A failed call that is being retried under the state's `Retry` policy. */
export interface SagaRetry {
  failures: number;
  /** The time of the next attempt. Null while an attempt is in progress. */
  due_ms: number | null;
}

/** The result of an accepted signal. */
export type SagaSignalOutcome = "delivered" | "kept" | "repeated";

export interface SagaSignalReceipt {
  outcome: SagaSignalOutcome;
}

/** The execution of one state. */
export interface SagaStep {
  /** The step's number. `1.2` repeats step 1, and `1-2` compensates it. */
  id: string;
  state: string;
  status: string;
  compensation_status: string | null;
  started_ms: number;
  ended_ms: number | null;
  input: unknown[];
  output: unknown;
  exception: SagaException | null;
}

/** A `Wait` state in which a saga is. */
export interface SagaWait {
  /** The name of the state. In a sub-saga, it follows the name of the calling state and a slash. */
  state: string;
  /** The name of the signal. */
  signal: string;
  /** The time at which the saga continues without the signal. */
  deadline_ms: number;
}

export interface ScrapeTargetList {
  targets: ScrapeTargetStatus[];
  /** The reasons why targets may be missing. */
  warnings: string[];
}

export interface ScrapeTargetStatus {
  /** The node that scrapes the target. */
  node: string;
  url: string;
  labels: Record<string, string>;
  /** `up`, `down`, or `unknown` before the first scrape. */
  health: string;
  /** The reason why the last scrape failed or dropped samples. */
  error: string | null;
}

export interface ScriptList {
  scripts: ScriptVersion[];
  more: boolean;
  total: number | null;
}

export interface ScriptVersion {
  changed: number;
  type: string;
  source?: string | null;
}

export interface SearchHit {
  kind: SearchKind;
  /** The name or ID that the routes of this kind accept. */
  id: string;
  /** The text to display. */
  name: string;
  /** The namespace of a configuration or service, or the tenant of a saga definition. */
  namespace: string | null;
  /** The group of a configuration or service. */
  group: string | null;
  /** The topic of a message. */
  topic: string | null;
}

export type SearchKind = "config" | "service" | "job" | "run" | "topic" | "group" | "message" | "transaction" | "saga" | "machine" | "application" | "trace";

export interface SearchResults {
  hits: SearchHit[];
  /** The reasons why the results may be outdated or incomplete. */
  warnings: string[];
}

export interface Secret {
  namespace: string;
  name: string;
  /** The users whose Nacos clients receive the value. */
  users: string[];
  /** The Apollo applications that receive the value. */
  applications: string[];
  /** Patterns `GROUP/DATA_ID` for the configurations that may use the secret. */
  configs: string[];
  /** The configurations that use the secret, as `GROUP/DATA_ID`, if the caller may read them. */
  used_by: string[];
  /** Whether the namespace enables secrets. */
  enabled: boolean;
  /** Identifies the key that has encrypted the value. */
  key_id: string;
  /** Whether the responding node has that key. */
  has_key: boolean;
  author: string;
  at_ms: number;
}

/** The response of `GET /security/v1/ports`. */
export interface SecurityReport {
  strict: boolean;
  ports: PortReport[];
  /** The credentials that allow more than their holders may need, each with its remedy. */
  notes: string[];
  more: boolean;
  total: number | null;
}

export interface SentMessage {
  id: string | null;
  queue: number;
  /** Offset of the message in its queue, or -1 for a delayed message. */
  offset: number;
}

/** An application that has registered with Sentinel's heartbeat. */
export interface SentinelApplication {
  app: string;
  ip: string;
  port: number;
  version: string;
  /** The time since the last heartbeat. */
  silent_ms: number;
  /** The last revision of the local rules that the application has accepted. */
  rules_revision?: number | null;
  /** The reason why the latest push of rules failed. */
  rules_error?: string | null;
}

/** The calls of a service in the last minute. */
export interface ServiceCalls {
  service: string;
  calls: number;
  per_second: number;
  errors: number;
  /** The share of failed calls, from 0 to 1. */
  error_share: number;
  p50_us: number | null;
  p99_us: number | null;
}

export interface ServiceList {
  services: ServiceView[];
  more: boolean;
  total: number | null;
}

/** The settings of a service in Nacos' terms. */
export interface ServiceProtection {
  /** If at most this fraction of the instances is healthy, clients receive all instances. */
  protect_threshold: number;
  /** The value for `expected_version` in a change of the threshold. */
  version: number;
  /** The health check of each cluster that has instances. */
  clusters: Record<string, HealthCheck>;
}

export interface ServiceSize {
  spans: number;
  bytes: number;
}

export interface ServiceView {
  /** Full service name: `dataId#@#instanceId#@#group`. */
  service: string;
  /** Slot of the service. Services are distributed over 256 slots. */
  slot: number;
  /** Version of the service's newest instance list. */
  version: number | string;
  /** Instances published by the clients of all nodes. */
  instances: number;
  /** Instances published by this node's clients. */
  publishers: number;
  /** This node's subscribers. */
  subscribers: number;
  /** Number of this node's clients that watch the configuration value with this name. */
  watchers: number;
  /** Number of disconnected instances that the shrink guard keeps in the list. */
  held: number;
  /** Time until the shrink guard releases the retained instances, in milliseconds. */
  guard_ms: number | null;
}

/** The value of a setting when the node started. Secrets are not shown. */
export interface Setting {
  key: string;
  value: string;
  /** The file, variable or option that sets the value, or `default`. */
  source: string;
  help: string;
}

export interface SettingList {
  settings: Setting[];
  more: boolean;
  total: number | null;
}

/** A period without notifications about the matching alerts. Times are in milliseconds since the */
export interface Silence {
  id: number;
  selector: string;
  starts_ms: number;
  ends_ms: number;
  comment: string;
  /** Absent if the admin API requires no login. */
  created_by: string | null;
}

export interface SilenceList {
  /** The silences that have not been deleted, the newest first. */
  silences: Silence[];
  /** The node's time, by which a client can tell the state of each silence. */
  now_ms: number;
}

export interface SlowStatement {
  finished_ms: number;
  database: string;
  user: string;
  shape: string;
  duration_us: number;
  shards: number;
  copied_rows: number;
}

export interface SnapshotRequested {
  asked: boolean;
}

/** The name of a configuration that holds a list of rules. */
export interface SourceConfig {
  namespace: string;
  group: string;
  data_id: string;
}

/** The requests or scrapes of one source of samples. */
export interface SourceCounts {
  requests: number;
  /** Requests that could not be decoded or were too large. */
  malformed: number;
  /** Requests that were rejected because the store was overloaded or its disk failed. */
  unavailable: number;
  /** Number of samples received, including the dropped ones. */
  samples: number;
  /** The last reason why a request was rejected or a sample was dropped. */
  last_error: string | null;
}

export interface Span {
  span: string;
  depth: number;
  /** Whether the span's parent is missing from the trace. */
  orphan: boolean;
  service: string;
  name: string;
  kind: string;
  start_ns: number | string;
  duration_ns: number;
  error: boolean;
  message: string | null;
  attributes: Record<string, unknown>;
  events: SpanEvent[];
  parent: string | null;
  /** The index of the span's process in the trace's `resources`. */
  resource: number;
  links: SpanLink[];
}

export interface SpanCounts {
  sent: number;
  /** Spans that the application did not send, by reason. */
  dropped: Record<string, number>;
}

export interface SpanEvent {
  time_ns: number | string;
  name: string;
  attributes: Record<string, unknown>;
}

/** A reference to a related span, which may be in another trace. */
export interface SpanLink {
  trace: string;
  span: string;
}

/** The totals of the statements that differ only in their values. */
export interface StatementShape {
  database: string;
  /** The text of the statements, with `?` for each value. */
  shape: string;
  calls: number;
  errors: number;
  total_us: number;
  max_us: number;
  /** Number of shards reached, summed over all calls. */
  shards: number;
  /** Number of rows copied into temporary tables, summed over all calls. */
  copied_rows: number;
}

/** The response to `GET /statements` at a proxy. */
export interface Statements {
  /** The shapes, with the highest total time first. */
  shapes: StatementShape[];
  /** The latest slow statements, with the newest first. */
  slow: SlowStatement[];
  slow_total: number;
  /** Number of shapes that were removed because the table was full. */
  evicted_shapes: number;
}

/** A condition on the result of a step. All its parts must hold. */
export interface StepCondition {
  /** One of the steps in `after`. */
  step: string;
  /** Requires that the step has failed. Otherwise it must not have failed. */
  failed?: boolean;
  equals?: string | null;
  not_equals?: string | null;
  contains?: string | null;
}

export type StepState = "RUNNING" | "AWAITING_APPROVAL" | "SUCCEEDED" | "WAITING" | "FAILED" | "UNKNOWN" | "SKIPPED" | "NOT_SELECTED";

/** The progress of one step in a run of a workflow. */
export interface StepStatus {
  step: WorkflowStep;
  state: StepState;
  /** The handler's result, or the reason for the failure. */
  result: string;
  /** The last action of an operator, with the operator's name and comment. */
  note: string;
  /** The newest run of the step's job. */
  run: number | null;
  /** The number of times that the step has started. Automatic retries do not count. */
  starts: number;
  started: number | null;
  ended: number | null;
}

export interface StoreResult {
  done: boolean;
  /** The index of the log entry. */
  index: number;
}

export interface StoreSize {
  spans: number;
  bytes: number;
  segments: number;
}

export interface SubscriberView {
  regist_id: string;
  address: string | null;
  /** The scope of the subscription, or `config` for the watcher of a setting. */
  scope: string;
  cell: string;
  /** Push state of the newest instance list: `waiting`, `sent` or `acknowledged`. */
  state: string;
}

export interface SyntaxCheck {
  /** The first syntax error. Null if the content is valid or its format has no check. */
  error: SyntaxProblem | null;
  /** A problem that does not prevent a publish, but on which Spring fails, such as a duplicate */
  warning?: SyntaxProblem | null;
}

/** A syntax error. Lines and columns are numbered from 1. */
export interface SyntaxProblem {
  line: number;
  column: number;
  message: string;
}

export interface Tail {
  messages: Message[];
  /** The cursor for the next request. */
  after: string;
}

/** The data with which a standby site has continued. */
export interface TakeoverReport {
  /** The cluster has every write that was acknowledged before this time, in milliseconds since */
  complete_until_ms: number | null;
  /** The transactions that were open. The old site may have decided them differently. */
  transactions: UnfinishedWork[];
  /** The sagas that had not ended. The old site may have executed further steps. */
  sagas: UnfinishedWork[];
  /** The reasons why a list is incomplete. */
  warnings: string[];
}

/** The result of a test notification. */
export interface TestResult {
  /** The reason why the message was not delivered. */
  error: string | null;
}

/** The use of TLS on a port. */
export type Tls = "off" | "optional" | "required";

export interface Topic {
  name: string;
  /** The number of writable queues. */
  queues: number;
  /** The accepted message type. Empty if the topic accepts all types. */
  type: string;
  /** RocketMQ permission bits: 6 for read and write, 4 for read-only, 2 for write-only. */
  perm: number;
  /** The number of stored messages. */
  messages: number;
}

export interface TopicDetails {
  name: string;
  config: TopicSettings;
  /** The value for `expected_version`. */
  version: number;
  /** The retention time of topics that have none of their own, from `mq.keep_hours`. */
  default_keep_hours: number;
  queues: TopicQueue[];
  /** The brokers on which the topic has no queues, such as one that was added later. */
  missing_brokers: string[];
}

export interface TopicList {
  topics: Topic[];
  more: boolean;
  total: number | null;
}

export interface TopicQueue {
  broker: string;
  queue: number;
  /** The offset of the oldest stored message. */
  first: number;
  /** The offset that the next message gets. */
  next: number;
}

export interface TopicSettings {
  name: string;
  read_queues: number;
  write_queues: number;
  perm: number;
  is_ordered: boolean;
  /** The topic's own retention time. Null if the default applies. */
  keep_hours: number | null;
  attributes: Record<string, string>;
}

export interface Trace {
  trace: string;
  /** The service of the root span. */
  service: string;
  operation: string;
  start_ns: number | string;
  duration_ns: number;
  /** The spans in depth-first order. */
  spans: Span[];
  errors: number;
  services: string[];
  /** The attributes of the processes that have reported the spans. */
  resources: Record<string, unknown>[];
  /** The template of a link to a span's logs, from `observe.log_url`. */
  log_url?: string | null;
}

/** One observed value, with the trace in which it was observed. */
export interface TraceExemplar {
  /** The labels of the series. */
  labels: Record<string, string>;
  /** The ID of the trace. */
  trace: string;
  time_ms: number;
  value: number;
}

/** A trace in a list. */
export interface TraceSummary {
  trace: string;
  /** The service of the root span. */
  service: string;
  operation: string;
  start_ns: number | string;
  duration_ns: number;
  spans: number;
  errors: number;
  services: string[];
}

export interface Transaction {
  xid: string;
  id: number | string;
  /** The ID as a string, because JavaScript and jq round numbers above 2^53. */
  id_text: string;
  name: string;
  application: string;
  group: string;
  /** Seata's name of the status. */
  status: string;
  begun_ms: number;
  /** The age of an open transaction, or the duration of a finished one. */
  age_ms: number;
  timeout_ms: number;
  branches: Branches;
  /** The number of attempts to finish the branches. */
  tries: number;
  next_try_ms: number | null;
  stuck: boolean;
  /** The reason why the last attempt failed. */
  trouble: string;
  /** Present if the transaction has finished. */
  ended_ms?: number | null;
}

export interface TransactionList {
  transactions: Transaction[];
  more: boolean;
  total: number | null;
  /** The number of open transactions, regardless of the filter. */
  open: number;
}

export interface TransferEntry {
  group: string;
  data_id: string;
  status: TransferStatus;
  written: boolean;
  /** The reason why the entry is invalid. */
  error: string | null;
  /** The reason why an application may fail to load the content, which is copied nevertheless. */
  warning?: string | null;
}

/** The result of an import or a clone. */
export interface TransferReport {
  entries: TransferEntry[];
  /** The number of published items. */
  written: number;
  /** The number of items that were proposed instead. */
  proposed: number;
  /** Whether the namespace is protected, so that the items can only be proposed. */
  needs_approval: boolean;
  /** Whether an invalid entry, or a conflict under the policy `abort`, stops the transfer. */
  aborted: boolean;
  /** The files of the archive that are not configurations. */
  unrecognized: string[];
}

/** The relation of an entry to the target namespace before the transfer. */
export type TransferStatus = "new" | "same" | "conflict" | "invalid";

/** The result of `trigger`: the run if the caller waited for it, otherwise its ID. */
export type Triggered = Run | { id: number };

/** The reason why the source of some rules is not known. */
export type UnclearSource = "unreachable" | "disagreement" | "ambiguous" | "different_sources";

/** A transaction or a saga that was in progress at a takeover. */
export interface UnfinishedWork {
  /** The XID of the transaction, or the ID of the saga. */
  id: string;
  /** The name of the transaction, or that of the saga's definition. */
  name: string;
  /** The status just after the takeover. */
  status: string;
  started_ms: number;
}

export interface UnreachableNode {
  node: string;
  error: string;
}

export interface User {
  name: string;
  admin: boolean;
  /** The user's role. Null if the user has only grants. */
  role: UserRole | null;
  grants: Grant[];
  /** The namespaces to which a viewer is limited. Empty if there is no limit. */
  namespaces: string[];
  /** The value for `expected_version`. It changes with the password, the role and the limit. */
  version: number;
}

/** A grant with the name of its holder. */
export interface UserGrant {
  user: string;
  /** Whether `user` names a single sign-on group. */
  sso_group: boolean;
  namespace: string;
  group: string;
  writes: boolean;
  /** Whether the holder may register instances. `writes` includes that. */
  registers: boolean;
  /** Whether the holder may approve proposals. */
  approves: boolean;
  /** The value for `expected_version`. It is 0 for the permission of a Nacos role. */
  version: number;
  /** The Nacos role that has this permission. Absent for a grant. */
  nacos_role?: string | null;
  /** The pattern `KIND/NAME` to which a Nacos role's permission is limited. */
  item?: string | null;
}

/** Users and keys. The filter applies to all three lists; paging applies to the users. */
export interface UserList {
  users: User[];
  more: boolean;
  total: number | null;
  /** The Apollo applications that must sign their requests. */
  access_keys: string[];
  message_keys: MessageKey[];
}

/** A grant, or a permission of a Nacos role. In each pattern, `*` matches any text. */
export interface UserRight {
  /** A pattern for namespaces, or `@jobs`, `@rules`, `@topics` or `@groups`. */
  namespace: string;
  /** A pattern for groups, applications or topics. */
  group: string;
  /** A pattern for `config/DATA_ID` and `naming/SERVICE`. */
  item: string;
  writes: boolean;
  /** Whether the user may approve the proposals for these configurations. */
  approves: boolean;
}

export type UserRole = "viewer" | "operator" | "admin";

/** A stored rule file. */
export interface VersionedRuleFile {
  /** The YAML text, in the format of Prometheus. */
  text: string;
  /** The value for `expected_version`. */
  version: number;
}

/** A client that watches an item. */
export interface Watcher {
  node: string;
  ip: string;
  application: string;
  labels: Record<string, string>;
  /** The MD5 of the client's content. */
  md5: string;
  /** Number of the release whose content the client has. */
  release: number | null;
  /** Whether the client has the latest release that applies to it. */
  is_current: boolean;
  /** Whether the client belongs to the audience of the query. */
  gets_it: boolean | null;
  /** The name of the gray release that applies to the client. */
  gray: string | null;
}

export interface WatcherList {
  watchers: Watcher[];
  more: boolean;
  total: number | null;
  /** Unreachable nodes, whose clients are missing from the list. */
  silent: UnreachableNode[];
  /** The number of matching clients that have the latest release that applies to them. */
  current: number;
  /** The number of matching clients in the audience of the query. */
  selected: number | null;
  /** The progress of each gray release among the matching clients. */
  grays: Record<string, GrayProgress>;
}

/** A run of a workflow with its steps. */
export interface WorkflowRun {
  run: Run;
  /** The version of the workflow that the run executes. */
  version: number;
  /** Whether the run has failed or was killed, and can still be resumed. */
  resumable: boolean;
  steps: StepStatus[];
}

/** One step of a workflow: a job or an approval. */
export interface WorkflowStep {
  /** A name that is unique in the workflow. */
  name: string;
  /** The job that the step runs. */
  job?: string | null;
  /** Whether the step waits for an operator's approval instead of running a job. */
  approval?: boolean;
  /** The steps that must finish first. */
  after?: string[];
  when?: StepCondition | null;
  /** The job's parameters. `${STEP}` is the result of an earlier step, and `${input}` is the */
  params?: string | null;
  /** Replaces the job's number of retries. */
  retries?: number | null;
  /** Replaces the job's delay before a retry. */
  retry_ms?: number | null;
}

export interface WorkflowVersion {
  /** The first version of the workflow that had these steps. */
  version: number;
  changed: number;
  steps: WorkflowStep[];
}

export interface WorkflowVersionList {
  /** The versions, the newest first. */
  versions: WorkflowVersion[];
  more: boolean;
  total: number | null;
}

/** Response to a change of rules. */
export interface WrittenRules {
  revision: number;
  /** Unknown fields of cluster rules, overridden rules of the configuration store, and the */
  warnings?: string[];
}

/** The preference of subscribers for instances in their own zone. */
export interface ZoneAffinity {
  is_enabled: boolean;
  /** The share of a service's healthy instances that a zone needs to keep its own calls. */
  share_percent_min: number;
  /** The networks of each zone, for the instances that report no zone. */
  networks: Record<string, string[]>;
}
