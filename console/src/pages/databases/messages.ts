import { defineMessages, plural } from "../../lib";

export const m = defineMessages({
  title: ["Database proxies", "数据库代理"],
  subtitle: ["Proxies that store their decisions and rules in this cluster", "在本集群中保存事务决议和规则的代理"],
  empty: ["No database proxy is connected", "没有已连接的数据库代理"],
  emptyHint: ["Start one with diwan db --config FILE --cluster NODE.", "使用 diwan db --config FILE --cluster NODE 启动代理。"],

  proxy: ["Proxy", "代理"],
  running: ["Running", "运行中"],
  degraded: ["Degraded", "部分不可用"],
  warning: ["Warning", "警告"],
  stopped: ["Stopped", "已停止"],
  epoch: ["Rules version", "规则版本"],
  clients: ["Clients", "客户端"],
  reported: ["Last report", "最近上报"],

  moveOf: [(database: string) => `Move of ${database}`, (database) => `${database} 的迁移`],
  movePhase: ["Phase", "阶段"],
  tablesInUse: ["Clients use", "客户端正在使用"],
  oldTables: ["The old tables", "旧表"],
  newTables: ["The new tables", "新表"],
  progress: ["Progress", "进度"],
  rowsOf: [
    (done: string, total: string, share: string) => `${done} of about ${total} rows (${share})`,
    (done, total, share) => `${done} 行，共约 ${total} 行（${share}）`,
  ],
  timeLeft: ["Time left", "预计剩余时间"],
  moveLag: ["Lag of the copy", "复制延迟"],
  deferredRows: ["Deferred rows", "待重试的行"],
  waitingFor: [(cause: string) => `The copy waits for ${cause}`, (cause) => `复制正在等待：${cause}`],
  verified: ["Last verification", "最近一次校验"],
  notVerified: ["None since the last copy", "上次复制后尚未校验"],
  equal: ["All rows were equal", "所有行一致"],
  differences: [(count: number) => `${plural(count, "row")} differed`, (count) => `${count} 行不一致`],

  sources: ["Data sources", "数据源"],
  role: ["Role", "角色"],
  primary: ["Primary", "主库"],
  replica: ["Replica", "从库"],
  healthy: ["Healthy", "健康"],
  unreachable: ["Unreachable", "无法连接"],
  notWritable: ["Not writable", "不可写"],
  notReplicating: ["Not replicating", "复制已停止"],
  lagging: ["Lagging", "复制延迟"],
  lag: ["Lag (s)", "延迟（秒）"],
  connections: ["Connections in use", "使用中的连接"],

  transactions: ["Unfinished transactions", "未完成的事务"],
  transaction: ["Transaction", "事务"],
  noTransactions: ["No transaction is unfinished", "没有未完成的事务"],

  shapes: ["Costliest statements", "耗时最多的语句"],
  statement: ["Statement", "语句"],
  calls: ["Calls", "调用次数"],
  errors: ["Errors", "错误数"],
  totalTime: ["Total time", "总耗时"],
  meanTime: ["Mean time", "平均耗时"],
  shardsPerCall: ["Shards per call", "每次访问的分片数"],
  copiedRows: ["Copied rows", "复制的行数"],
  noStatements: ["No statement has run", "尚未执行任何语句"],

  slow: ["Slow statements", "慢语句"],
  user: ["User", "用户"],
  finished: ["Finished", "结束时间"],
  time: ["Time", "耗时"],
  shards: ["Shards", "分片数"],
  noSlowStatements: ["No statement was slow", "没有慢语句"],
});

export const transactionStates = defineMessages({
  open: ["Undecided", "未决议"],
  committing: ["Committing", "提交中"],
  ending: ["In recovery", "恢复中"],
  elsewhere: ["Owned by another proxy", "属于其他代理"],
  foreign: ["Needs an operator", "需要人工处理"],
});

export const movePhases = defineMessages({
  starting: ["Starting", "启动中"],
  copying: ["Copying rows", "复制存量数据"],
  following: ["Copying changes", "同步增量变更"],
  verifying: ["Verifying", "校验中"],
  stopped: ["Stopped", "已停止"],
});
