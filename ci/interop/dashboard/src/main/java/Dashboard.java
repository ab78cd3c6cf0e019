import java.util.Collections;
import java.util.HashSet;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.body.ClusterInfo;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/**
 * Replays the requests of RocketMQ's dashboard page by page: Dashboard NAMESRV. Like the dashboard, it uses
 * the VIP channel. Exits with 1 if any request fails.
 */
public class Dashboard {
    interface Call { Object of() throws Exception; }

    static final String TOPIC = "DashboardTopic", GROUP = "DashboardGroup", CLUSTER = "DefaultCluster";
    static int failed;

    /** Makes a call and prints its outcome. Returns the result, or null if the call failed. */
    static Object request(String page, String what, Call call) {
        try {
            Object answer = call.of();
            System.out.printf("ok      %-9s %s%n", page, what);
            return answer;
        } catch (Exception error) {
            failed++;
            System.out.printf("FAILED  %-9s %s: %s%n", page, what, error);
            return null;
        }
    }

    static void check(String page, String what, boolean right) {
        if (!right) {
            failed++;
            System.out.printf("FAILED  %-9s %s%n", page, what);
        }
    }

    public static void main(String[] args) throws Exception {
        String namesrv = args[0];
        DefaultMQAdminExt admin = new DefaultMQAdminExt(10_000);
        admin.setNamesrvAddr(namesrv);
        admin.setInstanceName("dashboard");
        admin.setVipChannelEnabled(true);
        admin.start();

        ClusterInfo cluster = (ClusterInfo) request("Cluster", "list", admin::examineBrokerClusterInfo);
        String broker = cluster.getBrokerAddrTable().values().iterator().next().selectBrokerAddr();
        Object figures = request("Cluster", "statistics", () -> admin.fetchBrokerRuntimeStats(broker).getTable());
        for (String name : new String[] {"getTotalTps", "putTps", "getTransferredTps", "msgPutTotalTodayNow", "runtime"}) {
            check("home", "the statistic " + name, figures != null && ((Map<?, ?>) figures).containsKey(name));
        }
        request("Cluster", "configuration", () -> admin.getBrokerConfig(broker));

        request("Topic", "create", () -> { admin.createAndUpdateTopicConfig(broker, new TopicConfig(TOPIC, 4, 4, 6)); return 1; });
        request("Topic", "list", admin::fetchAllTopicList);
        request("Topic", "system topics", () -> admin.getDefaultMQAdminExtImpl().getMqClientInstance().getMQClientAPIImpl()
            .getSystemTopicList(10_000));
        Object config = request("Topic", "settings", () -> admin.examineTopicConfig(broker, TOPIC));
        check("Topic", "4 queues", config != null && ((TopicConfig) config).getWriteQueueNums() == 4);
        request("Topic", "route", () -> admin.examineTopicRouteInfo(TOPIC));

        DefaultMQProducer producer = new DefaultMQProducer("DashboardProducer");
        producer.setNamesrvAddr(namesrv);
        producer.setInstanceName("producer");
        producer.setVipChannelEnabled(true);
        producer.start();
        SendResult sent = (SendResult) request("Topic", "send a message",
            () -> producer.send(new Message(TOPIC, "TagA", "key", "body".getBytes())));
        // Send to every queue, because resetting a group requires a committed offset in each queue.
        for (int i = 0; i < 8; i++) {
            producer.send(new Message(TOPIC, "TagA", "more", "body".getBytes()));
        }
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(GROUP);
        consumer.setNamesrvAddr(namesrv);
        consumer.setInstanceName("consumer");
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(TOPIC, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> ConsumeConcurrentlyStatus.CONSUME_SUCCESS);
        consumer.start();
        Thread.sleep(8_000);
        String client = consumer.getDefaultMQPushConsumerImpl().getmQClientFactory().getClientId();

        request("Topic", "status", () -> admin.examineTopicStats(TOPIC));
        request("Topic", "consumers", () -> admin.queryTopicConsumeByWho(TOPIC));
        request("home", "messages of a topic", () -> admin.viewBrokerStatsData(broker, "TOPIC_PUT_NUMS", TOPIC));

        request("Consumer", "groups", () -> admin.getAllSubscriptionGroup(broker, 10_000));
        request("Consumer", "offsets", () -> admin.examineConsumeStats(GROUP));
        request("Consumer", "offsets in a topic", () -> admin.examineConsumeStats(GROUP, TOPIC));
        Object members = request("Consumer", "clients", () -> admin.examineConsumerConnectionInfo(GROUP).getConnectionSet());
        check("Consumer", "one client", members != null && ((Set<?>) members).size() == 1);
        request("Consumer", "settings", () -> admin.examineSubscriptionGroupConfig(broker, GROUP));
        Object info = request("Consumer", "a client's state", () -> admin.getConsumerRunningInfo(GROUP, client, false));
        check("Consumer", "a state", info != null);
        consumer.getDefaultMQPushConsumerImpl().persistConsumerOffset();
        Thread.sleep(500);
        request("Consumer", "reset", () -> admin.resetOffsetByTimestamp(TOPIC, GROUP, 0, true));
        request("Consumer", "create", () -> {
            SubscriptionGroupConfig group = new SubscriptionGroupConfig();
            group.setGroupName("DashboardOther");
            admin.createAndUpdateSubscriptionGroupConfig(broker, group);
            return 1;
        });
        request("Consumer", "delete", () -> { admin.deleteSubscriptionGroup(broker, "DashboardOther", true); return 1; });

        request("Producer", "clients", () -> admin.examineProducerConnectionInfo("DashboardProducer", TOPIC));

        MessageExt message = (MessageExt) request("Message", "by id", () -> admin.viewMessage(TOPIC, sent.getMsgId()));
        request("Message", "by key", () -> admin.queryMessage(TOPIC, "key", 64, 0, System.currentTimeMillis() + 60_000));
        request("Message", "consumption status", () -> admin.messageTrackDetail(message));
        request("Message", "consume it again", () -> admin.consumeMessageDirectly(GROUP, client, TOPIC, sent.getMsgId()));

        request("Ops", "name server's configuration", () -> admin.getNameServerConfig(Collections.singletonList(namesrv)));
        request("Ops", "change a setting", () -> {
            Properties properties = new Properties();
            properties.setProperty("traceOn", "true");
            admin.updateBrokerConfig(broker, properties);
            return 1;
        });

        consumer.shutdown();
        producer.shutdown();
        request("Topic", "delete", () -> {
            admin.deleteTopicInBroker(new HashSet<>(Collections.singleton(broker)), TOPIC);
            admin.deleteTopicInNameServer(new HashSet<>(Collections.singleton(namesrv)), TOPIC);
            return 1;
        });
        admin.shutdown();
        System.out.println(failed == 0 ? "dashboard: all requests succeeded" : "dashboard: " + failed + " failed");
        System.exit(failed == 0 ? 0 : 1);
    }
}
