import com.alibaba.fastjson.JSON;
import com.alibaba.fastjson.JSONObject;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import org.apache.rocketmq.broker.out.BrokerOuterAPI;
import org.apache.rocketmq.client.QueryResult;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.store.ReadOffsetType;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.common.protocol.body.ConsumerOffsetSerializeWrapper;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** One test scenario: a store directory, the broker that currently serves it, and its expected contents. */
final class Scene {
    static final int QUEUES = 4;
    private static final int DELAY_LEVELS = 18;
    /** How long to wait for unexpected redeliveries. */
    private static final int LINGER_MS = 1500;

    private final String hotfire;
    private final String name;
    private final Path home;
    private final Path conf;
    private final int port;
    final Path store;
    private final DefaultMQPullConsumer client;
    private final DefaultMQAdminExt admin;
    final Traffic traffic;
    /** The committed offsets of two groups, by group and queue. */
    private final Map<String, Long> committed = new TreeMap<>();
    private long committedAt = 0;
    private Node broker;

    Scene(String hotfire, Path scratch, String namesrv, String name, long segment) throws Exception {
        this.hotfire = hotfire;
        this.name = name;
        home = home(scratch.resolve(name));
        store = home.resolve("store");
        conf = home.resolve("broker.conf");
        port = Node.freePort();
        Files.writeString(conf, String.join("\n", "brokerClusterName=Interop", "brokerName=" + name,
            "brokerId=0", "namesrvAddr=" + namesrv, "brokerIP1=127.0.0.1", "listenPort=" + port,
            "storePathRootDir=" + store, "storePathCommitLog=" + store.resolve("commitlog"),
            "mappedFileSizeCommitLog=" + segment, "mappedFileSizeConsumeQueue=6000",
            "maxHashSlotNum=5000", "maxIndexNum=20000", "flushConsumerOffsetInterval=1000",
            "flushDelayOffsetInterval=1000", "enablePropertyFilter=true",
            "cleanFileForciblyEnable=false", "diskSpaceWarningLevelRatio=0.99", ""));
        client = new DefaultMQPullConsumer(name + "-reader");
        client.setNamesrvAddr(namesrv);
        client.setInstanceName(name);
        client.start();
        admin = new DefaultMQAdminExt();
        admin.setNamesrvAddr(namesrv);
        admin.setInstanceName(name + "-admin");
        admin.start();
        traffic = new Traffic(namesrv, name);
    }

    /** Creates a directory that RocketMQ accepts as ROCKETMQ_HOME. */
    static Path home(Path directory) throws Exception {
        Files.createDirectories(directory.resolve("conf"));
        for (String file : List.of("logback_broker.xml", "logback_namesrv.xml")) {
            Files.writeString(directory.resolve("conf").resolve(file), "<configuration/>");
        }
        return directory;
    }

    /** Shuts the clients down and kills the broker. */
    void end() throws Exception {
        traffic.end();
        client.shutdown();
        admin.shutdown();
        if (broker != null) {
            broker.kill();
        }
    }

    /** Starts RocketMQ or hotfire on the directory. */
    void serve(String kind) throws Exception {
        broker = start(kind);
        broker.listens(port);
        for (int tries = 0; !admin.examineBrokerClusterInfo().getBrokerAddrTable().containsKey(name); tries++) {
            Image.must(tries < 300, kind + " does not register:\n" + broker.logTail());
            Thread.sleep(100);
        }
        if (kind.equals("rocketmq5")) {
            // A 4.9 name server updates topics only when their data version changes, and may have seen only some
            // topics at the current version. Updating this setting registers all topics with a new version.
            Properties same = new Properties();
            same.setProperty("brokerPermission", "6");
            admin.updateBrokerConfig("127.0.0.1:" + port, same);
        }
    }

    private Node start(String kind) throws Exception {
        return switch (kind) {
            case "hotfire" -> Node.hotfire(hotfire, home, conf);
            case "rocketmq5" -> {
                // RocketMQ 5 batches transaction outcomes, by default for 3 s.
                Path own = home.resolve("broker5.conf");
                Files.writeString(own, Files.readString(conf) + "transactionOpBatchInterval=100\n");
                yield Node.rocketmq5(home, own);
            }
            default -> Node.rocketmq(home, conf);
        };
    }

    /** Adds settings for brokers that are started later. */
    void set(String... settings) throws Exception {
        Files.writeString(conf, String.join("\n", settings) + "\n", StandardOpenOption.APPEND);
    }

    /** Asserts that hotfire refuses to open the store while the current broker has locked it. */
    void mustBeLocked() throws Exception {
        // Use another port, because hotfire reports a port conflict before it opens the store.
        Path other = home.resolve("second.conf");
        String settings = Files.readString(conf).replace("listenPort=" + port, "listenPort=" + Node.freePort());
        Files.writeString(other, settings);
        Node second = Node.hotfire(hotfire, home, other);
        Image.must(second.ends(), "hotfire opened a directory that " + broker.name + " serves");
        Image.must(second.logTail().contains("lock"), "hotfire's error does not mention the lock:\n" + second.logTail());
    }

    void stop() throws Exception {
        broker.stop();
        Image.must(!Files.exists(store.resolve("abort")), broker.name + " left its abort file");
    }

    /**
     * Kills the broker after it has persisted the consumer offsets, which RocketMQ first does 10 s after startup.
     * RocketMQ must also have persisted the delay offsets, or delayed messages would be redelivered.
     */
    void kill() throws Exception {
        // A file that is newer than the commits can still be a snapshot from before them.
        for (int tries = 0; !hasSavedOffsets(); tries++) {
            Image.must(tries < 300, broker.name + " does not write the committed offsets");
            Thread.sleep(100);
        }
        if (broker.name.equals("rocketmq")) {
            mustBeWritten("delayOffset.json");
        }
        killNow();
    }

    /** Kills the broker without waiting for it to persist anything. */
    void killNow() throws Exception {
        broker.kill();
        Image.must(Files.exists(store.resolve("abort")), broker.name + " had no abort file");
    }

    private boolean hasSavedOffsets() throws Exception {
        byte[] file;
        try {
            file = Files.readAllBytes(store.resolve("config/consumerOffset.json"));
        } catch (NoSuchFileException beingReplaced) {
            return false;
        }
        Map<String, ? extends Map<Integer, Long>> saved =
            ConsumerOffsetSerializeWrapper.decode(file, ConsumerOffsetSerializeWrapper.class).getOffsetTable();
        return committed.entrySet().stream().allMatch(commit -> {
            String[] groupAndQueue = commit.getKey().split("/");
            Map<Integer, Long> offsets = saved.get(traffic.normal + "@" + name + "-group-" + groupAndQueue[0]);
            return offsets != null && commit.getValue().equals(offsets.get(Integer.valueOf(groupAndQueue[1])));
        });
    }

    private void mustBeWritten(String table) throws Exception {
        Path file = store.resolve("config").resolve(table);
        for (int tries = 0; !Files.exists(file) || Files.getLastModifiedTime(file).toMillis() <= committedAt; tries++) {
            Image.must(tries < 300, broker.name + " does not write " + table);
            Thread.sleep(100);
        }
    }

    void createTopics() throws Exception {
        for (String topic : traffic.topics()) {
            TopicConfig config = new TopicConfig(topic);
            config.setReadQueueNums(QUEUES);
            config.setWriteQueueNums(QUEUES);
            admin.createAndUpdateTopicConfig("127.0.0.1:" + port, config);
        }
        for (int tries = 0; tries < 100; tries++) {
            try {
                client.fetchSubscribeMessageQueues(traffic.transaction);
                return;
            } catch (Exception notYet) {
                Thread.sleep(100);
            }
        }
        throw new AssertionError("no route to the topics");
    }

    /** Takes a snapshot of the test topics, and optionally of RocketMQ's system topics. */
    Image image(boolean withSystem) throws Exception {
        List<MessageQueue> queues = new ArrayList<>();
        for (String topic : traffic.topics()) {
            // Query the name server, to verify that the current broker loaded the topics from the store.
            List<MessageQueue> found = new ArrayList<>(queuesOf(topic));
            Image.must(found.size() == QUEUES, topic + " has " + found.size() + " queues");
            queues.addAll(found);
        }
        if (withSystem) {
            for (int queue = 0; queue < DELAY_LEVELS; queue++) {
                queues.add(new MessageQueue("SCHEDULE_TOPIC_XXXX", name, queue));
            }
            // RocketMQ does not know its transaction topics until it first checks them, after 60 s:
            // half messages are verified only in the files.
            queues.add(new MessageQueue("%RETRY%" + retryGroup(), name, 0));
        }
        return Image.of(client, queues);
    }

    /** Asserts that the broker serves the snapshot `before`, plus any delayed messages that became due. */
    void mustShow(Image before, boolean withSystem) throws Exception {
        before.mustEqual(image(withSystem), traffic.delayed);
    }

    private String retryGroup() {
        return name + "-reader";
    }

    void sendBack() throws Exception {
        sendBack(0, Traffic.LEVEL_1S);
    }

    /** Sends one message back for a retry at the delay `level`, and returns its keys. */
    String sendBack(int offset, int level) throws Exception {
        return Traffic.sendBack(client, new MessageQueue(traffic.normal, name, 0), retryGroup(), offset, level);
    }

    /** Waits until the transaction topic contains exactly the messages with these keys. */
    void mustHold(List<String> committed) throws Exception {
        List<MessageQueue> queues = new ArrayList<>(queuesOf(traffic.transaction));
        List<String> found = keys(queues);
        for (int tries = 0; found.size() < committed.size(); tries++) {
            Image.must(tries < 600, "only " + found + " of " + committed);
            Thread.sleep(100);
            found = keys(queues);
        }
        mustBe(found, committed);
    }

    /** Waits until each delayed message and each retry has been delivered exactly once. */
    void mustDeliver(List<String> delayed, List<String> again) throws Exception {
        MessageQueue retries = new MessageQueue("%RETRY%" + retryGroup(), name, 0);
        List<MessageQueue> queues = new ArrayList<>(queuesOf(traffic.delayed));
        for (int tries = 0; ; tries++) {
            List<String> came = keys(queues);
            List<String> cameAgain = keys(List.of(retries));
            if (came.size() >= delayed.size() && cameAgain.size() >= again.size()) {
                break;
            }
            Image.must(tries < 300, "only " + came + " of " + delayed + ", " + cameAgain + " of " + again);
            Thread.sleep(100);
        }
        Thread.sleep(LINGER_MS);
        mustBe(keys(queues), delayed);
        mustBe(keys(List.of(retries)), again);
    }

    private List<String> keys(List<MessageQueue> queues) throws Exception {
        List<String> keys = new ArrayList<>();
        for (MessageQueue queue : queues) {
            Image.pull(client, queue, 0, client.maxOffset(queue)).forEach(message -> keys.add(message.getKeys()));
        }
        return keys;
    }

    private static void mustBe(List<String> found, List<String> expected) {
        List<String> sorted = found.stream().sorted().toList();
        List<String> wanted = expected.stream().sorted().toList();
        Image.must(sorted.equals(wanted), "received: " + sorted + "\n  instead of " + wanted);
    }

    /** Briefly runs a consumer with a SQL92 filter, so that RocketMQ persists the filter. */
    void selectBySql() throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(name + "-sql");
        consumer.setNamesrvAddr(admin.getNamesrvAddr());
        consumer.setInstanceName(name + "-sql");
        consumer.subscribe(traffic.normal, MessageSelector.bySql("number > 5 AND KEYS IS NOT NULL"));
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
            ConsumeConcurrentlyStatus.CONSUME_SUCCESS);
        consumer.start();
        Thread.sleep(500);
        consumer.shutdown();
    }

    /** Reads the delay offsets and the consumer filters from the store. */
    List<JSONObject> legacyTables() throws Exception {
        List<JSONObject> tables = new ArrayList<>();
        for (String file : List.of("delayOffset.json", "consumerFilter.json")) {
            tables.add(JSON.parseObject(Files.readString(store.resolve("config").resolve(file))));
        }
        return tables;
    }

    /** Asserts that RocketMQ persisted an offset for the 1 s delay level, and a filter. */
    List<JSONObject> mustHaveLegacyTables() throws Exception {
        List<JSONObject> tables = legacyTables();
        JSONObject progress = tables.get(0).getJSONObject("offsetTable");
        Image.must(((Number) progress.get(1)).longValue() > 0, "no offset for level 1: " + tables.get(0));
        String filters = tables.get(1).toJSONString();
        Image.must(filters.contains("number > 5 AND KEYS IS NOT NULL"), "no filter: " + filters);
        return tables;
    }

    /** Asserts that the delay offsets that hotfire reports to slaves and admin tools are not below RocketMQ's. */
    void mustReportDelayOffsets(JSONObject left) throws Exception {
        String address = "127.0.0.1:" + port;
        BrokerOuterAPI slave = new BrokerOuterAPI(new NettyClientConfig());
        slave.start();
        try {
            mustNotRegress(left, JSON.parseObject(slave.getAllDelayOffset(address)));
        } finally {
            slave.shutdown();
        }
        String level = admin.fetchBrokerRuntimeStats(address).getTable().get("scheduleMessageOffset_1");
        Object progress = left.getJSONObject("offsetTable").get(1);
        Image.must((progress + "," + progress).equals(level), "brokerStatus reports for level 1: " + level);
    }

    /** Asserts that no delay offset decreased, which would make RocketMQ redeliver messages. */
    static void mustNotRegress(JSONObject was, JSONObject is) {
        was.getJSONObject("offsetTable").forEach((level, progress) -> {
            Object now = is.getJSONObject("offsetTable").get(level);
            Image.must(now != null && ((Number) now).longValue() >= ((Number) progress).longValue(),
                "level " + level + " was at " + progress + " and is at " + now);
        });
    }

    /** Returns a topic's queues. It retries, because a new broker may register its topics with a delay. */
    private Set<MessageQueue> queuesOf(String topic) throws Exception {
        for (int tries = 0; ; tries++) {
            try {
                return client.fetchSubscribeMessageQueues(topic);
            } catch (MQClientException notYet) {
                if (tries == 100) {
                    throw notYet;
                }
                Thread.sleep(100);
            }
        }
    }

    /** Returns the number of messages in a topic. */
    long count(String topic) throws Exception {
        long count = 0;
        for (MessageQueue queue : queuesOf(topic)) {
            count += client.maxOffset(queue) - client.minOffset(queue);
        }
        return count;
    }

    /** Commits offsets for two groups, at one half and one third of every queue. */
    void commit() throws Exception {
        for (int part : List.of(2, 3)) {
            DefaultMQPullConsumer group = group(part);
            for (MessageQueue queue : queuesOf(traffic.normal)) {
                long offset = client.maxOffset(queue) / part;
                group.getDefaultMQPullConsumerImpl().updateConsumeOffset(queue, offset);
                group.getOffsetStore().updateConsumeOffsetToBroker(queue, offset, false);
                committed.put(part + "/" + queue.getQueueId(), offset);
            }
            group.shutdown();
        }
        committedAt = System.currentTimeMillis();
    }

    void mustKeepOffsets() throws Exception {
        for (int part : List.of(2, 3)) {
            DefaultMQPullConsumer group = group(part);
            for (MessageQueue queue : queuesOf(traffic.normal)) {
                long offset = group.getOffsetStore().readOffset(queue, ReadOffsetType.READ_FROM_STORE);
                long expected = committed.get(part + "/" + queue.getQueueId());
                Image.must(offset == expected, queue + ": offset " + expected + " became " + offset);
            }
            group.shutdown();
        }
    }

    private DefaultMQPullConsumer group(int part) throws Exception {
        DefaultMQPullConsumer group = new DefaultMQPullConsumer(name + "-group-" + part);
        group.setNamesrvAddr(client.getNamesrvAddr());
        group.setInstanceName(name + "-" + part + "-" + System.nanoTime());
        group.start();
        return group;
    }

    /** Asserts that each sampled message can be read by the id in its send response. */
    void view() throws Exception {
        for (Map.Entry<String, String> id : traffic.ids.entrySet()) {
            MessageExt found = client.viewMessage(id.getKey());
            String body = new String(found.getBody(), StandardCharsets.UTF_8);
            Image.must(body.equals(id.getValue()), id.getKey() + " is " + body);
        }
    }

    /** Asserts that a query returns the right message for every key, or only for the newest key. */
    void query(boolean onlyNewest) throws Exception {
        Map<String, String> keys = onlyNewest ? traffic.keys.tailMap(traffic.keys.lastKey()) : traffic.keys;
        for (Map.Entry<String, String> key : keys.entrySet()) {
            QueryResult result = admin.queryMessage(traffic.normal, key.getKey(), 32, 0, Long.MAX_VALUE);
            List<MessageExt> found = result.getMessageList();
            Image.must(found.size() == 1, key.getKey() + " finds " + found.size());
            String body = new String(found.get(0).getBody(), StandardCharsets.UTF_8);
            Image.must(body.equals(key.getValue()), key.getKey() + " finds " + body);
        }
    }
}
