import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** A transactional producer that leaves some transactions pending until `decide` is called. */
final class Undecided implements TransactionListener {
    private static final int EACH = 3;

    private final String topic;
    private final TransactionMQProducer producer;
    /** The current outcome of each transaction, by key. */
    private final Map<String, LocalTransactionState> outcomes = new ConcurrentHashMap<>();
    /** The keys of the transactions that the current broker has checked. */
    private final Set<String> asked = Collections.synchronizedSet(new TreeSet<>());
    private final Set<String> open = new TreeSet<>();
    /** The keys of the committed transactions. */
    final List<String> committed = new ArrayList<>();

    Undecided(String namesrv, String topic) throws Exception {
        this.topic = topic;
        producer = new TransactionMQProducer(topic + "-undecided");
        producer.setNamesrvAddr(namesrv);
        producer.setInstanceName(topic + "-undecided");
        producer.setSendMsgTimeout(10000);
        // The broker sends checks only to producers that have sent a heartbeat.
        producer.setHeartbeatBrokerInterval(500);
        producer.setTransactionListener(this);
        producer.start();
    }

    void end() {
        producer.shutdown();
    }

    /** Sends transactions that commit, roll back and stay pending. */
    void send(String name) throws Exception {
        for (int i = 0; i < EACH; i++) {
            committed.add(send(name + "-yes-" + i, LocalTransactionState.COMMIT_MESSAGE));
            send(name + "-no-" + i, LocalTransactionState.ROLLBACK_MESSAGE);
            open.add(send(name + "-open-" + i, LocalTransactionState.UNKNOW));
        }
    }

    private String send(String key, LocalTransactionState state) throws Exception {
        outcomes.put(key, state);
        Message message = new Message(topic, "TagA", key, key.getBytes(StandardCharsets.UTF_8));
        SendResult result = producer.sendMessageInTransaction(message, null);
        Image.must(result.getSendStatus() == SendStatus.SEND_OK, key + " got " + result);
        return key;
    }

    /** Waits until the broker has checked every pending transaction. */
    void mustBeAsked() throws Exception {
        for (int tries = 0; !asked.containsAll(open); tries++) {
            Image.must(tries < 600, "the broker checked " + asked + " instead of " + open);
            Thread.sleep(100);
        }
    }

    /**
     * Sets the outcomes for the next checks: the last pending transaction rolls back and the others commit.
     * Also clears the recorded checks for the next broker.
     */
    void decide() {
        int left = open.size();
        for (String key : open) {
            boolean commits = --left > 0;
            outcomes.put(key, commits ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.ROLLBACK_MESSAGE);
            if (commits) {
                committed.add(key);
            }
        }
        asked.clear();
    }

    /** Asserts that the broker checked the pending transactions and none of the completed ones. */
    void mustBeAskedAboutNothingElse() throws Exception {
        mustBeAsked();
        Image.must(asked.equals(open), "the broker checked " + asked + " instead of " + open);
        open.clear();
    }

    @Override public LocalTransactionState executeLocalTransaction(Message message, Object none) {
        return outcomes.get(message.getKeys());
    }

    @Override public LocalTransactionState checkLocalTransaction(MessageExt message) {
        asked.add(message.getKeys());
        return outcomes.get(message.getKeys());
    }
}
