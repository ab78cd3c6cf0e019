import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.Map;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;

/** Sends one message with the gRPC SDK, and consumes until it is stopped. The SDK accepts any certificate. */
public class GrpcShop {
    public static void main(String[] args) throws Exception {
        var sdk = ClientServiceProvider.loadService();
        var account = new StaticSessionCredentialsProvider(System.getenv("ACCESS_KEY"), System.getenv("SECRET_KEY"));
        var config = ClientConfiguration.newBuilder()
            .setEndpoints(System.getenv("GRPC_ADDR"))
            .setCredentialProvider(account)
            .setRequestTimeout(Duration.ofSeconds(10))
            .build();

        try (var producer = sdk.newProducerBuilder().setClientConfiguration(config).build()) {
            var message = sdk.newMessageBuilder().setTopic("shop_events").setBody("hello".getBytes(UTF_8)).build();
            System.out.println("sent " + producer.send(message).getMessageId());
        }

        sdk.newPushConsumerBuilder()
            .setClientConfiguration(config)
            .setConsumerGroup("shop_workers")
            .setSubscriptionExpressions(Map.of("shop_events", FilterExpression.SUB_ALL))
            .setMessageListener(message -> {
                System.out.println("received " + message.getMessageId() + " " + UTF_8.decode(message.getBody()));
                return ConsumeResult.SUCCESS;
            })
            .build();
        Thread.currentThread().join();
    }
}
