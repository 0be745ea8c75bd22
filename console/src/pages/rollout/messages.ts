import { defineMessages } from "../../lib";

export const m = defineMessages({
  instances: ["Instances", "应用实例"],
  instancesSubtitle: ["The processes of applications, with their connections to all roles", "应用进程及其与各角色的连接"],
  noInstances: ["No application is connected", "没有已连接的应用"],
  instance: ["Instance", "实例"],
  lane: ["Lane", "泳道"],
  zone: ["Zone", "可用区"],
  names: ["Services and groups", "服务与分组"],
  connections: ["Connections", "连接"],
  noConnections: ["The instance has no connections", "该实例没有连接"],
  connected: ["Connected", "已连接"],
  ambiguous: ["Ambiguous", "无法区分"],
  ambiguousHint: [
    "Several processes share this address. Give each the label diwan.instance, or drain one port on the page of its service.",
    "多个进程共用此地址，请为每个进程设置 diwan.instance 标签，或在服务页面排空单个端口。",
  ],
  available: ["Available", "可用"],
  pending: ["Unfinished work", "未完成的工作"],
  labels: ["Labels", "标签"],

  drain: ["Drain", "排空"],
  drainEffect: [
    (id: string, isHeld: boolean) => `${id} receives no new calls, messages or jobs until ${isHeld ? "" : "it restarts or "}you undo the drain.`,
    (id, isHeld) => `在${isHeld ? "" : "重启或"}撤销排空之前，${id} 不再接收新的调用、消息和任务。`,
  ],
  hold: ["Keep it drained across restarts", "重启后仍保持排空"],
  held: ["Held", "保持中"],
  partlyDrained: ["Partly drained", "部分排空"],
  drainDone: [(id: string) => `Started to drain ${id}`, (id) => `已开始排空 ${id}`],
  cacheTime: ["Callers' cache time (s)", "调用方缓存时间（秒）"],
  cacheTimeHint: ["The default is 2 s for SOFARPC, 7 s for Dubbo, and otherwise 35 s.", "SOFARPC 默认为 2 秒，Dubbo 默认为 7 秒，其他默认为 35 秒。"],
  warmUp: ["Warm-up (s)", "预热时间（秒）"],
  warmUpHint: ["The weight rises over this time after the restart.", "重启后权重在此时间内逐步升高。"],
  forceDrain: ["Drain it although no other instance can take over", "即使没有其他实例可以接替，仍然排空"],
  drainStarted: ["Drain started", "排空开始时间"],
  waitingFor: ["Waiting for", "正在等待"],
  remaining: ["Remaining", "剩余"],
  seconds: [(count: number) => `${count} s`, (count) => `${count} 秒`],
  canStop: ["The process can be stopped.", "现在可以停止该进程。"],
  undo: ["Undo drain", "撤销排空"],
  undoEffect: [(id: string) => `${id} receives work again.`, (id) => `${id} 将重新接收工作。`],
  undone: [(id: string) => `Undid the drain of ${id}`, (id) => `已撤销 ${id} 的排空`],

  lanes: ["Lanes", "泳道"],
  lanesSubtitle: ["A lane sends chosen requests to chosen instances", "泳道将选定的请求发送到选定的实例"],
  noLanes: ["There are no lanes", "没有泳道"],
  createLane: ["Create lane", "创建泳道"],
  editLane: [(name: string) => `Edit the lane ${name}`, (name) => `编辑泳道 ${name}`],
  saved: [(name: string) => `Saved ${name}`, (name) => `已保存 ${name}`],
  invalidName: [
    "Use up to 32 lower-case letters, digits and hyphens. The name “base” is reserved.",
    "最多 32 个小写字母、数字或连字符，且不能为“base”。",
  ],
  selectors: ["Member selectors", "成员选择器"],
  selectorsHint: [
    "One per line: an address, ADDRESS:PORT, a network, or labels such as version=v2.",
    "每行一个：地址、地址:端口、网段，或 version=v2 这样的标签。",
  ],
  entry: ["Entry rule", "入口规则"],
  entryName: ["Header, cookie or claim", "请求头、Cookie 或 Claim 名称"],
  values: ["Values", "取值"],
  onePerLine: ["One per line.", "每行一个。"],
  percent: ["Percentage", "百分比"],
  percentHint: ["The share of all other values that enter the lane.", "其他取值中进入泳道的比例。"],
  share: [(percent: number) => `${percent}% of all values`, (percent) => `全部取值的 ${percent}%`],
  strict: ["Strict", "严格模式"],
  strictHint: ["A call that no member can serve fails instead of going to the base.", "没有成员可以处理的调用将失败，而不是回退到基线。"],
  sharesQueues: ["Share queues with the base", "与基线共同消费队列"],
  jobs: ["Jobs", "任务"],
  jobsHint: ["The IDs or names of the jobs that run in the lane, one per line.", "在泳道中运行的任务 ID 或名称，每行一个。"],
  abortWhen: ["Abort condition", "自动中止条件"],
  abortWhenHint: ["A PromQL expression. The lane is aborted as soon as it has a result.", "PromQL 表达式。一旦有结果，泳道即被中止。"],
  changed: ["Changed", "修改时间"],
  members: ["Members", "成员"],
  noMembers: ["No member is connected", "没有已连接的成员"],

  traffic: ["Calls in the last minute", "最近一分钟的调用"],
  base: ["Base", "基线"],
  requests: ["Requests", "请求数"],
  fallbacks: ["Fell back to the base", "回落到基线"],
  errors: ["Errors", "错误数"],
  errorRate: ["Error rate", "错误率"],
  median: ["Median latency", "延迟中位数"],
  p99: ["P99 latency", "P99 延迟"],
  atMost: [(ms: number) => `≤ ${ms} ms`, (ms) => `≤ ${ms} 毫秒`],
  aboveLastBucket: ["> 5 s", "> 5 秒"],

  promote: ["Promote", "转为基线"],
  promoteEffect: [
    (name: string) => `The members of ${name} join the base and receive its traffic. They keep the lane's gray configurations.`,
    (name) => `${name} 的成员将加入基线并接收基线流量，同时保留泳道的灰度配置。`,
  ],
  promoted: [(name: string) => `Promoted ${name}`, (name) => `${name} 已转为基线`],
  abort: ["Abort", "中止"],
  abortEffect: [
    (name: string) => `No request enters ${name}, and its members receive no work. An aborted lane cannot be resumed.`,
    (name) => `请求不再进入 ${name}，其成员不再接收任何工作。中止的泳道无法恢复。`,
  ],
  aborted: [(name: string) => `Aborted ${name}`, (name) => `已中止 ${name}`],
  abortedBecause: ["The abort condition was met:", "已满足自动中止条件："],
  deleteEffect: [(name: string) => `The lane ${name} is deleted.`, (name) => `将删除泳道 ${name}。`],
  forceDelete: ["Delete it although its members then receive the base's traffic and configuration", "即使其成员随后会接收基线的流量和配置，仍然删除"],
  forceSave: ["Save it although the base then has no instance of a service", "即使基线中某个服务将没有实例，仍然保存"],
  deleted: [(name: string) => `Deleted ${name}`, (name) => `已删除 ${name}`],

  zoneAffinity: ["Zone affinity", "同可用区优先"],
  preferZone: ["Prefer the caller's zone", "优先调用同可用区的实例"],
  zoneShare: ["Minimum share (%)", "最低占比（%）"],
  zoneShareHint: [
    "A zone with a smaller share of a service's healthy instances also calls the other zones.",
    "某可用区的健康实例占比低于此值时，也会调用其他可用区。",
  ],
  networks: ["Networks", "网段"],
  networksHint: ["For instances without the label zone. One per line, such as east=10.1.0.0/16.", "用于没有 zone 标签的实例。每行一个，如 east=10.1.0.0/16。"],
  invalidNetworks: ["Each line must have the form ZONE=NETWORK.", "每行的格式必须为 可用区=网段。"],
  zoneAffinitySaved: ["Saved the zone affinity", "已保存同可用区优先设置"],
});

export const connectionKinds = defineMessages({
  registration: ["Registration", "服务注册"],
  discovery: ["Discovery", "服务订阅"],
  configuration: ["Configuration", "配置"],
  consumer: ["Consumer", "消费者"],
  executor: ["Executor", "执行器"],
  transactions: ["Transactions", "事务"],
});

export const drainStates = defineMessages({
  draining: ["Draining", "排空中"],
  drained: ["Drained", "已排空"],
  stopped: ["Stopped", "已停止"],
  warming_up: ["Warming up", "预热中"],
});

export const waitKinds = defineMessages({
  node: ["A node's confirmation", "节点确认"],
  pushes: ["Subscribers' acknowledgements", "订阅者确认"],
  messages: ["Queues and messages", "队列和消息"],
  jobs: ["Running jobs", "运行中的任务"],
  transactions: ["Open transactions", "未结束的事务"],
  caller_caches: ["Callers' caches", "调用方缓存"],
});

export const laneStates = defineMessages({
  active: ["Active", "生效中"],
  promoted: ["Promoted", "已转为基线"],
  aborted: ["Aborted", "已中止"],
});

export const entrySources = defineMessages({
  header: ["Header", "请求头"],
  cookie: ["Cookie", "Cookie"],
  claim: ["Token claim", "令牌 Claim"],
  address: ["Client address", "客户端地址"],
  none: ["None", "无"],
});
