// Translations of `ApiError.reason`. A function receives `ApiError.args`. An error without a reason is translated by its code.

import type { Reason } from "./api";
import { defineMessages } from "./i18n.svelte";

type Args = Record<string, string>;

/** Chinese names of the values of the arguments `kind` and `field`. */
const NOUNS: Record<string, string> = {
  configuration: "配置",
  release: "版本",
  proposal: "变更申请",
  namespace: "命名空间",
  group: "分组",
  data_id: "Data ID",
  service: "服务",
  instance: "实例",
  weight: "权重",
  metadata: "元数据",
  lane: "泳道",
  job: "任务",
  run: "调度记录",
  app: "执行器",
  handler: "JobHandler",
  topic: "主题",
  "consumer group": "消费者组",
  message: "消息",
  transaction: "事务",
  saga: "Saga 实例",
  "saga definition": "状态机",
  trace: "链路",
  user: "用户",
  name: "名称",
  description: "描述",
  file: "文件",
  "rule file": "规则文件",
  receiver: "通知渠道",
  machine: "状态机",
  key: "访问密钥",
  cluster: "集群",
  application: "应用",
};

const english = (word = "") => word.replace("data_id", "data ID").replaceAll("_", " ");
const chinese = (word = "") => (Object.hasOwn(NOUNS, word) ? NOUNS[word] : word);

export const reasons = defineMessages({
  syntax_error: [
    (a: Args) => `The content is not valid ${a.format?.toUpperCase()}: line ${a.line}, column ${a.column}.`,
    (a) => `内容不是有效的 ${a.format?.toUpperCase()}：第 ${a.line} 行，第 ${a.column} 列。`,
  ],
  edit_conflict: ["The object was changed after you opened it. Nothing was saved.", "该对象在您打开后已被修改，本次更改未保存。"],
  already_exists: [(a: Args) => `The ${english(a.kind)} ${a.name} already exists.`, (a) => `${chinese(a.kind)} ${a.name} 已存在。`],
  object_not_found: [(a: Args) => `The ${english(a.kind)} ${a.name} does not exist.`, (a) => `${chinese(a.kind)} ${a.name} 不存在。`],
  invalid_name: [(a: Args) => `The ${english(a.field)} is invalid.`, (a) => `“${chinese(a.field)}”无效。`],
  missing_field: [(a: Args) => `The field “${english(a.field)}” is required.`, (a) => `“${chinese(a.field)}”为必填项。`],
  invalid_field: [(a: Args) => `The field “${english(a.field)}” has an invalid value.`, (a) => `“${chinese(a.field)}”的值无效。`],
  invalid_cron: ["The cron expression is invalid.", "Cron 表达式无效。"],
  unknown_time_zone: [(a: Args) => `The time zone ${a.zone} is unknown. Use a name such as Asia/Shanghai.`, (a) => `未知的时区 ${a.zone}。请使用 Asia/Shanghai 这样的名称。`],
  never_due: ["The schedule has no fire time in the future.", "该调度配置在未来不会触发。"],
  job_cycle: [(a: Args) => `The child jobs would trigger ${a.name} again.`, (a) => `子任务会再次触发 ${a.name}，形成循环。`],
  run_finished: [(a: Args) => `Run ${a.id} has already finished.`, (a) => `调度记录 ${a.id} 已结束。`],
  invalid_rule: [
    (a: Args) => `Rule ${Number(a.index) + 1} of the kind ${a.kind} is invalid.`,
    (a) => `第 ${Number(a.index) + 1} 条 ${a.kind} 规则无效。`,
  ],
  flow_id_in_use: [(a: Args) => `${a.owner} already uses the flow ID ${a.flow_id}.`, (a) => `Flow ID ${a.flow_id} 已被 ${a.owner} 使用。`],
  invalid_query: ["The query is invalid.", "查询语句无效。"],
  namespace_not_empty: [
    (a: Args) => `The namespace ${a.name} still has configurations (${a.count}). Delete them first.`,
    (a) => `命名空间 ${a.name} 中还有 ${a.count} 个配置，请先删除。`,
  ],
  no_instance: [(a: Args) => `${a.name} has no instance that can be called.`, (a) => `${a.name} 没有可调用的实例。`],
  call_failed: ["The method could not be called.", "方法调用失败。"],
  weak_password: [(a: Args) => `The password must have at least ${a.length_min} characters.`, (a) => `密码至少需要 ${a.length_min} 个字符。`],
  wrong_password: ["The current password is wrong.", "当前密码错误。"],
  last_admin: [(a: Args) => `${a.name} is the only administrator.`, (a) => `${a.name} 是唯一的管理员。`],
  approval_required: [
    (a: Args) => `The namespace ${a.namespace} is protected. A second user must approve this change.`,
    (a) => `命名空间 ${a.namespace} 受保护，此变更需要另一位用户审批。`,
  ],
  own_proposal: ["You cannot approve your own change.", "不能审批自己提交的变更。"],
  last_instance: [(a: Args) => `No other instance can take over ${a.names}.`, (a) => `没有其他实例可以接替 ${a.names}。`],
  lane_has_members: [(a: Args) => `The lane ${a.name} has running members (${a.count}).`, (a) => `泳道 ${a.name} 还有 ${a.count} 个运行中的成员。`],
}) satisfies Record<Reason, unknown>;
