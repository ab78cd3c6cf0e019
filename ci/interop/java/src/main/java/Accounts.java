import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.remoting.RPCHook;

/** Tests the Java client against a broker that has access control enabled: Accounts NAMESRV FILE. */
public class Accounts {
    static String namesrv;

    static RPCHook account(String accessKey, String secretKey) {
        return new AclClientRPCHook(new SessionCredentials(accessKey, secretKey));
    }

    /** Sends a message. Returns "sent", or the reason why the send failed. */
    static String send(RPCHook account, String topic) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("shop", account);
        producer.setNamesrvAddr(namesrv);
        producer.setInstanceName("accounts" + System.nanoTime());
        producer.setRetryTimesWhenSendFailed(0);
        producer.setSendMsgTimeout(30000);
        producer.start();
        try {
            Message message = new Message(topic, "bought".getBytes(StandardCharsets.UTF_8));
            return producer.send(message).getSendStatus() == SendStatus.SEND_OK ? "sent" : "not sent";
        } catch (Exception error) {
            // The cause contains the broker's error message.
            return error + ", " + error.getCause();
        } finally {
            producer.shutdown();
        }
    }

    static void expect(String pattern, String outcome) {
        Interop.must(Pattern.compile(pattern).matcher(outcome).find(), pattern + " does not match: " + outcome);
    }

    public static void main(String[] args) throws Exception {
        namesrv = args[0];
        Path file = Paths.get(args[1]);
        RPCHook shop = account("the-shop", "12345678");
        Interop.check("an account with permission can send", () -> expect("^sent$", send(shop, "Orders")));
        Interop.check("a wrong secret key is rejected", () ->
            expect("\\[ACL\\].*the-shop", send(account("the-shop", "87654321"), "Orders")));
        Interop.check("a client without credentials is rejected", () -> expect("\\[ACL\\]", send(null, "Orders")));
        Interop.check("the error names the missing permission", () ->
            expect("\\[ACL\\].*PUB", send(account("the-office", "12345678"), "Orders")));
        Interop.check("an account with permission can consume", () -> {
            CountDownLatch came = new CountDownLatch(1);
            DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("office", account("the-office", "12345678"),
                new AllocateMessageQueueAveragely());
            consumer.setNamesrvAddr(namesrv);
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            consumer.subscribe("Orders", "*");
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                came.countDown();
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
            boolean has = came.await(Interop.WAIT_SECONDS, TimeUnit.SECONDS);
            consumer.shutdown();
            Interop.must(has, "received no message");
        });
        Interop.check("permission changes need no restart", () -> {
            String text = new String(Files.readAllBytes(file), StandardCharsets.UTF_8);
            Files.write(file, text.replace("Orders=PUB", "Orders=DENY").getBytes(StandardCharsets.UTF_8));
            try {
                for (int tries = 0; tries < 100 && send(shop, "Orders").equals("sent"); tries++) {
                    Thread.sleep(100);
                }
                expect("\\[ACL\\].*PUB", send(shop, "Orders"));
            } finally {
                Files.write(file, text.getBytes(StandardCharsets.UTF_8));
            }
            for (int tries = 0; tries < 100 && !send(shop, "Orders").equals("sent"); tries++) {
                Thread.sleep(100);
            }
            expect("^sent$", send(shop, "Orders"));
        });
        System.out.printf("%d passed, %d failed%n", Interop.passed, Interop.failed);
        System.exit(Interop.failed == 0 ? 0 : 1);
    }
}
