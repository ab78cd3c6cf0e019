package shop;

import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

/** Sends one message at startup. JVM options enable the verification of the cluster's certificate. */
@SpringBootApplication
public class ShopApplication {
    public static void main(String[] args) {
        SpringApplication.run(ShopApplication.class, args);
    }

    @Bean
    ApplicationRunner sendEvent(RocketMQTemplate template) {
        return arguments -> {
            SendResult result = template.syncSend("shop_events", "hello");
            if (result.getSendStatus() != SendStatus.SEND_OK) {
                throw new IllegalStateException("the send is not confirmed: " + result);
            }
            System.out.println("sent " + result.getMsgId());
        };
    }
}
