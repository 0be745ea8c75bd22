// Words that many pages use.

import { defineMessages } from "./i18n.svelte";

export const common = defineMessages({
  actions: ["Actions", "操作"],
  add: ["Add", "添加"],
  address: ["Address", "地址"],
  all: ["All", "全部"],
  application: ["Application", "应用"],
  cancel: ["Cancel", "取消"],
  close: ["Close", "关闭"],
  copy: ["Copy", "复制"],
  create: ["Create", "创建"],
  delete: ["Delete", "删除"],
  description: ["Description", "描述"],
  details: ["Details", "详情"],
  download: ["Download", "下载"],
  duration: ["Duration", "耗时"],
  edit: ["Edit", "编辑"],
  export: ["Export", "导出"],
  group: ["Group", "分组"],
  history: ["History", "操作记录"],
  import: ["Import", "导入"],
  loading: ["Loading…", "加载中…"],
  name: ["Name", "名称"],
  namespace: ["Namespace", "命名空间"],
  no: ["No", "否"],
  node: ["Node", "节点"],
  none: ["None", "无"],
  overview: ["Overview", "概览"],
  remove: ["Remove", "移除"],
  retry: ["Retry", "重试"],
  save: ["Save", "保存"],
  search: ["Search", "搜索"],
  status: ["Status", "状态"],
  time: ["Time", "时间"],
  type: ["Type", "类型"],
  user: ["User", "用户"],
  version: ["Version", "版本"],
  yes: ["Yes", "是"],
});

export const roleNames = defineMessages({
  viewer: ["Viewer", "只读用户"],
  operator: ["Operator", "运维人员"],
  admin: ["Administrator", "管理员"],
});

export const accessMessages = defineMessages({
  needsRole: [(role: string) => `Requires the role ${role}`, (role) => `需要“${role}”角色`],
  needsGrant: [(objects: string) => `Requires write access to ${objects}`, (objects) => `需要写权限：${objects}`],
});

export const scopeNames = defineMessages({
  config: ["configurations", "配置"],
  naming: ["services", "服务"],
  jobs: ["an application's jobs", "应用的任务"],
  rules: ["an application's rules", "应用的规则"],
  topics: ["topics", "主题"],
  groups: ["consumer groups", "消费者组"],
});
