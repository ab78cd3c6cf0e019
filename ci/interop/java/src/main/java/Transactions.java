import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.client.producer.TransactionSendResult;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Tests transactions that are resolved directly, by a check, and by another producer after a crash.
 *
 * The topic has one queue, so receiving a message proves that no unexpected message preceded it. Each body
 * encodes the outcome of its local transaction, and whether that outcome is initially unknown.
 */
final class Transactions {
    private static final int COUNT = 5;
    private static final String STORED = "the half message is stored";

    private final String group = "transactions" + Interop.run;
    private final String topic = "Transactions" + Interop.run;
    private final BlockingQueue<MessageExt> came = new LinkedBlockingQueue<>();
    private final BodyListener outcomes = new BodyListener();
    private TransactionMQProducer producer;

    void run() throws Exception {
        producer = member(group, outcomes);
        DefaultMQPushConsumer consumer = null;
        try {
            Interop.check("transactions: commit, roll back", this::decided);
            Later.awaitRoute(producer, topic);
            consumer = consumer();
            Interop.check("transactions: committed messages arrive", () -> mustReceive("commit"));
            Interop.check("transactions: unknown, then resolved by a check", this::checked);
            Interop.check("transactions: another producer takes over", this::orphaned);
            Interop.check("transactions: no other message arrives", this::nothingElse);
        } finally {
            producer.shutdown();
            if (consumer != null) {
                consumer.shutdown();
            }
        }
    }

    private void decided() throws Exception {
        for (int i = 0; i < COUNT; i++) {
            Interop.must(send("roll back-" + i) == LocalTransactionState.ROLLBACK_MESSAGE, "it is not rolled back");
            Interop.must(send("commit-" + i) == LocalTransactionState.COMMIT_MESSAGE, "it is not committed");
        }
    }

    private void checked() throws Exception {
        for (int i = 0; i < COUNT; i++) {
            send("unknown, roll back-" + i);
            send("unknown, commit-" + i);
        }
        mustReceive("unknown, commit");
        for (int i = 0; i < COUNT; i++) {
            // The first check returned UNKNOW, so the broker must have checked again.
            Interop.must(outcomes.asked("unknown, commit-" + i) >= 2, "the broker did not repeat the check");
        }
    }

    /** A second process sends a half message and is killed before it can commit. */
    private void orphaned() throws Exception {
        String java = System.getProperty("java.home") + "/bin/java";
        Process crashing = new ProcessBuilder(java, "-cp", System.getProperty("java.class.path"),
            "-Drocketmq.client.logLevel=ERROR",
            "-Drocketmq.client.logRoot=" + System.getProperty("rocketmq.client.logRoot", "logs"),
            "Transactions", Interop.namesrv, group, topic).redirectError(ProcessBuilder.Redirect.INHERIT).start();
        try {
            BufferedReader words = new BufferedReader(new InputStreamReader(crashing.getInputStream()));
            String word = words.readLine();
            Interop.must(STORED.equals(word), "the other producer printed " + word);
        } finally {
            crashing.destroyForcibly().waitFor();
        }
        Interop.must(next().equals("commit, orphaned"), "received an unexpected message");
    }

    /** Runs the producer that gets killed. It blocks in its local transaction. */
    public static void main(String[] args) throws Exception {
        Interop.namesrv = args[0];
        TransactionMQProducer crashing = member(args[1], new BodyListener() {
            @Override public LocalTransactionState executeLocalTransaction(Message message, Object none) {
                System.out.println(STORED);
                try {
                    Thread.sleep(Long.MAX_VALUE);
                } catch (InterruptedException neverMind) {
                    Thread.currentThread().interrupt();
                }
                return LocalTransactionState.UNKNOW;
            }
        });
        crashing.sendMessageInTransaction(message(args[2], "commit, orphaned"), null);
    }

    private void nothingElse() throws Exception {
        send("commit, the last");
        String last = next();
        Interop.must(last.equals("commit, the last"), "received the unexpected message " + last);
    }

    /** Asserts that COUNT messages of this kind arrive, each once and unchanged. */
    private void mustReceive(String kind) throws Exception {
        Set<String> expected = new TreeSet<>();
        List<String> bodies = new ArrayList<>();
        for (int i = 0; i < COUNT; i++) {
            expected.add(kind + "-" + i);
            bodies.add(next());
        }
        Collections.sort(bodies);
        Interop.must(bodies.equals(new ArrayList<>(expected)), "received: " + bodies);
    }

    private String next() throws Exception {
        MessageExt message = came.poll(Interop.WAIT_SECONDS, TimeUnit.SECONDS);
        Interop.must(message != null, "received no message; transaction checks: " + outcomes.asked);
        mustBeTheSame(message);
        return text(message);
    }

    private void mustBeTheSame(MessageExt message) {
        String body = text(message);
        Interop.must(topic.equals(message.getTopic()), "the topic of " + body + " is " + message.getTopic());
        Interop.must(("key-" + body).equals(message.getKeys()), "the keys of " + body + " are " + message.getKeys());
        Interop.must("TagA".equals(message.getTags()), "the tag of " + body + " is " + message.getTags());
        Interop.must("r\u00f6d".equals(message.getUserProperty("colour")), "properties: " + message.getProperties());
        String id = outcomes.ids.get(body);
        Interop.must(id == null || id.equals(message.getTransactionId()),
            "the transaction of " + body + " is " + message.getTransactionId() + " instead of " + id);
    }

    private LocalTransactionState send(String body) throws Exception {
        TransactionSendResult result = producer.sendMessageInTransaction(message(topic, body), null);
        Interop.must(result.getSendStatus() == SendStatus.SEND_OK, body + " got " + result);
        String id = result.getTransactionId();
        Interop.must(Interop.SERVER_IS_4 || outcomes.ids.get(body).equals(id), "the transaction of " + body + " is " + id);
        return result.getLocalTransactionState();
    }

    private DefaultMQPushConsumer consumer() throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("transactions-reader" + Interop.run);
        consumer.setNamesrvAddr(Interop.namesrv);
        consumer.setInstanceName("transactions-reader" + System.nanoTime());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setConsumeThreadMin(1);
        consumer.setConsumeThreadMax(1);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            came.addAll(messages);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        return consumer;
    }

    private static TransactionMQProducer member(String group, TransactionListener listener) throws Exception {
        TransactionMQProducer producer = new TransactionMQProducer(group);
        producer.setNamesrvAddr(Interop.namesrv);
        producer.setInstanceName(group + System.nanoTime());
        producer.setSendMsgTimeout(10000);
        producer.setDefaultTopicQueueNums(1);
        // The broker sends checks only to producers that have sent a heartbeat.
        producer.setHeartbeatBrokerInterval(1000);
        producer.setTransactionListener(listener);
        producer.start();
        return producer;
    }

    private static Message message(String topic, String body) {
        Message message = new Message(topic, "TagA", "key-" + body, body.getBytes(StandardCharsets.UTF_8));
        message.putUserProperty("colour", "r\u00f6d");
        return message;
    }

    private static String text(Message message) {
        return new String(message.getBody(), StandardCharsets.UTF_8);
    }

    /** A transaction listener that takes each outcome from the message body. */
    private static class BodyListener implements TransactionListener {
        /** The id of each local transaction, by message body. */
        final Map<String, String> ids = new ConcurrentHashMap<>();
        final Map<String, Integer> asked = new ConcurrentHashMap<>();

        int asked(String body) {
            return asked.getOrDefault(body, 0);
        }

        @Override public LocalTransactionState executeLocalTransaction(Message message, Object none) {
            ids.put(text(message), message.getTransactionId());
            return text(message).startsWith("unknown") ? LocalTransactionState.UNKNOW : outcome(message);
        }

        @Override public LocalTransactionState checkLocalTransaction(MessageExt message) {
            String body = text(message);
            String id = ids.get(body);
            if (id != null && !id.equals(message.getTransactionId())) {
                System.out.println("the check for " + body + " has transaction id " + message.getTransactionId() + " instead of " + id);
                return LocalTransactionState.ROLLBACK_MESSAGE;
            }
            int times = asked.merge(body, 1, Integer::sum);
            return body.startsWith("unknown") && times == 1 ? LocalTransactionState.UNKNOW : outcome(message);
        }

        private static LocalTransactionState outcome(Message message) {
            return text(message).contains("commit")
                ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.ROLLBACK_MESSAGE;
        }
    }
}
