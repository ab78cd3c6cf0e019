import com.alibaba.fastjson.JSON;
import com.alibaba.fastjson.JSONObject;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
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
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** One store directory, its brokers one after another, and what is known of its contents. */
final class Scene {
    static final int QUEUES = 4;
    private static final int DELAY_LEVELS = 18;
    /** How long one waits for what must not come again. */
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
            "flushDelayOffsetInterval=1000", "enablePropertyFilter=true", ""));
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

    /** A directory that RocketMQ accepts as its home. */
    static Path home(Path directory) throws Exception {
        Files.createDirectories(directory.resolve("conf"));
        for (String file : List.of("logback_broker.xml", "logback_namesrv.xml")) {
            Files.writeString(directory.resolve("conf").resolve(file), "<configuration/>");
        }
        return directory;
    }

    /** Lets go of everything, whatever state it is in. */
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
            Image.must(tries < 300, kind + " does not register:\n" + broker.words());
            Thread.sleep(100);
        }
        if (kind.equals("rocketmq5")) {
            // A name server of 4.9 takes topics only with a new version, and may have heard of a few of them
            // under this one. A change of this setting registers all of them under the next.
            Properties same = new Properties();
            same.setProperty("brokerPermission", "6");
            admin.updateBrokerConfig("127.0.0.1:" + port, same);
        }
    }

    private Node start(String kind) throws Exception {
        return switch (kind) {
            case "hotfire" -> Node.hotfire(hotfire, home, conf);
            case "rocketmq5" -> {
                // It writes several decisions down together, by default after 3 s.
                Path own = home.resolve("broker5.conf");
                Files.writeString(own, Files.readString(conf) + "transactionOpBatchInterval=100\n");
                yield Node.rocketmq5(home, own);
            }
            default -> Node.rocketmq(home, conf);
        };
    }

    /** More settings for the brokers that start from now on. */
    void set(String... settings) throws Exception {
        Files.writeString(conf, String.join("\n", settings) + "\n", StandardOpenOption.APPEND);
    }

    /** hotfire must not open the directory while the broker that runs has it. */
    void mustBeLocked() throws Exception {
        // On a port of its own: an address that is taken is told before the store is opened.
        Path other = home.resolve("second.conf");
        String settings = Files.readString(conf).replace("listenPort=" + port, "listenPort=" + Node.freePort());
        Files.writeString(other, settings);
        Node second = Node.hotfire(hotfire, home, other);
        Image.must(second.ends(), "hotfire opened a directory that " + broker.name + " serves");
        Image.must(second.words().contains("lock"), "hotfire said no word about the lock:\n" + second.words());
    }

    void stop() throws Exception {
        broker.stop();
        Image.must(!Files.exists(store.resolve("abort")), broker.name + " left its abort file");
    }

    /**
     * Kills the broker once it has written the groups' progress: RocketMQ does so 10 s after its start. It
     * must have written that of the delay levels, too, or what it has delivered comes again.
     */
    void kill() throws Exception {
        mustBeWritten("consumerOffset.json");
        if (broker.name.equals("rocketmq")) {
            mustBeWritten("delayOffset.json");
        }
        killNow();
    }

    /** Kills the broker, whatever it has not written yet. */
    void killNow() throws Exception {
        broker.kill();
        Image.must(Files.exists(store.resolve("abort")), broker.name + " had no abort file");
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

    /** Everything that the broker shows of the topics, or of RocketMQ's own ones, too. */
    Image image(boolean withSystem) throws Exception {
        List<MessageQueue> queues = new ArrayList<>();
        for (String topic : traffic.topics()) {
            // The topics are known to whoever has the directory: this asks the name server.
            List<MessageQueue> found = new ArrayList<>(queuesOf(topic));
            Image.must(found.size() == QUEUES, topic + " has " + found.size() + " queues");
            queues.addAll(found);
        }
        if (withSystem) {
            for (int queue = 0; queue < DELAY_LEVELS; queue++) {
                queues.add(new MessageQueue("SCHEDULE_TOPIC_XXXX", name, queue));
            }
            // RocketMQ does not know its transaction topics until it first checks them, after 60 s:
            // halves are read from the files only.
            queues.add(new MessageQueue("%RETRY%" + retryGroup(), name, 0));
        }
        return Image.of(client, queues);
    }

    /** The broker shows what the last one showed. Delayed messages may have come due since. */
    void mustShow(Image before, boolean withSystem) throws Exception {
        before.mustEqual(image(withSystem), traffic.delayed);
    }

    private String retryGroup() {
        return name + "-reader";
    }

    void sendBack() throws Exception {
        sendBack(0, Traffic.LEVEL_1S);
    }

    /** Hands one message back, to come again after the time of LEVEL; gives its keys. */
    String sendBack(int offset, int level) throws Exception {
        return Traffic.sendBack(client, new MessageQueue(traffic.normal, name, 0), retryGroup(), offset, level);
    }

    /** The topic of transactions soon has these messages, by their keys, and no others. */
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

    /** What was delayed, and what goes to the retry topic, comes soon, each message once. */
    void mustCome(List<String> delayed, List<String> again) throws Exception {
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
        Image.must(sorted.equals(wanted), "came: " + sorted + "\n  instead of " + wanted);
    }

    /** A group that selects by SQL92 comes and goes; only RocketMQ takes it so far. */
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

    /** What the files say of delay levels and filters. */
    List<JSONObject> carried() throws Exception {
        List<JSONObject> tables = new ArrayList<>();
        for (String file : List.of("delayOffset.json", "consumerFilter.json")) {
            tables.add(JSON.parseObject(Files.readString(store.resolve("config").resolve(file))));
        }
        return tables;
    }

    /** RocketMQ left progress of the level of 1 s, and a filter. */
    List<JSONObject> mustBeCarried() throws Exception {
        List<JSONObject> tables = carried();
        JSONObject progress = tables.get(0).getJSONObject("offsetTable");
        Image.must(((Number) progress.get(1)).longValue() > 0, "no progress of level 1: " + tables.get(0));
        String filters = tables.get(1).toJSONString();
        Image.must(filters.contains("number > 5 AND KEYS IS NOT NULL"), "no filter: " + filters);
        return tables;
    }

    /** hotfire tells a slave, and an admin, how far the delay levels are: not less far than RocketMQ was. */
    void mustTellDelays(JSONObject left) throws Exception {
        String address = "127.0.0.1:" + port;
        BrokerOuterAPI slave = new BrokerOuterAPI(new NettyClientConfig());
        slave.start();
        try {
            mustHaveGoneOn(left, JSON.parseObject(slave.getAllDelayOffset(address)));
        } finally {
            slave.shutdown();
        }
        String level = admin.fetchBrokerRuntimeStats(address).getTable().get("scheduleMessageOffset_1");
        Object progress = left.getJSONObject("offsetTable").get(1);
        Image.must((progress + "," + progress).equals(level), "brokerStatus says of level 1: " + level);
    }

    /** No delay level is less far than it was: RocketMQ would deliver its messages again. */
    static void mustHaveGoneOn(JSONObject was, JSONObject is) {
        was.getJSONObject("offsetTable").forEach((level, progress) -> {
            Object now = is.getJSONObject("offsetTable").get(level);
            Image.must(now != null && ((Number) now).longValue() >= ((Number) progress).longValue(),
                "level " + level + " was at " + progress + " and is at " + now);
        });
    }

    /** The queues of a topic. A broker that has just registered may tell of its topics a moment later. */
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

    /** How many messages stand in the queues of a topic. */
    long count(String topic) throws Exception {
        long count = 0;
        for (MessageQueue queue : queuesOf(topic)) {
            count += client.maxOffset(queue) - client.minOffset(queue);
        }
        return count;
    }

    /** Moves the progress of two groups on, to a half and to a third of every queue. */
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

    void mustGoOn() throws Exception {
        for (int part : List.of(2, 3)) {
            DefaultMQPullConsumer group = group(part);
            for (MessageQueue queue : queuesOf(traffic.normal)) {
                long offset = group.getOffsetStore().readOffset(queue, ReadOffsetType.READ_FROM_STORE);
                long expected = committed.get(part + "/" + queue.getQueueId());
                Image.must(offset == expected, queue + ": progress " + expected + " became " + offset);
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

    /** Every message is found by the id that its acknowledgement gave it. */
    void view() throws Exception {
        for (Map.Entry<String, String> id : traffic.ids.entrySet()) {
            MessageExt found = client.viewMessage(id.getKey());
            String body = new String(found.getBody(), StandardCharsets.UTF_8);
            Image.must(body.equals(id.getValue()), id.getKey() + " is " + body);
        }
    }

    /** Every key finds its message, or only the newest one does. */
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
