import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import org.apache.rocketmq.client.ClientConfig;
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
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * The application that runs during a migration: Migration NAMESRV FIRST_NUMBER CONTROL_FILE.
 *
 * ci/interop/migration/applications.sh describes its control file and its output.
 */
public class Migration implements TransactionListener {
    private static final int KEYS = 5;
    private static final long ROUND_INTERVAL_MS = 500;
    /** Long enough for a busy machine. */
    private static final int TIMEOUT_MS = 20_000;
    private static final int ROUTE_REFRESH_MS = 2_000;

    enum Kind { PLAIN, DELAYED, TIMER, RETRIED, DEAD, COMMITTED, CHECKED, ROLLED_BACK, ORDERED }

    private final RPCHook account = Accounts.account(System.getenv("ACCESS_KEY"), System.getenv("SECRET_KEY"));
    private final TransactionMQProducer producer = new TransactionMQProducer("java_producer", account);
    private final String namesrv;

    private Migration(String namesrv) {
        this.namesrv = namesrv;
    }

    private void configure(ClientConfig client) {
        client.setNamesrvAddr(namesrv);
        // A restarted application keeps its client ID, and therefore its queue locks.
        client.setInstanceName("migration");
        client.setMqClientApiTimeout(TIMEOUT_MS);
        client.setPollNameServerInterval(ROUTE_REFRESH_MS);
    }

    /** Returns a consumer with the default start position, which skips the backlog of a queue without an offset. */
    private DefaultMQPushConsumer consumer(String group, String topic) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group, account, new AllocateMessageQueueAveragely());
        configure(consumer);
        consumer.subscribe(topic, "*");
        return consumer;
    }

    private void run(long firstNumber, Path control) throws Exception {
        configure(producer);
        producer.setSendMsgTimeout(TIMEOUT_MS);
        // A retry would hide a failed send.
        producer.setRetryTimesWhenSendFailed(0);
        producer.setTransactionListener(this);
        producer.start();

        DefaultMQPushConsumer billing = consumer("java_billing", "java_orders");
        billing.setMaxReconsumeTimes(2);
        billing.registerMessageListener((MessageListenerConcurrently) (messages, context) -> process(messages.get(0))
            ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        billing.start();

        DefaultMQPushConsumer shipping = consumer("java_shipping", "java_shipments");
        shipping.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            process(messages.get(0));
            return ConsumeOrderlyStatus.SUCCESS;
        });
        shipping.start();

        List<Kind> kinds = Arrays.asList(Kind.values());
        String mode = "";
        for (long number = firstNumber; !mode.equals("exit"); number++) {
            String requested = new String(Files.readAllBytes(control), UTF_8).trim();
            if (!requested.equals(mode)) {
                mode = requested;
                System.out.println("mode " + mode);
            }
            // In a fixed order, the producer's round robin could send a kind to only one broker.
            Collections.shuffle(kinds);
            for (Kind kind : kinds) {
                if (mode.equals("all") || (mode.equals("unordered") && kind != Kind.ORDERED)) {
                    sendAndReport(kind, number);
                }
            }
            Thread.sleep(ROUND_INTERVAL_MS);
        }
        billing.shutdown();
        shipping.shutdown();
        producer.shutdown();
    }

    private void sendAndReport(Kind kind, long number) {
        String body = kind + " " + number;
        try {
            SendResult result = send(kind, number % KEYS, body.getBytes(UTF_8));
            if (result.getSendStatus() != SendStatus.SEND_OK) {
                throw new IllegalStateException(result.toString());
            }
            System.out.println("acknowledged " + body + " " + result.getMessageQueue().getBrokerName());
        } catch (Exception error) {
            System.out.println("failed " + body + " " + (error + "; " + error.getCause()).replace('\n', ' '));
        }
    }

    private SendResult send(Kind kind, long key, byte[] body) throws Exception {
        Message message = new Message(kind == Kind.ORDERED ? "java_shipments" : "java_orders", body);
        switch (kind) {
            case ORDERED:
                return producer.send(message, new SelectMessageQueueByHash(), key);
            case COMMITTED:
            case CHECKED:
            case ROLLED_BACK:
                return producer.sendMessageInTransaction(message, null);
            case DELAYED:
                message.setDelayTimeLevel(2);
                return producer.send(message);
            case TIMER:
                // The client of RocketMQ 4 has no method for timers, and its broker ignores this property.
                MessageAccessor.putProperty(message, "TIMER_DELAY_SEC", "10");
                return producer.send(message);
            default:
                return producer.send(message);
        }
    }

    /** Returns true if the message was processed, and false if it must be retried. */
    private static boolean process(MessageExt message) {
        Kind kind = kindOf(message);
        if (kind == Kind.DEAD || (kind == Kind.RETRIED && message.getReconsumeTimes() == 0)) {
            return false;
        }
        System.out.println("received " + new String(message.getBody(), UTF_8));
        return true;
    }

    private static Kind kindOf(Message message) {
        return Kind.valueOf(new String(message.getBody(), UTF_8).split(" ")[0]);
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
        return kindOf(message) == Kind.CHECKED ? LocalTransactionState.UNKNOW : outcome(message);
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        return outcome(message);
    }

    private static LocalTransactionState outcome(Message message) {
        return kindOf(message) == Kind.ROLLED_BACK
            ? LocalTransactionState.ROLLBACK_MESSAGE : LocalTransactionState.COMMIT_MESSAGE;
    }

    public static void main(String[] args) {
        // The clients' threads would keep the process alive.
        try {
            new Migration(args[0]).run(Long.parseLong(args[1]), Paths.get(args[2]));
            System.exit(0);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
