import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.List;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/** The application with RocketMQ's gRPC SDK. */
class GrpcApplication extends Application {
    private static final ClientServiceProvider SDK = ClientServiceProvider.loadService();
    private final ClientConfiguration config;
    private final Producer producer;

    GrpcApplication(String endpoints, String team) throws Exception {
        super(team);
        config = ClientConfiguration.newBuilder().setEndpoints(endpoints).setRequestTimeout(TIMEOUT)
            .setCredentialProvider(new StaticSessionCredentialsProvider(accessKey, secretKey)).build();
        producer = SDK.newProducerBuilder().setClientConfiguration(config).setTopics(topic(Kind.COMMITTED))
            .setTransactionChecker(message -> Kind.of(body(message)) == Kind.ROLLED_BACK
                ? TransactionResolution.ROLLBACK : TransactionResolution.COMMIT)
            .build();
        consume("workers", unorderedTopics());
        consume("sequencer", List.of(topic(Kind.ORDERED)));
    }

    private void consume(String group, List<String> topics) throws Exception {
        var subscriptions = topics.stream().collect(Collectors.toMap(topic -> topic, topic -> FilterExpression.SUB_ALL));
        SDK.newPushConsumerBuilder().setClientConfiguration(config).setConsumerGroup(team + "_" + group)
            .setSubscriptionExpressions(subscriptions)
            .setMessageListener(message -> process(body(message), message.getDeliveryAttempt())
                ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE)
            .build();
    }

    private static String body(MessageView message) {
        return UTF_8.decode(message.getBody()).toString();
    }

    @Override
    void send(Kind kind, long key, byte[] body) throws Exception {
        var message = SDK.newMessageBuilder().setTopic(topic(kind)).setBody(body);
        switch (kind) {
            case PLAIN, RETRIED -> producer.send(message.build());
            case ORDERED -> producer.send(message.setMessageGroup("key-" + key).build());
            case DELAYED -> producer.send(message.setDeliveryTimestamp(System.currentTimeMillis() + DELAY_MS).build());
            case COMMITTED, CHECKED, ROLLED_BACK -> {
                Transaction transaction = producer.beginTransaction();
                producer.send(message.build(), transaction);
                if (kind == Kind.COMMITTED) {
                    transaction.commit();
                } else if (kind == Kind.ROLLED_BACK) {
                    transaction.rollback();
                }
            }
        }
    }
}
