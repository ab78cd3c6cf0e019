import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;

/**
 * The consumers of a rolling release: FilterRelease remoting|grpc ADDRESS TEAM TOPIC GROUP, with its key in SECRET_KEY.
 *
 * It reads the commands "start NAME TAGS" and "stop NAME". It prints "done COMMAND" and "received TAGS TOPIC BODY",
 * which xtask/src/lifecycle/filter_change.rs checks. A body that ends with "retried" fails once.
 */
public record FilterRelease(String address, String accessKey, String secretKey, String topic, String group) {
    private static boolean process(String tags, String topic, String body, int attempt) {
        if (body.endsWith("retried") && attempt == 1) {
            return false;
        }
        System.out.println("received " + tags + " " + topic + " " + body);
        return true;
    }

    private AutoCloseable startRemoting(String name, String tags) throws Exception {
        var consumer = new DefaultMQPushConsumer(group, new AclClientRPCHook(new SessionCredentials(accessKey, secretKey)));
        consumer.setNamesrvAddr(address);
        consumer.setInstanceName(name);
        consumer.setMqClientApiTimeout((int) Application.TIMEOUT.toMillis());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, tags);
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            var message = messages.get(0);
            return process(tags, message.getTopic(), new String(message.getBody(), UTF_8), message.getReconsumeTimes() + 1)
                ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER;
        });
        consumer.start();
        return consumer::shutdown;
    }

    private AutoCloseable startGrpc(String tags) throws Exception {
        var config = ClientConfiguration.newBuilder().setEndpoints(address).setRequestTimeout(Application.TIMEOUT)
            .setCredentialProvider(new StaticSessionCredentialsProvider(accessKey, secretKey)).build();
        return ClientServiceProvider.loadService().newPushConsumerBuilder().setClientConfiguration(config)
            .setConsumerGroup(group).setSubscriptionExpressions(Map.of(topic, new FilterExpression(tags)))
            .setMessageListener(message ->
                process(tags, message.getTopic(), UTF_8.decode(message.getBody()).toString(), message.getDeliveryAttempt())
                    ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE)
            .build();
    }

    public static void main(String[] args) {
        var release = new FilterRelease(args[1], args[2] + "-app", System.getenv("SECRET_KEY"), args[3], args[4]);
        var running = new HashMap<String, AutoCloseable>();
        try (var input = new Scanner(System.in)) {
            while (input.hasNextLine()) {
                String command = input.nextLine();
                String[] words = command.split(" ");
                if (words[0].equals("stop")) {
                    running.remove(words[1]).close();
                } else if (args[0].equals("grpc")) {
                    running.put(words[1], release.startGrpc(words[2]));
                } else {
                    running.put(words[1], release.startRemoting(words[1], words[2]));
                }
                System.out.println("done " + command);
            }
        } catch (Throwable error) {
            error.printStackTrace();
            // The clients' threads would keep the process alive.
            Runtime.getRuntime().halt(1);
        }
    }
}
