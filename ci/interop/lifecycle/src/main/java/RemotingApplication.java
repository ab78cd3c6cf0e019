import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.List;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** The application with RocketMQ's remoting client. */
class RemotingApplication extends Application implements TransactionListener {
    private final AclClientRPCHook account = new AclClientRPCHook(new SessionCredentials(accessKey, secretKey));
    private final TransactionMQProducer producer = new TransactionMQProducer(team + "_producer", account);
    private final String address;

    RemotingApplication(String address, String team) throws Exception {
        super(team);
        this.address = address;
        configure(producer);
        producer.setSendMsgTimeout((int) TIMEOUT.toMillis());
        producer.setTransactionListener(this);
        producer.start();

        var workers = consumer("workers", unorderedTopics());
        workers.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            context.setDelayLevelWhenNextConsume(1);
            return process(messages.get(0))
                ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER;
        });
        workers.start();

        var sequencer = consumer("sequencer", List.of(topic(Kind.ORDERED)));
        sequencer.registerMessageListener((MessageListenerOrderly) (messages, context) -> process(messages.get(0))
            ? ConsumeOrderlyStatus.SUCCESS : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        sequencer.start();
    }

    private void configure(ClientConfig client) {
        client.setNamesrvAddr(address);
        client.setMqClientApiTimeout((int) TIMEOUT.toMillis());
    }

    private DefaultMQPushConsumer consumer(String group, List<String> topics) throws Exception {
        var consumer = new DefaultMQPushConsumer(team + "_" + group, account);
        configure(consumer);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        for (String topic : topics) {
            consumer.subscribe(topic, "*");
        }
        return consumer;
    }

    private static boolean process(MessageExt message) {
        return process(new String(message.getBody(), UTF_8), message.getReconsumeTimes() + 1);
    }

    @Override
    void send(Kind kind, long key, byte[] body) throws Exception {
        Message message = new Message(topic(kind), body);
        if (kind == Kind.DELAYED) {
            message.setDelayTimeMs(DELAY_MS);
        }
        SendResult result = switch (kind) {
            case PLAIN, RETRIED, DELAYED -> producer.send(message);
            case ORDERED -> producer.send(message, new SelectMessageQueueByHash(), key);
            case COMMITTED, CHECKED, ROLLED_BACK -> producer.sendMessageInTransaction(message, kind);
        };
        if (result.getSendStatus() != SendStatus.SEND_OK) {
            throw new IllegalStateException(result.toString());
        }
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object kind) {
        return kind == Kind.CHECKED ? LocalTransactionState.UNKNOW : outcome(message);
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        return outcome(message);
    }

    private static LocalTransactionState outcome(Message message) {
        return Kind.of(new String(message.getBody(), UTF_8)) == Kind.ROLLED_BACK
            ? LocalTransactionState.ROLLBACK_MESSAGE : LocalTransactionState.COMMIT_MESSAGE;
    }
}
