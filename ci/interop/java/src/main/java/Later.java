import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * Tests delayed messages, retries and dead letters.
 *
 * The server needs the short delay levels of ci/interop/run. The checks mostly wait, so they run concurrently.
 * Early delivery is detected exactly, because each delay is measured from before its send began.
 */
final class Later {
    /** The first retry uses delay level 3, and the second uses level 4. */
    static final int FIRST_RETRY_MS = 1000;
    static final int SECOND_RETRY_MS = 2000;
    /** How long to wait for unexpected redeliveries. */
    static final int LINGER_MS = 1500;
    private static final long ELEVEN_YEARS_S = 11L * 366 * 86400;

    private final DefaultMQProducer producer;

    Later(DefaultMQProducer producer) {
        this.producer = producer;
    }

    /** One delivery, as the listener saw it. */
    static final class Delivery {
        final long at = System.currentTimeMillis();
        final int times;
        final MessageExt message;

        Delivery(MessageExt message) {
            this.message = message;
            // Copy the count, because the client increments it on the same object when it retries locally.
            times = message.getReconsumeTimes();
        }
    }

    /** The deliveries that a listener received, by body and in order. */
    static final class Deliveries {
        private final Map<String, List<Delivery>> byBody = new TreeMap<>();
        private final List<String> order = new ArrayList<>();

        synchronized void add(MessageExt message) {
            String body = new String(message.getBody(), StandardCharsets.UTF_8);
            byBody.computeIfAbsent(body, none -> new ArrayList<>()).add(new Delivery(message));
            order.add(body + "/" + message.getReconsumeTimes());
        }

        synchronized int count() {
            return order.size();
        }

        synchronized List<String> order() {
            return new ArrayList<>(order);
        }

        synchronized List<Delivery> of(String body) {
            return new ArrayList<>(byBody.getOrDefault(body, new ArrayList<>()));
        }

        void await(int expected) throws Exception {
            for (int i = 0; i < Interop.WAIT_SECONDS * 10 && count() < expected; i++) {
                Thread.sleep(100);
            }
            Interop.must(count() >= expected, count() + " of " + expected + " received: " + order());
            Thread.sleep(LINGER_MS);
            Interop.must(count() == expected, count() - expected + " more than " + expected + " received: " + order());
        }
    }

    void run() throws Exception {
        Map<String, Interop.Check> checks = new TreeMap<>();
        checks.put("delayed sends by level", this::byLevel);
        checks.put("a listener that fails twice", this::failsTwice);
        checks.put("a listener that always fails: dead letters", this::alwaysFails);
        checks.put("delayLevelWhenNextConsume -1: dead letter", this::deadAtOnce);
        checks.put("an orderly listener that suspends", this::orderly);
        if (Interop.IS_5 && !Interop.SERVER_IS_4) {
            checks.put("delayed sends by time", this::byTime);
            checks.put("a recalled message", this::recalled);
            checks.put("a time beyond the limit is rejected", this::refused);
        }
        List<Thread> threads = new ArrayList<>();
        checks.forEach((name, check) -> threads.add(new Thread(() -> Interop.check(name, check))));
        threads.forEach(Thread::start);
        for (Thread thread : threads) {
            thread.join();
        }
    }

    private void byLevel() throws Exception {
        String topic = topic("levels");
        Map<String, Long> due = new HashMap<>();
        // There are 18 levels, so 99 is treated as the highest.
        int[][] levels = {{99, 3000}, {18, 3000}, {2, 2000}, {1, 1000}};
        for (int[] level : levels) {
            for (int i = 0; i < 5; i++) {
                Message message = message(topic, "level" + level[0] + "-" + i);
                message.setDelayTimeLevel(level[0]);
                due.put(text(message), System.currentTimeMillis() + level[1]);
                send(message);
            }
        }
        mustArriveWhenDue(topic, due);
    }

    /** Tests the arbitrary delays of 5.x clients. It uses reflection because 4.9 lacks these methods. */
    private void byTime() throws Exception {
        String topic = topic("times");
        Map<String, Long> due = new HashMap<>();
        for (int i = 0; i < 5; i++) {
            long now = System.currentTimeMillis();
            due.put("ms-" + i, now + 1500 + i);
            send(timed(message(topic, "ms-" + i), "setDelayTimeMs", 1500 + i));
            due.put("s-" + i, now + 2000);
            send(timed(message(topic, "s-" + i), "setDelayTimeSec", 2));
            due.put("at-" + i, now + 2500 + i);
            send(timed(message(topic, "at-" + i), "setDeliverTimeMs", now + 2500 + i));
            due.put("past-" + i, now);
            send(timed(message(topic, "past-" + i), "setDeliverTimeMs", now - 5000));
        }
        mustArriveWhenDue(topic, due);
    }

    private void recalled() throws Exception {
        String topic = topic("recalled");
        SendResult sent = send(timed(message(topic, "recalled"), "setDelayTimeMs", 3000));
        send(timed(message(topic, "behind it"), "setDelayTimeMs", 4000));
        String handle = (String) SendResult.class.getMethod("getRecallHandle").invoke(sent);
        Interop.must(handle != null && !handle.isEmpty(), "the response has no recall handle");
        Object id = DefaultMQProducer.class.getMethod("recallMessage", String.class, String.class)
            .invoke(producer, topic, handle);
        Interop.must(sent.getMsgId().equals(id), "recalled " + id + " instead of " + sent.getMsgId());
        Deliveries deliveries = new Deliveries();
        DefaultMQPushConsumer consumer = succeeding(topic, deliveries);
        deliveries.await(1);
        consumer.shutdown();
        Interop.must(deliveries.order().get(0).startsWith("behind it"), "received: " + deliveries.order());
    }

    private void refused() throws Exception {
        String topic = topic("refused");
        try {
            SendResult result = producer.send(timed(message(topic, "never"), "setDelayTimeSec", ELEVEN_YEARS_S));
            throw new AssertionError("a delay of eleven years got " + result);
        } catch (MQBrokerException expected) {
            Interop.must(expected.getErrorMessage().matches("(?s).*\\d.*"), "no limit in: " + expected.getErrorMessage());
        }
    }

    /** Asserts that each message arrives once, unchanged, and not before it is due. */
    private void mustArriveWhenDue(String topic, Map<String, Long> due) throws Exception {
        Deliveries deliveries = new Deliveries();
        DefaultMQPushConsumer consumer = succeeding(topic, deliveries);
        deliveries.await(due.size());
        consumer.shutdown();
        for (Map.Entry<String, Long> one : due.entrySet()) {
            List<Delivery> got = deliveries.of(one.getKey());
            Interop.must(got.size() == 1, one.getKey() + " arrived " + got.size() + " times");
            long early = one.getValue() - got.get(0).at;
            Interop.must(early <= 0, one.getKey() + " arrived " + early + " ms early");
            mustBeTheSame(got.get(0).message, topic, one.getKey());
        }
    }

    private void failsTwice() throws Exception {
        String topic = topic("again");
        for (int i = 0; i < 5; i++) {
            send(message(topic, "again-" + i));
        }
        Deliveries deliveries = new Deliveries();
        DefaultMQPushConsumer consumer = member("again", topic, -1, (messages, context) -> {
            MessageExt message = messages.get(0);
            deliveries.add(message);
            return message.getReconsumeTimes() < 2
                ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        deliveries.await(15);
        consumer.shutdown();
        for (int i = 0; i < 5; i++) {
            List<Delivery> got = deliveries.of("again-" + i);
            mustHaveTimes(got, 0, 1, 2);
            mustBackOff(got);
            for (Delivery one : got) {
                mustBeTheSame(one.message, topic, "again-" + i);
            }
        }
    }

    private void alwaysFails() throws Exception {
        String topic = topic("dead");
        Map<String, SendResult> sent = new HashMap<>();
        for (int i = 0; i < 3; i++) {
            sent.put("dead-" + i, send(message(topic, "dead-" + i)));
        }
        Deliveries deliveries = new Deliveries();
        DefaultMQPushConsumer consumer = member("dead", topic, 2, (messages, context) -> {
            deliveries.add(messages.get(0));
            throw new IllegalStateException("intentional failure");
        });
        Map<String, MessageExt> dead = deadLetters("dead", 3);
        deliveries.await(9);
        consumer.shutdown();
        for (Map.Entry<String, SendResult> one : sent.entrySet()) {
            mustHaveTimes(deliveries.of(one.getKey()), 0, 1, 2);
            mustBackOff(deliveries.of(one.getKey()));
            MessageExt letter = dead.get(one.getKey());
            mustBeDead(letter, topic, one.getKey());
            String origin = letter.getProperty("ORIGIN_MESSAGE_ID");
            Interop.must(one.getValue().getOffsetMsgId().equals(origin), "its origin is " + origin);
            Interop.must(letter.getReconsumeTimes() == 3, "the dead letter records " + letter.getReconsumeTimes() + " attempts");
        }
    }

    private void deadAtOnce() throws Exception {
        String topic = topic("once");
        send(message(topic, "once-0"));
        Deliveries deliveries = new Deliveries();
        DefaultMQPushConsumer consumer = member("once", topic, -1, (messages, context) -> {
            deliveries.add(messages.get(0));
            context.setDelayLevelWhenNextConsume(-1);
            return ConsumeConcurrentlyStatus.RECONSUME_LATER;
        });
        mustBeDead(deadLetters("once", 1).get("once-0"), topic, "once-0");
        deliveries.await(1);
        consumer.shutdown();
    }

    /** One message succeeds on its third attempt and another never does. The queue must wait for both. */
    private void orderly() throws Exception {
        String topic = topic("orderly");
        List<String> expected = new ArrayList<>();
        for (int i = 0; i < 8; i++) {
            SendResult result = producer.send(message(topic, "orderly-" + i), (queues, message, none) -> queues.get(0), null);
            Interop.must(result.getSendStatus() == SendStatus.SEND_OK, "got " + result);
            for (int times = 0; times < (i == 2 || i == 5 ? 3 : 1); times++) {
                expected.add("orderly-" + i + "/" + times);
            }
        }
        Deliveries deliveries = new Deliveries();
        DefaultMQPushConsumer consumer = consumer("orderly", topic, 2);
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            MessageExt message = messages.get(0);
            deliveries.add(message);
            context.setSuspendCurrentQueueTimeMillis(100);
            boolean fails = text(message).equals("orderly-5")
                || text(message).equals("orderly-2") && message.getReconsumeTimes() < 2;
            return fails ? ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT : ConsumeOrderlyStatus.SUCCESS;
        });
        consumer.start();
        deliveries.await(expected.size());
        mustBeDead(deadLetters("orderly", 1).get("orderly-5"), topic, "orderly-5");
        consumer.shutdown();
        Interop.must(deliveries.order().equals(expected), "received: " + deliveries.order());
    }

    private static void mustHaveTimes(List<Delivery> got, Integer... expected) {
        List<Integer> times = new ArrayList<>();
        got.forEach(one -> times.add(one.times));
        Interop.must(times.equals(Arrays.asList(expected)), "reconsumeTimes: " + times);
    }

    /** Asserts that the two retries waited for delay levels 3 and 4. */
    private static void mustBackOff(List<Delivery> got) {
        long first = got.get(1).at - got.get(0).at, second = got.get(2).at - got.get(1).at;
        Interop.must(first >= FIRST_RETRY_MS && second >= SECOND_RETRY_MS,
            "the retries arrived after " + first + " and " + second + " ms");
    }

    private static void mustBeTheSame(MessageExt message, String topic, String body) {
        Interop.must(text(message).equals(body), "the body is " + text(message));
        Interop.must(topic.equals(message.getTopic()), "the topic is " + message.getTopic());
        mustHaveItsProperties(message, body);
    }

    private static void mustHaveItsProperties(MessageExt message, String body) {
        Interop.must(("key-" + body).equals(message.getKeys()), "the keys are " + message.getKeys());
        Interop.must("TagA".equals(message.getTags()), "the tag is " + message.getTags());
        Interop.must("r\u00f6d".equals(message.getUserProperty("colour")), "properties: " + message.getProperties());
    }

    private static void mustBeDead(MessageExt letter, String topic, String body) {
        Interop.must(letter != null, "no dead letter has the body " + body);
        Interop.must(topic.equals(letter.getProperty("RETRY_TOPIC")), "RETRY_TOPIC is " + letter.getProperty("RETRY_TOPIC"));
        mustHaveItsProperties(letter, body);
    }

    /** Waits until the group has exactly `count` dead letters, and returns them by body. */
    private static Map<String, MessageExt> deadLetters(String group, int count) throws Exception {
        DefaultMQPullConsumer reader = new DefaultMQPullConsumer("reader-of-" + group + Interop.run);
        reader.setNamesrvAddr(Interop.namesrv);
        reader.setInstanceName("reader-of-" + group + System.nanoTime());
        reader.start();
        Map<String, MessageExt> letters = new TreeMap<>();
        for (int i = 0; i < Interop.WAIT_SECONDS * 5 && letters.size() < count; i++) {
            Thread.sleep(200);
            Collection<MessageQueue> queues;
            try {
                queues = reader.fetchSubscribeMessageQueues("%DLQ%" + group + Interop.run);
            } catch (MQClientException notYet) { // the first dead letter creates the topic
                continue;
            }
            Interop.must(queues.size() == 1, "queues of dead letters: " + queues);
            PullResult result = reader.pull(queues.iterator().next(), "*", 0, 32);
            if (result.getPullStatus() == PullStatus.FOUND) {
                Interop.must(result.getMsgFoundList().size() <= count, "dead letters: " + result.getMsgFoundList());
                result.getMsgFoundList().forEach(letter -> letters.put(text(letter), letter));
            }
        }
        reader.shutdown();
        Interop.must(letters.size() == count, letters.size() + " of " + count + " dead letters: " + letters.keySet());
        return letters;
    }

    private DefaultMQPushConsumer succeeding(String topic, Deliveries deliveries) throws Exception {
        DefaultMQPushConsumer consumer = consumer(topic, topic, -1);
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(deliveries::add);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        return consumer;
    }

    private DefaultMQPushConsumer member(String group, String topic, int attempts,
        MessageListenerConcurrently listener) throws Exception {
        DefaultMQPushConsumer consumer = consumer(group, topic, attempts);
        consumer.registerMessageListener(listener);
        consumer.start();
        return consumer;
    }

    private DefaultMQPushConsumer consumer(String group, String topic, int attempts) throws Exception {
        awaitRoute(producer, topic);
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group + Interop.run);
        consumer.setNamesrvAddr(Interop.namesrv);
        consumer.setInstanceName(group + System.nanoTime());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setMaxReconsumeTimes(attempts);
        // The first heartbeat creates the group's retry topic, which the client would otherwise find 30 s later.
        consumer.setPollNameServerInterval(500);
        consumer.subscribe(topic, "*");
        return consumer;
    }

    /** Waits for a route. A client that starts without one knows no broker and sends no heartbeat for 30 s. */
    static void awaitRoute(DefaultMQProducer producer, String topic) throws Exception {
        for (int tries = 0; ; tries++) {
            try {
                producer.fetchPublishMessageQueues(topic);
                return;
            } catch (MQClientException notYet) {
                Interop.must(tries < Interop.WAIT_SECONDS * 10, "no route to " + topic);
                Thread.sleep(100);
            }
        }
    }

    private static Message timed(Message message, String method, long value) throws Exception {
        Message.class.getMethod(method, long.class).invoke(message, value);
        return message;
    }

    private SendResult send(Message message) throws Exception {
        SendResult result = producer.send(message);
        Interop.must(result.getSendStatus() == SendStatus.SEND_OK, text(message) + " got " + result);
        return result;
    }

    private static String topic(String kind) {
        return "Later-" + kind + Interop.run;
    }

    private static Message message(String topic, String body) {
        Message message = new Message(topic, "TagA", "key-" + body, body.getBytes(StandardCharsets.UTF_8));
        message.putUserProperty("colour", "r\u00f6d");
        return message;
    }

    private static String text(Message message) {
        return new String(message.getBody(), StandardCharsets.UTF_8);
    }
}
