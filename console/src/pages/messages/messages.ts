import { defineMessages, formatNumber, plural } from "../../lib";

export const m = defineMessages({
  topicNotReadable: ["You may not read this topic", "您没有读取此主题的权限"],
  topics: ["Topics", "主题"],
  topic: ["Topic", "主题"],
  searchTopics: ["Search topics", "搜索主题"],
  noTopics: ["No topics found", "没有主题"],
  noTopicsHint: ["Create a topic, or let a producer create one with its first message.", "创建主题，或由生产者在发送第一条消息时自动创建。"],
  normalTopics: ["Normal", "普通"],
  systemTopics: ["Retry and dead letter", "重试与死信"],
  queues: ["Queues", "队列"],
  queuesHint: ["If you lower the number, the other queues stay readable.", "减少队列数后，其余队列仍可读取。"],
  reordering: [
    "A change of the number of queues moves keys to other queues, so new messages of a key can overtake its unconsumed ones. If the order matters, first stop the producers and let the consumers catch up.",
    "修改队列数会使 Key 改投到其他队列，因此同一个 Key 的新消息可能先于尚未消费的旧消息被消费。如果需要保证顺序，请先停止生产者，并等待消费者消费完堆积。",
  ],
  allBrokers: ["Extend the topic to all brokers", "将主题扩展到所有 Broker"],
  allBrokersHint: [(brokers: string) => `The topic has no queues on ${brokers}.`, (brokers) => `该主题在 ${brokers} 上没有队列。`],
  priorityHint: ["Each queue holds one priority level.", "每个队列对应一个优先级。"],
  mixedHint: ["Accepts all but priority messages.", "接受优先级消息以外的所有消息。"],
  messageType: ["Message type", "消息类型"],
  permission: ["Permission", "读写权限"],
  durability: ["Durability", "持久化"],
  keepHours: ["Retention (hours)", "保留时间（小时）"],
  keepHoursHint: ["If this is empty, the cluster's setting mq.keep_hours applies.", "留空则使用集群的 mq.keep_hours 设置。"],
  retention: [(hours: number) => `Retention: ${plural(hours, "hour")}`, (hours) => `保留 ${formatNumber(hours)} 小时`],
  storedMessages: ["Stored messages", "消息数"],
  createTopic: ["Create topic", "创建主题"],
  editTitle: [(name: string) => `Edit ${name}`, (name) => `编辑 ${name}`],
  invalidName: ["Use at most 127 letters, digits and the characters _ - % |.", "只能包含字母、数字和 _ - % |，最多 127 个字符。"],
  saved: [(name: string) => `Saved ${name}`, (name) => `已保存 ${name}`],
  deleteTopicEffect: [
    (name: string, count: number) => `This deletes the topic ${name} and its ${plural(count, "message")}. It cannot be undone.`,
    (name, count) => `将删除主题 ${name} 及其 ${formatNumber(count)} 条消息，且无法撤销。`,
  ],
  deleted: [(name: string) => `Deleted ${name}`, (name) => `已删除 ${name}`],
  broker: ["Broker", "Broker"],
  queue: ["Queue", "队列 ID"],
  minOffset: ["Min offset", "最小位点"],
  maxOffset: ["Max offset", "最大位点"],
  rate: ["Messages per second", "生产速率（条/秒）"],
  received: ["Received", "写入"],

  send: ["Send message", "发送消息"],
  sendTitle: [(topic: string) => `Send a message to ${topic}`, (topic) => `向 ${topic} 发送消息`],
  sendEffect: ["The topic's consumers will receive this message.", "该主题的消费者将收到这条消息。"],
  sent: [(id: string) => `Sent the message ${id}`, (id) => `已发送消息 ${id}`],
  body: ["Body", "消息体"],
  tag: ["Tag", "Tag"],
  key: ["Key", "Key"],
  delaySeconds: ["Delay (seconds)", "延时（秒）"],

  messages: ["Messages", "消息查询"],
  messageId: ["Message ID", "Message ID"],
  offsetId: ["Offset ID", "Offset ID"],
  findMessages: ["Find messages", "查找消息"],
  find: ["Find", "查询"],
  findHint: ["Enter a message ID, a key or a topic", "请输入 Message ID、Key 或主题"],
  noMessages: ["No messages found", "没有消息"],
  tail: ["Live tail", "实时跟踪"],
  newestOnly: [
    (count: number) => `Only the newest ${plural(count, "match", "matches")} are shown.`,
    (count) => `仅显示最新的 ${count} 条匹配消息。`,
  ],
  older: ["Show older messages", "查看更早的消息"],
  storedAt: ["Stored", "存储时间"],
  offset: ["Offset", "位点"],
  size: ["Size", "大小"],
  bornHost: ["Producer", "生产者地址"],
  attempts: ["Attempts", "投递次数"],
  retries: ["Retries", "重试次数"],
  originTopic: ["Original topic", "原主题"],
  properties: ["Properties", "消息属性"],
  value: ["Value", "值"],
  text: ["Text", "文本"],
  hex: ["Hex", "十六进制"],
  bodyFormat: ["Format of the body", "消息体格式"],
  bodyCut: [(size: string) => `Only the first ${size} are shown. Download the body to see all of it.`, (size) => `仅显示前 ${size}，请下载以查看完整内容。`],
  consumption: ["Consumption", "消费状态"],
  noReaders: ["No consumer group reads this topic", "没有消费者组订阅该主题"],
  waitsForTime: ["This delayed message is not due yet.", "这条延时消息尚未到投递时间。"],
  waitsForTransaction: ["This is a half message. Its transaction is undecided.", "这是一条半消息，其事务尚未提交或回滚。"],
  trace: ["Trace", "链路"],
  findTraces: ["Find traces", "查找链路"],
  delayed: ["Delayed messages", "延时消息"],
  dueAt: ["Delivery time", "投递时间"],
  noDelayed: ["No message is waiting for its delivery time", "没有等待投递的延时消息"],
  halfMessages: ["Half messages", "事务半消息"],
  checks: ["Status checks", "回查次数"],
  noHalfMessages: ["No transaction is undecided", "没有未决的事务消息"],

  groups: ["Consumer groups", "消费者组"],
  group: ["Consumer group", "消费者组"],
  searchGroups: ["Search consumer groups", "搜索消费者组"],
  noGroups: ["No consumer groups found", "没有消费者组"],
  noGroupsHint: ["A group appears when its first consumer connects.", "第一个消费者连接后，消费者组会自动出现。"],
  behind: ["With lag or dead letters", "有堆积或死信"],
  clients: ["Clients", "客户端"],
  lag: ["Lag", "堆积"],
  lagAge: ["Lag age", "堆积时长"],
  inFlight: ["In flight", "处理中"],
  deadLetters: ["Dead letters", "死信"],
  ordered: ["Ordered", "顺序消费"],
  enabled: ["Consumption enabled", "允许消费"],
  disabled: ["Disabled", "已禁用"],
  retriesMax: ["Maximum retries", "最大重试次数"],
  retriesMaxHint: ["After that, a message becomes a dead letter.", "超过后消息进入死信队列。"],
  createGroup: ["Create group", "创建消费者组"],
  deleteGroupEffect: [
    (name: string, lag: number) => `This deletes the consumer group ${name} and its offsets. It has ${plural(lag, "unconsumed message")}.`,
    (name, lag) => `将删除消费者组 ${name} 及其消费位点。该消费者组还有 ${formatNumber(lag)} 条消息未消费。`,
  ],
  progress: ["Progress", "消费进度"],
  noProgress: ["The group has no offsets", "该消费者组没有消费位点"],
  consumerOffset: ["Consumer offset", "消费位点"],
  owner: ["Lock holder or last reader", "锁持有者或最近拉取者"],
  clientId: ["Client ID", "客户端 ID"],
  language: ["Language", "语言"],
  subscriptions: ["Subscriptions", "订阅关系"],
  noClients: ["No consumer is connected", "没有已连接的消费者"],
  lagSize: ["Lag size", "堆积大小"],
  lagSizeHint: ["Estimated, on each node", "每个节点上的估算值"],
  diagnosis: ["Diagnosis", "诊断"],
  heldBytes: [(size: string) => `About ${size} of unconsumed messages`, (size) => `未消费的消息约 ${size}`],

  unsubscribe: ["Unsubscribe", "取消订阅"],
  unsubscribeEffect: [
    (group: string, topic: string, lag: number) =>
      `This deletes the offsets of the group ${group} in ${topic}, where it has ${plural(lag, "unconsumed message")}. The group then no longer keeps that topic's messages on the disk.`,
    (group, topic, lag) =>
      `将删除消费者组 ${group} 在 ${topic} 中的消费位点，其中还有 ${formatNumber(lag)} 条消息未消费。此后该主题的消息不再为该组保留。`,
  ],
  stillSubscribed: [
    (client: string) => `The consumer ${client} still subscribes to this topic. Stop it first.`,
    (client) => `消费者 ${client} 仍在订阅该主题，请先将其停止。`,
  ],
  unsubscribed: [(group: string) => `Removed the subscription of ${group}`, (group) => `已取消 ${group} 的订阅`],

  reset: ["Reset offset", "重置位点"],
  resetTitle: [(group: string) => `Reset the offset of ${group}`, (group) => `重置 ${group} 的消费位点`],
  resetTo: ["Reset to", "重置到"],
  toTime: ["A point in time", "指定时间"],
  toStart: ["The oldest message", "最早位点"],
  toEnd: ["The end (skip the lag)", "最新位点（跳过堆积）"],
  resetEffect: [
    (group: string, topic: string, repeated: number, skipped: number) =>
      `In ${topic}, the group ${group} will consume ${plural(repeated, "message")} again and skip ${plural(skipped, "message")}.`,
    (group, topic, repeated, skipped) =>
      `消费者组 ${group} 将在 ${topic} 中重复消费 ${formatNumber(repeated)} 条消息，跳过 ${formatNumber(skipped)} 条消息。`,
  ],
  currentOffset: ["Current offset", "当前位点"],
  newOffset: ["New offset", "新位点"],
  didReset: [(group: string) => `Reset the offset of ${group}`, (group) => `已重置 ${group} 的消费位点`],

  searchBodies: ["Search bodies", "搜索消息体"],
  noDeadLetters: ["No dead letters", "没有死信"],
  resend: ["Resend", "重新投递"],
  resendAll: ["Resend all", "全部重新投递"],
  resendEffect: [
    (count: number, group: string) => `The group ${group} will receive ${plural(count, "dead letter")} again.`,
    (count, group) => `将向消费者组 ${group} 重新投递 ${formatNumber(count)} 条死信。`,
  ],
  resent: [(count: number) => `Resent ${plural(count, "message")}`, (count) => `已重新投递 ${formatNumber(count)} 条消息`],
  drop: ["Drop", "丢弃"],
  dropAll: ["Drop all", "全部丢弃"],
  dropEffect: [
    (count: number, group: string) => `This deletes ${plural(count, "dead letter")} of the group ${group}. It cannot be undone.`,
    (count, group) => `将删除消费者组 ${group} 的 ${formatNumber(count)} 条死信，且无法撤销。`,
  ],
  dropped: [(count: number) => `Dropped ${plural(count, "message")}`, (count) => `已丢弃 ${formatNumber(count)} 条消息`],
});

export const messageTypes = defineMessages({
  MIXED: ["Any", "不限"],
  NORMAL: ["Normal", "普通消息"],
  FIFO: ["FIFO", "顺序消息"],
  DELAY: ["Delayed", "定时/延时消息"],
  TRANSACTION: ["Transactional", "事务消息"],
  PRIORITY: ["Priority", "优先级消息"],
});

/** The problem of each kind of finding. */
export const findingProblems = defineMessages({
  duplicate_client_id: ["Several consumers have the same client ID, so they read the same queues.", "多个消费者的客户端 ID 相同，因此它们读取相同的队列。"],
  different_subscriptions: [
    "The members subscribe differently, so messages are skipped or queues stay unread.",
    "组内成员的订阅关系不一致，因此有消息被跳过，或有队列无人读取。",
  ],
  no_consumer: ["The group has unconsumed messages, but no connected consumer subscribes to them.", "该组有未消费的消息，但没有已连接的消费者订阅它们。"],
  unread_queues: ["These queues have unconsumed messages, but no consumer has read them for a minute.", "这些队列有未消费的消息，但已有一分钟没有消费者读取。"],
  blocked_queue: ["An ordered queue waits for one message, whose listener fails or does not return.", "顺序队列被一条消息阻塞，监听器处理该消息时失败或一直未返回。"],
  unused_subscription: [
    "No consumer has named this topic for mq.unused_subscription_hours.",
    "在 mq.unused_subscription_hours 设定的时间内，没有消费者订阅过该主题。",
  ],
  held_messages: ["Messages that would otherwise be deleted stay on the disk for this group.", "本应删除的消息因该组尚未消费而仍保留在磁盘上。"],
});

export const findingRemedies = defineMessages({
  duplicate_client_id: ["Give each process its own instanceName, or remove that setting.", "请为每个进程设置不同的 instanceName，或删除该配置。"],
  different_subscriptions: [
    "Give all members the same topics and filters, or use a separate group for each application.",
    "请让所有成员使用相同的主题和过滤条件，或为每个应用使用单独的消费者组。",
  ],
  no_consumer: ["Start a consumer. If the group no longer needs the topic, unsubscribe it.", "请启动消费者。如果该组不再需要此主题，请取消订阅。"],
  unread_queues: [
    "A queue's last reader stops when its buffer is full: check its listener for a call that hangs or is slow. If there is no reader, check the members' subscriptions and allocation strategies.",
    "队列的最近拉取者在缓冲区满后会停止拉取，请检查其监听器中是否有卡住或很慢的调用。如果没有拉取者，请检查各成员的订阅关系和队列分配策略。",
  ],
  blocked_queue: [
    "Fix the listener or limit its retries. If it receives batches, a later message of the batch may be the cause. To give up this message, skip it.",
    "请修复监听器或限制其重试次数。如果监听器批量消费，原因也可能是同一批中靠后的消息。如果要放弃这条消息，请跳过它。",
  ],
  unused_subscription: [
    "If the group no longer needs the topic, unsubscribe it. Its offsets keep messages on the disk unless mq.release_unused_subscriptions is set.",
    "如果该组不再需要此主题，请取消订阅。除非设置了 mq.release_unused_subscriptions，否则其消费位点会使消息一直保留在磁盘上。",
  ],
  held_messages: ["Let the consumers catch up. To give up the messages, skip them.", "请让消费者消费完堆积。如果要放弃这些消息，请跳过它们。"],
});

/** RocketMQ's permission bits. */
export const permissions = defineMessages({
  6: ["Read and write", "读写"],
  4: ["Read only", "只读"],
  2: ["Write only", "只写"],
});

export const durabilities = defineMessages({
  quorum: ["Acknowledge after a majority has synced", "多数节点落盘后确认"],
  async: ["Acknowledge at the leader (may lose messages)", "Leader 收到即确认（可能丢消息）"],
});

export const deliveryStates = defineMessages({
  waiting: ["Not consumed yet", "未消费"],
  given: ["In flight", "处理中"],
  again: ["Retrying", "重试中"],
  consumed: ["Consumed", "已消费"],
  dead: ["Dead letter", "死信"],
});
