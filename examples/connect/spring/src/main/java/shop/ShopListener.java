package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQPushConsumerLifecycleListener;
import org.springframework.stereotype.Component;

/** Consumes the shop's events. A message is retried if {@code onMessage} throws an exception. */
@Component
@RocketMQMessageListener(topic = "shop_events", consumerGroup = "shop_workers", tlsEnable = "true")
public class ShopListener implements RocketMQListener<MessageExt>, RocketMQPushConsumerLifecycleListener {
    @Override
    public void prepareStart(DefaultMQPushConsumer consumer) {
        consumer.setMqClientApiTimeout(10_000); // The first request includes the TLS handshake.
    }

    @Override
    public void onMessage(MessageExt message) {
        System.out.println("received " + message.getMsgId() + " " + new String(message.getBody(), UTF_8));
    }
}
