import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.Collection;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.FilterExpressionType;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/** Executes the driver's requests with RocketMQ's Java SDK. sdk.py describes the protocol. */
public class Adapter {
    record Request(int id, String op, int target, int ref, String kind, String endpoints, Boolean tls, String key,
        String secret, String topic, String group, String tags, String sql, String body, String tag, String[] keys,
        Map<String, String> properties, String messageGroup, Long deliverAt, boolean transaction, String handle,
        Integer priority, int count, int seconds, boolean accelerated) {}

    record Received(int ref, String id, String topic, String body, String tag, Collection<String> keys,
        Map<String, String> properties, String messageGroup, Long deliverAt, int attempt, Integer priority) {}

    static final ClientServiceProvider SDK = ClientServiceProvider.loadService();
    static final Gson JSON = new Gson();
    static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);
    static final Map<Integer, Object> OBJECTS = new ConcurrentHashMap<>();
    static final Map<Integer, MessageView> MESSAGES = new ConcurrentHashMap<>();
    static final AtomicInteger NEXT_REF = new AtomicInteger();

    static Received describe(MessageView message) {
        int ref = NEXT_REF.incrementAndGet();
        MESSAGES.put(ref, message);
        return new Received(ref, message.getMessageId().toString(), message.getTopic(),
            UTF_8.decode(message.getBody()).toString(), message.getTag().orElse(null), message.getKeys(),
            message.getProperties(), message.getMessageGroup().orElse(null),
            message.getDeliveryTimestamp().map(millis -> millis / 1000).orElse(null), message.getDeliveryAttempt(),
            message.getPriority().orElse(null));
    }

    /** Reports a listener's or checker's message to the driver, and returns the body. */
    static String report(Request start, MessageView message) {
        Received received = describe(message);
        OUT.println(JSON.toJson(Map.of("id", start.id, "callback", received)));
        return received.body;
    }

    static Object start(Request r) throws Exception {
        var builder = ClientConfiguration.newBuilder().setEndpoints(r.endpoints).setRequestTimeout(Duration.ofSeconds(60));
        if (r.tls != null) builder.enableSsl(r.tls);
        if (r.key != null) builder.setCredentialProvider(new StaticSessionCredentialsProvider(r.key, r.secret));
        var config = builder.build();
        if (r.kind.equals("producer")) {
            return SDK.newProducerBuilder().setClientConfiguration(config).setTopics(r.topic)
                .setTransactionChecker(message -> switch (report(r, message)) {
                    case "check-commit" -> TransactionResolution.COMMIT;
                    case "check-rollback" -> TransactionResolution.ROLLBACK;
                    default -> TransactionResolution.UNKNOWN;
                }).build();
        }
        var subscription = Map.of(r.topic,
            r.sql != null ? new FilterExpression(r.sql, FilterExpressionType.SQL92) : new FilterExpression(r.tags));
        if (r.kind.equals("simple")) {
            return SDK.newSimpleConsumerBuilder().setClientConfiguration(config).setConsumerGroup(r.group)
                .setSubscriptionExpressions(subscription).setAwaitDuration(Duration.ofSeconds(r.seconds)).build();
        }
        return SDK.newPushConsumerBuilder().setClientConfiguration(config).setConsumerGroup(r.group)
            .setEnableFifoConsumeAccelerator(r.accelerated)
            .setSubscriptionExpressions(subscription).setMessageListener(message -> {
                String body = report(r, message);
                boolean fails = body.equals("poison") || body.equals("flaky") && message.getDeliveryAttempt() == 1;
                return fails ? ConsumeResult.FAILURE : ConsumeResult.SUCCESS;
            }).build();
    }

    static Object send(Producer producer, Request r) throws Exception {
        var message = SDK.newMessageBuilder().setTopic(r.topic).setBody(r.body.getBytes(UTF_8));
        if (r.tag != null) message.setTag(r.tag);
        if (r.keys != null) message.setKeys(r.keys);
        if (r.properties != null) r.properties.forEach(message::addProperty);
        if (r.messageGroup != null) message.setMessageGroup(r.messageGroup);
        if (r.priority != null) message.setPriority(r.priority);
        if (r.deliverAt != null) message.setDeliveryTimestamp(r.deliverAt * 1000);
        if (r.transaction) OBJECTS.put(r.id, producer.beginTransaction());
        var receipt = r.transaction
            ? producer.send(message.build(), (Transaction) OBJECTS.get(r.id)) : producer.send(message.build());
        return Map.of("ref", r.id, "id", receipt.getMessageId().toString(), "handle", "" + receipt.getRecallHandle());
    }

    static Object execute(Request r) throws Exception {
        Object target = OBJECTS.get(r.target);
        Duration seconds = Duration.ofSeconds(r.seconds);
        switch (r.op) {
            case "send": return send((Producer) target, r);
            case "recall": return ((Producer) target).recallMessage(r.topic, r.handle).getMessageId().toString();
            case "receive": return ((SimpleConsumer) target).receive(r.count, seconds).stream().map(Adapter::describe).toList();
            case "start": OBJECTS.put(r.id, start(r)); break;
            case "commit": ((Transaction) OBJECTS.get(r.ref)).commit(); break;
            case "rollback": ((Transaction) OBJECTS.get(r.ref)).rollback(); break;
            case "ack": ((SimpleConsumer) target).ack(MESSAGES.get(r.ref)); break;
            case "change": ((SimpleConsumer) target).changeInvisibleDuration(MESSAGES.get(r.ref), seconds); break;
            case "close": ((AutoCloseable) target).close(); break;
            default: throw new IllegalArgumentException("unknown operation " + r.op);
        }
        return r.id;
    }

    public static void main(String[] args) {
        var threads = Executors.newCachedThreadPool();
        new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().forEach(line -> threads.execute(() -> {
            Request request = JSON.fromJson(line, Request.class);
            try {
                OUT.println(JSON.toJson(Map.of("id", request.id, "result", execute(request))));
            } catch (Throwable error) {
                StringBuilder causes = new StringBuilder();
                for (Throwable cause = error; cause != null; cause = cause.getCause()) causes.append(cause).append("; ");
                OUT.println(JSON.toJson(Map.of("id", request.id, "error", causes.toString())));
            }
        }));
        Runtime.getRuntime().halt(0);
    }
}
