import static java.nio.charset.StandardCharsets.UTF_8;

import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;

/** Sends one message with the remoting client, and consumes until it is stopped. JVM options enable TLS. */
public class RemotingShop {
    public static void main(String[] args) throws Exception {
        var account = new AclClientRPCHook(
            new SessionCredentials(System.getenv("ACCESS_KEY"), System.getenv("SECRET_KEY")));

        var producer = new DefaultMQProducer("shop_producer", account);
        producer.setNamesrvAddr(System.getenv("NAMESRV_ADDR"));
        producer.setMqClientApiTimeout(10_000); // The first request includes the TLS handshake.
        producer.setSendMsgTimeout(10_000);
        producer.start();
        try {
            SendResult result = producer.send(new Message("shop_events", "hello".getBytes(UTF_8)));
            if (result.getSendStatus() != SendStatus.SEND_OK) {
                throw new IllegalStateException("the send is not confirmed: " + result);
            }
            System.out.println("sent " + result.getMsgId());
        } finally {
            producer.shutdown();
        }

        var consumer = new DefaultMQPushConsumer("shop_workers", account);
        consumer.setNamesrvAddr(System.getenv("NAMESRV_ADDR"));
        consumer.setMqClientApiTimeout(10_000);
        consumer.subscribe("shop_events", "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            for (var message : messages) {
                System.out.println("received " + message.getMsgId() + " " + new String(message.getBody(), UTF_8));
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        Runtime.getRuntime().addShutdownHook(new Thread(consumer::shutdown));
        consumer.start();
    }
}
