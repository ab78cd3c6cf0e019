import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;
import org.apache.rocketmq.client.java.message.MessageViewImpl;

/**
 * The gRPC application that runs during a migration: Migration ENDPOINTS FIRST_NUMBER CONTROL_FILE.
 *
 * ci/interop/migration/applications.sh describes its control file and its output.
 */
public class Migration {
    private static final int KEYS = 5;
    private static final long ROUND_INTERVAL_MS = 500;
    private static final long DELAY_MS = 10_000;
    /** Long enough for a busy machine. */
    private static final Duration TIMEOUT = Duration.ofSeconds(20);
    private static final Pattern BROKER_NAME = Pattern.compile("broker-[a-z]");
    private static final ClientServiceProvider SDK = ClientServiceProvider.loadService();

    // RocketMQ's proxy accepts only one message type in each topic.
    private static final String ORDERS = "grpc_orders";
    private static final String REMINDERS = "grpc_reminders";
    private static final String PAYMENTS = "grpc_payments";
    private static final String SHIPMENTS = "grpc_shipments";

    enum Kind { PLAIN, DELAYED, RETRIED, DEAD, COMMITTED, CHECKED, ROLLED_BACK, ORDERED }

    private final ClientConfiguration config;
    private final Producer producer;

    private Migration(String endpoints) throws ClientException {
        var account = new StaticSessionCredentialsProvider(System.getenv("ACCESS_KEY"), System.getenv("SECRET_KEY"));
        config = ClientConfiguration.newBuilder()
            .setEndpoints(endpoints)
            .setCredentialProvider(account)
            .setRequestTimeout(TIMEOUT)
            .build();
        producer = SDK.newProducerBuilder()
            .setClientConfiguration(config)
            .setTopics(ORDERS, REMINDERS, PAYMENTS, SHIPMENTS)
            // A retry would hide a failed send.
            .setMaxAttempts(1)
            .setTransactionChecker(Migration::check)
            .build();
    }

    private PushConsumer startConsumer(String group, String... topics) throws ClientException {
        Map<String, FilterExpression> subscriptions = new HashMap<>();
        for (String topic : topics) {
            subscriptions.put(topic, FilterExpression.SUB_ALL);
        }
        return SDK.newPushConsumerBuilder()
            .setClientConfiguration(config)
            .setConsumerGroup(group)
            .setSubscriptionExpressions(subscriptions)
            .setMessageListener(Migration::process)
            .build();
    }

    private void run(long firstNumber, Path control) throws Exception {
        PushConsumer billing = startConsumer("grpc_billing", ORDERS, REMINDERS, PAYMENTS);
        PushConsumer shipping = startConsumer("grpc_shipping", SHIPMENTS);

        List<Kind> kinds = Arrays.asList(Kind.values());
        String mode = "";
        for (long number = firstNumber; !mode.equals("exit"); number++) {
            String requested = Files.readString(control).trim();
            if (!requested.equals(mode)) {
                mode = requested;
                System.out.println("mode " + mode);
            }
            // In a fixed order, the server's round robin could send a kind to only one broker.
            Collections.shuffle(kinds);
            for (Kind kind : kinds) {
                if (mode.equals("all") || (mode.equals("unordered") && kind != Kind.ORDERED)) {
                    sendAndReport(kind, number);
                }
            }
            Thread.sleep(ROUND_INTERVAL_MS);
        }
        // Each consumer waits for its pending receives, so close both at the same time.
        List<Callable<Void>> shutdowns = List.of(shutdown(billing), shutdown(shipping), shutdown(producer));
        for (Future<Void> result : Executors.newCachedThreadPool().invokeAll(shutdowns)) {
            result.get();
        }
    }

    private static Callable<Void> shutdown(AutoCloseable client) {
        return () -> {
            client.close();
            return null;
        };
    }

    private void sendAndReport(Kind kind, long number) {
        String body = kind + " " + number;
        try {
            send(kind, number % KEYS, SDK.newMessageBuilder().setBody(body.getBytes(UTF_8)));
            System.out.println("acknowledged " + body);
        } catch (Exception error) {
            System.out.println("failed " + body + " " + (error + "; " + error.getCause()).replace('\n', ' '));
        }
    }

    private void send(Kind kind, long key, MessageBuilder message) throws ClientException {
        switch (kind) {
            case ORDERED -> producer.send(message.setTopic(SHIPMENTS).setMessageGroup("key-" + key).build());
            case DELAYED -> producer.send(
                message.setTopic(REMINDERS).setDeliveryTimestamp(System.currentTimeMillis() + DELAY_MS).build());
            case COMMITTED, CHECKED, ROLLED_BACK -> {
                Transaction transaction = producer.beginTransaction();
                producer.send(message.setTopic(PAYMENTS).build(), transaction);
                if (kind == Kind.COMMITTED) {
                    transaction.commit();
                } else if (kind == Kind.ROLLED_BACK) {
                    transaction.rollback();
                }
            }
            default -> producer.send(message.setTopic(ORDERS).build());
        }
    }

    private static ConsumeResult process(MessageView message) {
        Kind kind = kindOf(message);
        if (kind == Kind.DEAD || (kind == Kind.RETRIED && message.getDeliveryAttempt() == 1)) {
            return ConsumeResult.FAILURE;
        }
        System.out.println("received " + bodyOf(message) + " " + brokerOf(message));
        return ConsumeResult.SUCCESS;
    }

    private static TransactionResolution check(MessageView message) {
        return kindOf(message) == Kind.ROLLED_BACK ? TransactionResolution.ROLLBACK : TransactionResolution.COMMIT;
    }

    /** Returns the broker that stored the message. The server selects it, and reveals it only in the receipt handle. */
    private static String brokerOf(MessageView message) {
        Matcher name = BROKER_NAME.matcher(((MessageViewImpl) message).getReceiptHandle());
        return name.find() ? name.group() : "unknown";
    }

    private static String bodyOf(MessageView message) {
        return UTF_8.decode(message.getBody()).toString();
    }

    private static Kind kindOf(MessageView message) {
        return Kind.valueOf(bodyOf(message).split(" ")[0]);
    }

    public static void main(String[] args) {
        // The SDK's threads would keep the process alive.
        try {
            new Migration(args[0]).run(Long.parseLong(args[1]), Path.of(args[2]));
            System.exit(0);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
