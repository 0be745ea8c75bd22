// A minimal client of RocketMQ's remoting protocol, with JSON headers.
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";
import { after } from "node:test";

const CODES = { send: 10, queryOffset: 14, updateOffset: 15, heartbeat: 34, sendBack: 36 };

export async function connectBroker(node) {
  const socket = connect(10911, node.host).on("error", () => {});
  await once(socket, "connect");
  after(() => socket.destroy());
  const pending = new Map();
  let received = Buffer.alloc(0);
  socket.on("data", (bytes) => {
    received = Buffer.concat([received, bytes]);
    while (received.length >= 4 && received.length >= 4 + received.readUInt32BE(0)) {
      // The broker's own requests, such as notices of rebalancing, are ignored.
      const header = received[4] === 0 ? JSON.parse(received.subarray(8, 8 + received.readUIntBE(5, 3))) : {};
      if (header.flag & 1) pending.get(header.opaque)(header);
      received = received.subarray(4 + received.readUInt32BE(0));
    }
  });

  async function call(name, fields, body = Buffer.alloc(0)) {
    const opaque = pending.size;
    const extFields = Object.fromEntries(Object.entries(fields).map(([key, value]) => [key, String(value)]));
    const header = Buffer.from(JSON.stringify({ code: CODES[name], language: "JAVA", version: 453, opaque, flag: 0, extFields }));
    const lengths = Buffer.alloc(8);
    lengths.writeUInt32BE(4 + header.length + body.length);
    lengths.writeUInt32BE(header.length, 4);
    socket.write(Buffer.concat([lengths, header, body]));
    const response = await new Promise((resolve) => pending.set(opaque, resolve));
    assert.equal(response.code, 0, `${name}: ${response.remark}`);
    return response.extFields;
  }

  return {
    /** Sends a message to queue 0, and returns its offset ID. */
    async send(topic, body, properties = {}) {
      const encoded = Object.entries(properties).map(([key, value]) => `${key}\u0001${value}\u0002`).join("");
      const fields = { producerGroup: "test", topic, defaultTopic: "TBW102", defaultTopicQueueNums: 4, queueId: 0, sysFlag: 0, flag: 0 };
      return (await call("send", { ...fields, bornTimestamp: Date.now(), properties: encoded }, Buffer.from(body))).msgId;
    },
    subscribe(groupName, topic, { clientID = "10.0.0.7@1", subString = "*" } = {}) {
      const subscriptionDataSet = [{ topic, subString, expressionType: "TAG", tagsSet: [], codeSet: [], subVersion: 1 }];
      const consumer = { groupName, consumeType: "CONSUME_PASSIVELY", messageModel: "CLUSTERING", subscriptionDataSet };
      return call("heartbeat", {}, Buffer.from(JSON.stringify({ clientID, consumerDataSet: [consumer], producerDataSet: [] })));
    },
    commit: (consumerGroup, topic, commitOffset) => call("updateOffset", { consumerGroup, topic, queueId: 0, commitOffset }),
    offset: async (consumerGroup, topic) => Number((await call("queryOffset", { consumerGroup, topic, queueId: 0 })).offset),
    /** Moves a message to the dead letters of a group. The last 16 digits of an offset ID are the position in the log. */
    reject: (group, originTopic, id) => call("sendBack", { group, originTopic, offset: BigInt(`0x${id.slice(-16)}`), delayLevel: -1, originMsgId: id }),
  };
}
