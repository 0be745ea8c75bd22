package harness;

import static harness.Check.await;
import static harness.Check.expect;

import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * Sends and consumes messages of every kind while interop/check-mq-migration replaces the broker.
 *
 * <p>The script controls it with files in --control: "pause" stops the ordered producer, which confirms with
 * "NAME.paused", and "stop" ends the run. The topics and groups are NAME-mixed and NAME-ordered. The group
 * NAME-broadcast also reads NAME-mixed.
 */
public final class Migration {
    private static final List<String> KINDS = List.of("normal", "ordered", "level", "timer", "transaction", "retried");
    private static final int ORDER_KEYS = 5;
    private static final int BROADCAST_WARM_UP_MESSAGES = 200;
    /** Client 5.5 fails to start if its first route query fails. The default of 3 s is short on a loaded host. */
    private static final int REQUEST_TIMEOUT_MS = 30_000;

    /** The broker that has acknowledged each message. A body is "KIND NUMBER". */
    private final Map<String, String> acknowledged = new ConcurrentHashMap<>();
    private final Set<String> consumed = ConcurrentHashMap.newKeySet();
    private final Set<String> broadcast = ConcurrentHashMap.newKeySet();
    private final Map<Integer, Integer> lastOfKey = new ConcurrentHashMap<>();
    private final Set<String> violations = ConcurrentHashMap.newKeySet();
    private final AtomicInteger duplicates = new AtomicInteger();
    private final AtomicInteger failedSends = new AtomicInteger();
    private final String name;
    private final String namesrv;
    private final Path control;
    private final RPCHook signer;
    private final TransactionMQProducer producer;

    private Migration(Check check) {
        name = check.option("--name", "shop");
        namesrv = check.option("--namesrv", "127.0.0.1:9876");
        control = Path.of(check.option("--control", "."));
        signer = new AclClientRPCHook(new SessionCredentials(check.option("--key", ""), check.option("--secret", "")));
        producer = new TransactionMQProducer(name + "-producer", signer);
    }

    public static void main(String[] args) {
        Check check = new Check(args);
        check.scenario("migration", () -> new Migration(check).run());
        check.end();
    }

    private String run() throws Exception {
        startProducer();
        startConsumers();
        startBroadcastConsumer();
        List<Thread> threads = new ArrayList<>();
        KINDS.forEach(kind -> threads.add(new Thread(() -> produce(kind))));
        threads.forEach(Thread::start);
        await(120, () -> KINDS.stream().allMatch(kind -> consumed.stream().anyMatch(it -> it.startsWith(kind))),
            () -> "not every kind of message arrived before the migration");
        // A broadcasting consumer starts at the end of each queue, so it need not receive the messages up to here.
        await(120, () -> broadcast.size() > BROADCAST_WARM_UP_MESSAGES, () -> "the broadcasting consumer did not start");
        broadcast.addAll(acknowledged.keySet());
        Files.writeString(control.resolve(name + ".running"), "");
        for (Thread thread : threads) {
            thread.join();
        }
        await(150, () -> lost().isEmpty(), () -> "acknowledged messages are lost: " + lost());
        expect(violations.isEmpty(), violations::toString);
        Map<String, Map<String, Integer>> counts = new TreeMap<>();
        acknowledged.forEach((body, broker) -> counts.computeIfAbsent(body.split(" ")[0], kind -> new TreeMap<>())
            .merge(broker, 1, Integer::sum));
        expect(KINDS.stream().allMatch(kind -> counts.get(kind).size() == 2), () -> "a kind used one broker only: " + counts);
        return acknowledged.size() + " acknowledged, none lost, " + duplicates + " duplicates, " + failedSends
            + " failed sends; " + counts;
    }

    private Set<String> lost() {
        Set<String> lost = new TreeSet<>();
        acknowledged.forEach((body, broker) -> {
            if (!consumed.contains(body) && !isRolledBack(body)) {
                lost.add(body + " on " + broker);
            }
            if (body.startsWith("normal") && !broadcast.contains(body)) {
                lost.add("broadcast of " + body + " on " + broker);
            }
        });
        return lost;
    }

    private static String body(Message message) {
        return new String(message.getBody(), StandardCharsets.UTF_8);
    }

    private static int number(String body) {
        return Integer.parseInt(body.split(" ")[1]);
    }

    private static boolean isRolledBack(String body) {
        return body.startsWith("transaction") && number(body) % 5 == 0;
    }

    private void startProducer() throws Exception {
        producer.setNamesrvAddr(namesrv);
        producer.setPollNameServerInterval(5_000);
        producer.setMqClientApiTimeout(REQUEST_TIMEOUT_MS);
        producer.setTransactionListener(new TransactionListener() {
            /** Leaves every second transaction to the broker's check. */
            @Override
            public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
                return number(body(message)) % 2 == 0 ? LocalTransactionState.UNKNOW : outcome(message);
            }

            @Override
            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                return outcome(message);
            }

            private LocalTransactionState outcome(Message message) {
                return isRolledBack(body(message)) ? LocalTransactionState.ROLLBACK_MESSAGE : LocalTransactionState.COMMIT_MESSAGE;
            }
        });
        producer.start();
    }

    private DefaultMQPushConsumer consumer(String topic) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(topic, signer, new AllocateMessageQueueAveragely());
        consumer.setNamesrvAddr(namesrv);
        consumer.setPollNameServerInterval(5_000);
        consumer.setMqClientApiTimeout(REQUEST_TIMEOUT_MS);
        consumer.subscribe(topic, "*");
        return consumer;
    }

    private void startConsumers() throws Exception {
        DefaultMQPushConsumer mixed = consumer(name + "-mixed");
        mixed.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            MessageExt message = messages.get(0);
            if (body(message).startsWith("retried") && message.getReconsumeTimes() == 0) {
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            consume(body(message));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        mixed.start();
        DefaultMQPushConsumer ordered = consumer(name + "-ordered");
        ordered.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            String body = body(messages.get(0));
            if (consume(body)) {
                Integer last = lastOfKey.put(number(body) % ORDER_KEYS, number(body));
                if (last != null && last > number(body)) {
                    violations.add(body + " arrived after " + last);
                }
            }
            return ConsumeOrderlyStatus.SUCCESS;
        });
        ordered.start();
    }

    private void startBroadcastConsumer() throws Exception {
        DefaultMQPushConsumer consumer = consumer(name + "-mixed");
        consumer.setConsumerGroup(name + "-broadcast");
        // The enum MessageModel is in different packages in the clients 4 and 5.
        Class<?> model = consumer.getMessageModel().getClass();
        Method setModel = DefaultMQPushConsumer.class.getMethod("setMessageModel", model);
        setModel.invoke(consumer, model.getField("BROADCASTING").get(null));

        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(message -> broadcast.add(body(message)));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }

    /** Records a delivery, and returns whether it is the first one. */
    private boolean consume(String body) {
        if (isRolledBack(body)) {
            violations.add(body + " was rolled back");
        }
        boolean isFirst = consumed.add(body);
        duplicates.addAndGet(isFirst ? 0 : 1);
        return isFirst;
    }

    private void produce(String kind) {
        for (int number = 0; !Files.exists(control.resolve("stop")); ) {
            try {
                Thread.sleep(kind.equals("normal") ? 20 : 100);
                if (kind.equals("ordered") && Files.exists(control.resolve("pause"))) {
                    Files.writeString(control.resolve(name + ".paused"), "");
                    continue;
                }
                String body = kind + " " + number;
                SendResult result = send(kind, body, number);
                expect(result.getSendStatus() == SendStatus.SEND_OK, result::toString);
                // The followers of a Diwan cluster accept sends under additional names.
                acknowledged.put(body, result.getMessageQueue().getBrokerName().replaceAll("-\\d$", ""));
                number++;
            } catch (Exception | AssertionError e) {
                failedSends.incrementAndGet();
                System.err.println(kind + " " + number + ": " + e.toString().replace('\n', ' '));
            }
        }
    }

    private SendResult send(String kind, String body, int number) throws Exception {
        Message message = new Message(name + "-mixed", body.getBytes(StandardCharsets.UTF_8));
        switch (kind) {
            case "ordered":
                message.setTopic(name + "-ordered");
                return producer.send(message, (queues, it, key) -> queues.get((int) key % queues.size()), number % ORDER_KEYS);
            case "transaction":
                return producer.sendMessageInTransaction(message, null);
            case "level":
                message.setDelayTimeLevel(4);
                break;
            case "timer":
                // Client 4.9 has no setter for this property.
                MessageAccessor.putProperty(message, "TIMER_DELAY_SEC", "40");
                break;
            default:
        }
        return producer.send(message);
    }
}
