import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * Measures a leader failover as an unmodified client sees it: Failover NAMESRV TOPIC NAME.
 *
 * Sends a message every 10 ms and consumes the topic. For each line on stdin, it prints four numbers for the time since
 * the previous line: the longest time in ms without a successful send, the failed sends, the longest time in ms from a
 * send to its consumption, and the keys that moved to another queue. When stdin is closed, it prints how many
 * acknowledged messages were lost or stored twice.
 *
 * If KEYED is set, it sends every 50 ms, chooses the queue by key, and does not retry. ROUTE_POLL sets the interval of
 * route refreshes in ms. FAILOVER_ACCOUNT is an access key and its secret, separated by a colon. If FAILOVER_ACCEPTS_LOSS
 * is set, it does not wait for a message whose offset the only broker has given to a later message.
 */
public class Failover {
    static final AtomicLong last = new AtomicLong(System.nanoTime());
    static final AtomicLong gap = new AtomicLong();
    static final AtomicLong failed = new AtomicLong();
    static final AtomicLong delay = new AtomicLong();
    static final AtomicLong moved = new AtomicLong();
    /** The send time of each message that is neither consumed nor failed. */
    static final Map<String, Long> pending = new ConcurrentHashMap<>();
    static final Map<Long, String> queueOfKey = new ConcurrentHashMap<>();
    static final Set<String> acknowledged = ConcurrentHashMap.newKeySet();
    static final boolean acceptsLoss = System.getenv("FAILOVER_ACCEPTS_LOSS") != null;
    /** The message that was last acknowledged or consumed at each queue offset. */
    static final Map<String, String> bodyAtOffset = new ConcurrentHashMap<>();
    static final AtomicLong replaced = new AtomicLong();

    /** Stops waiting for an earlier message at the same offset, if losses are accepted. */
    static void recordOffset(int queueId, long offset, String body) {
        String earlier = acceptsLoss ? bodyAtOffset.put(queueId + ":" + offset, body) : null;
        if (earlier != null && !earlier.equals(body) && acknowledged.remove(earlier)) {
            pending.remove(earlier);
            replaced.incrementAndGet();
        }
    }

    static void recordDelay(Long sentAt) {
        if (sentAt != null) {
            delay.accumulateAndGet((System.nanoTime() - sentAt) / 1_000_000, Math::max);
        }
    }

    static SendResult sendKeyed(DefaultMQProducer producer, Message message, long key) throws Exception {
        SendResult result = producer.send(message, new SelectMessageQueueByHash(), key);
        // A write name, such as NAME#1, has the queues of NAME.
        String queue = result.getMessageQueue().getBrokerName().split("#")[0] + ":" + result.getMessageQueue().getQueueId();
        String previous = queueOfKey.put(key, queue);
        if (previous != null && !previous.equals(queue)) {
            moved.incrementAndGet();
        }
        return result;
    }

    static long sinceLast(long now) {
        return (now - last.get()) / 1_000_000;
    }

    public static void main(String[] args) throws Exception {
        boolean keyed = System.getenv("KEYED") != null;
        int routePoll = Integer.parseInt(System.getenv().getOrDefault("ROUTE_POLL", "30000"));
        Map<String, Set<String>> offsets = new ConcurrentHashMap<>();
        String[] account = System.getenv().getOrDefault("FAILOVER_ACCOUNT", "").split(":", 2);
        RPCHook signer = account.length == 2 ? new AclClientRPCHook(new SessionCredentials(account[0], account[1])) : null;
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("failover" + args[2], signer, new AllocateMessageQueueAveragely());
        consumer.setNamesrvAddr(args[0]);
        consumer.setPollNameServerInterval(routePoll);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(args[1], "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(message -> offsets
                .computeIfAbsent(new String(message.getBody(), StandardCharsets.UTF_8), body -> ConcurrentHashMap.newKeySet())
                .add(message.getQueueId() + ":" + message.getQueueOffset()));
            messages.forEach(message -> recordDelay(pending.remove(new String(message.getBody(), StandardCharsets.UTF_8))));
            messages.forEach(message ->
                recordOffset(message.getQueueId(), message.getQueueOffset(), new String(message.getBody(), StandardCharsets.UTF_8)));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        DefaultMQProducer producer = new DefaultMQProducer("failover" + args[2], signer);
        producer.setNamesrvAddr(args[0]);
        producer.setPollNameServerInterval(routePoll);
        producer.start();
        // Each send runs in its own thread, as in an application, so a blocked send delays no other.
        ExecutorService senders = Executors.newCachedThreadPool();
        ScheduledExecutorService clock = Executors.newSingleThreadScheduledExecutor();
        AtomicLong numbers = new AtomicLong();
        Runnable send = () -> {
            long number = numbers.incrementAndGet();
            String body = args[2] + "-" + number;
            pending.put(body, System.nanoTime());
            try {
                Message message = new Message(args[1], body.getBytes(StandardCharsets.UTF_8));
                SendResult result = keyed ? sendKeyed(producer, message, number % 100) : producer.send(message);
                if (result.getSendStatus() == SendStatus.SEND_OK) {
                    acknowledged.add(body);
                    recordOffset(result.getMessageQueue().getQueueId(), result.getQueueOffset(), body);
                    long now = System.nanoTime();
                    gap.accumulateAndGet(sinceLast(now), Math::max);
                    last.accumulateAndGet(now, Math::max);
                } else {
                    pending.remove(body);
                    failed.incrementAndGet();
                }
            } catch (Exception error) {
                System.err.println(error);
                pending.remove(body);
                failed.incrementAndGet();
            }
        };
        clock.scheduleAtFixedRate(() -> senders.execute(send), 0, keyed ? 50 : 10, TimeUnit.MILLISECONDS);
        boolean consumes = false;
        BufferedReader marks = new BufferedReader(new InputStreamReader(System.in));
        while (marks.readLine() != null) {
            if (!consumes) {
                // On a busy machine, the first sends can time out and close the connection to the name server.
                // That would fail the consumer's startup, so wait until a send has succeeded.
                while (acknowledged.isEmpty()) {
                    Thread.sleep(100);
                }
                consumer.start();
                consumes = true;
            }
            long longest = Math.max(gap.getAndSet(0), sinceLast(System.nanoTime()));
            pending.values().forEach(Failover::recordDelay);
            System.out.println(longest + " " + failed.getAndSet(0) + " " + delay.getAndSet(0) + " " + moved.getAndSet(0));
        }
        clock.shutdown();
        clock.awaitTermination(10, TimeUnit.SECONDS);
        senders.shutdown();
        senders.awaitTermination(30, TimeUnit.SECONDS);
        for (int tries = 0; tries < 90 && !offsets.keySet().containsAll(acknowledged); tries++) {
            Thread.sleep(1_000);
        }
        long lost = acknowledged.stream().filter(body -> !offsets.containsKey(body)).count();
        long twice = offsets.values().stream().filter(at -> at.size() > 1).count();
        System.out.println(acknowledged.size() + " acknowledged, " + lost + " of them not consumed, " + twice + " stored twice"
            + (acceptsLoss ? ", and " + replaced + " lost by takeovers" : ""));
        System.exit(lost == 0 && !acknowledged.isEmpty() ? 0 : 1);
    }
}
