import java.nio.charset.StandardCharsets;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/** Sends and consumes one message with the JVM's TLS properties: Secure NAMESRV. Exits with 1 on failure. */
public class Secure {
    public static void main(String[] args) throws Exception {
        String topic = "Secure" + System.nanoTime();
        DefaultMQProducer producer = new DefaultMQProducer("secure");
        producer.setNamesrvAddr(args[0]);
        producer.setSendMsgTimeout(10000);
        producer.start();
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(topic);
        try {
            producer.send(new Message(topic, "sealed".getBytes(StandardCharsets.UTF_8)));
            CountDownLatch came = new CountDownLatch(1);
            consumer.setNamesrvAddr(args[0]);
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            consumer.subscribe(topic, "*");
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                came.countDown();
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
            Interop.must(came.await(Interop.WAIT_SECONDS, TimeUnit.SECONDS), "received no message");
            System.exit(0);
        } catch (Exception error) {
            System.err.println(error + ", " + error.getCause());
            System.exit(1);
        }
    }
}
