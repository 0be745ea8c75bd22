package harness;

import static harness.Check.expect;

import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/** Runs commands of RocketMQ's `mqadmin` and checks their output. */
public final class MqAdmin {
    public static void main(String[] args) throws Exception {
        Check check = new Check(args);
        String namesrv = check.option("--namesrv", "127.0.0.1:9876");
        String broker = check.option("--broker", "127.0.0.1:10911");
        String topic = "admin-" + Check.RUN;
        String group = "admin-group-" + Check.RUN;
        String[][] before = {
            {"updateTopic -b " + broker + " -t " + topic + " -r 2 -w 2", "success"},
            {"updateSubGroup -b " + broker + " -g " + group, "success"},
            {"clusterList", "DefaultCluster"},
            {"topicList", topic},
            {"getBrokerConfig -b " + broker, "messageDelayLevel"},
            {"getNamesrvConfig", "listenPort"},
            {"brokerStatus -b " + broker, "putTps"},
            {"topicRoute -t " + topic, "\"readQueueNums\":2"},
        };
        String[][] after = {
            {"topicStatus -t " + topic, "diwan"},
            {"queryMsgByKey -t " + topic + " -k order-17", "0"},
            {"consumeMessage -t " + topic + " -g " + group + " -c 10", "MSGID"},
            {"resetOffsetByTime -g " + group + " -t " + topic + " -s 0", topic},
            {"consumerProgress -g " + group, "Diff Total"},
            {"brokerConsumeStats -b " + broker, "Diff Total"},
            {"statsAll -t " + topic, group},
            {"queryCq -t " + topic + " -q 0 -i 0 -b " + broker, ", min: 0"},
            {"deleteSubGroup -b " + broker + " -g " + group, "success"},
            {"deleteTopic -c DefaultCluster -t " + topic, "success"},
        };
        for (String[] command : before) {
            check.scenario(command[0].split(" ")[0], () -> run(namesrv, command[0], command[1]));
        }
        check.scenario("send", () -> {
            DefaultMQProducer producer = new DefaultMQProducer("admin-producer-" + Check.RUN);
            producer.setNamesrvAddr(namesrv);
            producer.start();
            String id = producer.send(new Message(topic, "tag", "order-17", "body".getBytes(StandardCharsets.UTF_8))).getMsgId();
            producer.shutdown();
            return run(namesrv, "queryMsgById -t " + topic + " -i " + id, "order-17");
        });
        // Clients send their traces in batches, after several seconds.
        if (check.option("--trace", "false").equals("true")) {
            check.scenario("queryMsgTraceById", () -> trace(namesrv, broker, topic));
        }
        for (String[] command : after) {
            check.scenario(command[0].split(" ")[0], () -> run(namesrv, command[0], command[1]));
        }
        check.end();
    }

    /** Sends and consumes a message with tracing, and finds the records of both clients. */
    private static String trace(String namesrv, String broker, String topic) throws Exception {
        String sender = "trace-p-" + Check.RUN;
        String receiver = "trace-c-" + Check.RUN;
        DefaultMQProducer producer = new DefaultMQProducer(sender, true, null);
        producer.setNamesrvAddr(namesrv);
        producer.start();
        String id = producer.send(new Message(topic, "traced", "body".getBytes(StandardCharsets.UTF_8))).getMsgId();
        CountDownLatch consumed = new CountDownLatch(1);
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(receiver, true, null);
        consumer.setNamesrvAddr(namesrv);
        consumer.subscribe(topic, "traced");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            consumed.countDown();
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        expect(consumed.await(60, TimeUnit.SECONDS), () -> "the message was not consumed");
        String query = "queryMsgTraceById -i " + id;
        Check.await(60, () -> {
            String trace = output(namesrv, query);
            return trace.contains(sender) && trace.contains(receiver);
        }, () -> "incomplete trace: " + output(namesrv, query));
        run(namesrv, "producer -b " + broker, sender);
        run(namesrv, "consumerConnection -g " + receiver, "traced");
        producer.shutdown();
        consumer.shutdown();
        return run(namesrv, query, receiver);
    }

    private static String run(String namesrv, String command, String wanted) {
        String text = output(namesrv, command);
        expect(text.contains(wanted), () -> "no " + wanted + " in " + Arrays.toString(text.split("\n")));
        return text.lines().filter(line -> line.contains(wanted)).findFirst().orElse("").strip();
    }

    private static String output(String namesrv, String command) {
        PrintStream before = System.out;
        ByteArrayOutputStream printed = new ByteArrayOutputStream();
        System.setOut(new PrintStream(printed, true, StandardCharsets.UTF_8));
        try {
            String[] words = (command + " -n " + namesrv).split(" ");
            MQAdminStartup.main0(words, null);
        } finally {
            System.setOut(before);
        }
        return printed.toString(StandardCharsets.UTF_8);
    }
}
