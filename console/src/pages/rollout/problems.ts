// Translations of `LaneStatus.problems`. The English messages are in `LaneStatus.warnings`.

import type { LaneProblem, LaneProblemKind } from "../../lib/api";

export const CHINESE_PROBLEMS: Record<LaneProblemKind, (problem: LaneProblem) => string> = {
  missing_node: ({ subject }) => `节点 ${subject} 没有上报其客户端。`,
  lagging_node: ({ subject }) => `节点 ${subject} 尚未应用该泳道。`,
  empty_base: ({ subject }) => `基线中没有 ${subject} 的实例。`,
  unknown_subscribers: ({ subject }) => `成员从 ${subject} 连接。那里的 SOFARPC 等订阅方没有自己的地址，因此会调用基线。`,
  shared_address: ({ subject }) => `多个进程共用 ${subject}，只有匹配选择器的连接属于该泳道。`,
  two_lanes: ({ subject }) => `${subject} 同时属于两个泳道，因此不会收到任何工作。`,
  unselected_configuration: ({ subject }) => `${subject} 可能以基线的配置启动。请按地址选择它，或给它的配置客户端加上标签。`,
  started_outside_lane: ({ subject }) => `${subject} 在成为成员之前就已启动，可能仍在使用基线的配置，请重启它。`,
  registered_elsewhere: ({ subject, detail }) => `${subject} 是从 ${detail} 注册的。只有选择器匹配它在那里的客户端时，它才会获得泳道的配置。`,
  no_configuration_client: ({ subject }) => `${subject} 没有带其地址或名称的已连接配置客户端，可能没有获得泳道的配置。`,
  missing_job: ({ subject }) => `任务 ${subject} 不存在。`,
  no_gateway: () => "没有正在运行的托管代理或带有 Starter 的网关，入口规则不会生效。",
  condition_without_data: ({ subject }) => `中止条件中的 ${subject} 没有数据。`,
  invalid_condition: ({ detail }) => `无法计算中止条件：${detail}`,
  ignored_namespace: ({ subject }) => `命名空间和分组 ${subject} 中没有成员，来自它的调用未被统计。`,
  denied_caller: ({ subject }) => `${subject} 的账号没有注册该服务的权限，来自它的调用未被统计。`,
  only_fallbacks: ({ subject }) => `没有请求到达成员，${subject} 个请求回落到了基线。`,
};
