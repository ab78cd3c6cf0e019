import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.RequestCallback;
import org.apache.rocketmq.client.utils.MessageUtil;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** Tests SQL filters, broadcasts, traces, request-reply and pop consumption concurrently. */
class Ways {
    static void run() throws Exception {
        List<Thread> running = Arrays.asList(
            start("a SQL92 filter", Ways::condition),
            start("a broadcast to two consumers", Ways::broadcast),
            start("a message trace", Ways::trace),
            start("request and reply", Ways::request),
            start("two pop consumers (5.x)", Ways::pop));
        for (Thread thread : running) {
            thread.join();
        }
    }

    private static Thread start(String name, Interop.Check check) {
        Thread thread = new Thread(() -> Interop.check(name, check));
        thread.start();
        return thread;
    }

    private static void condition() throws Exception {
        Set<String> wanted = Interop.sent.stream()
            .filter(body -> Integer.parseInt(body.substring(body.indexOf('-') + 1)) % 2 == 1)
            .collect(Collectors.toCollection(TreeSet::new));
        Set<String> received = ConcurrentHashMap.newKeySet();
        DefaultMQPushConsumer consumer = Interop.push("condition", "*");
        consumer.subscribe(Interop.topic, MessageSelector.bySql("TAGS <> 'TagA' AND colour IS NOT NULL"));
        consumer.registerMessageListener(Interop.into(received));
        consumer.start();
        Interop.await("condition", received, wanted.size());
        Thread.sleep(500);
        consumer.shutdown();
        Interop.sameAsSent(received, wanted);
    }

    @SuppressWarnings("unchecked")
    private static void broadcast() throws Exception {
        System.setProperty("rocketmq.client.localOffsetStoreDir", Files.createTempDirectory("offsets").toString());
        DefaultMQPushConsumer[] consumers = new DefaultMQPushConsumer[2];
        Set<String>[] received = new Set[2];
        for (int i = 0; i < 2; i++) {
            received[i] = ConcurrentHashMap.newKeySet();
            consumers[i] = Interop.push("broadcast", "*");
            enableBroadcast(consumers[i]);
            consumers[i].registerMessageListener(Interop.into(received[i]));
            consumers[i].start();
        }
        for (int i = 0; i < 2; i++) {
            Interop.await("broadcast", received[i], Interop.sent.size());
            consumers[i].shutdown();
            Interop.sameAsSent(received[i], Interop.sent);
        }
    }

    /** Uses reflection, because MessageModel moved to another package between 4.9 and 5.x. */
    @SuppressWarnings({"unchecked", "rawtypes"})
    private static void enableBroadcast(DefaultMQPushConsumer consumer) throws Exception {
        for (Method method : DefaultMQPushConsumer.class.getMethods()) {
            if (method.getName().equals("setMessageModel")) {
                Class model = method.getParameterTypes()[0];
                method.invoke(consumer, Enum.valueOf(model, "BROADCASTING"));
            }
        }
    }

    private static void trace() throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("traced" + Interop.run, true, null);
        producer.setNamesrvAddr(Interop.namesrv);
        producer.setInstanceName("traced" + System.nanoTime());
        producer.start();
        Message message = new Message(Interop.topic + "_traced", "T", "traced".getBytes(StandardCharsets.UTF_8));
        String id = producer.send(message).getMsgId();
        AtomicInteger found = new AtomicInteger();
        DefaultMQPushConsumer consumer = Interop.push("traces", "*");
        consumer.unsubscribe(Interop.topic);
        consumer.subscribe("RMQ_SYS_TRACE_TOPIC", "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            for (MessageExt trace : messages) {
                String text = new String(trace.getBody(), StandardCharsets.UTF_8);
                found.addAndGet(text.startsWith("Pub") && text.contains(id) ? 1 : 0);
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        for (int i = 0; i < Interop.WAIT_SECONDS * 10 && found.get() == 0; i++) {
            Thread.sleep(100);
        }
        consumer.shutdown();
        producer.shutdown();
        Interop.must(found.get() == 1, found.get() + " traces of the message");
    }

    private static void request() throws Exception {
        DefaultMQProducer producer = Interop.producer("asking");
        String topic = Interop.topic + "_questions";
        producer.send(new Message(topic, "T", "nothing".getBytes(StandardCharsets.UTF_8)));
        DefaultMQPushConsumer consumer = Interop.push("answering", "*");
        consumer.unsubscribe(Interop.topic);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            for (MessageExt question : messages) {
                try {
                    if (MessageUtil.getReplyToClient(question) != null) {
                        byte[] answer = ("yes, " + new String(question.getBody())).getBytes(StandardCharsets.UTF_8);
                        producer.send(MessageUtil.createReplyMessage(question, answer));
                    }
                } catch (Exception error) {
                    return ConsumeConcurrentlyStatus.RECONSUME_LATER;
                }
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        // Use a callback, because the blocking request() of 5.3.3 fails immediately with any broker.
        CompletableFuture<String> reply = new CompletableFuture<>();
        Message question = new Message(topic, "T", "you".getBytes(StandardCharsets.UTF_8));
        producer.request(question, new RequestCallback() {
            @Override
            public void onSuccess(Message answer) {
                reply.complete(new String(answer.getBody(), StandardCharsets.UTF_8));
            }

            @Override
            public void onException(Throwable error) {
                reply.completeExceptionally(error);
            }
        }, 30000);
        String said = reply.get(40, TimeUnit.SECONDS);
        Interop.must(said.equals("yes, you"), "the reply is " + said);
        consumer.shutdown();
        producer.shutdown();
    }

    /** The broker distributes individual messages, and must not redeliver an acknowledged message. */
    private static void pop() throws Exception {
        if (!Interop.IS_5 || Interop.SERVER_IS_4) {
            return;
        }
        String group = "popping" + Interop.run;
        DefaultMQProducer producer = Interop.producer("operator");
        Object factory = producer.getDefaultMQProducerImpl().getMqClientFactory();
        Object api = factory.getClass().getMethod("getMQClientAPIImpl").invoke(factory);
        Class<?> mode = Class.forName("org.apache.rocketmq.common.message.MessageRequestMode");
        Method set = api.getClass().getMethod("setMessageRequestMode", String.class, String.class, String.class, mode, int.class, long.class);
        // Load the route, so that the client knows the brokers' addresses.
        factory.getClass().getMethod("updateTopicRouteInfoFromNameServer", String.class).invoke(factory, Interop.topic);
        Set<String> brokers = new TreeSet<>();
        for (MessageQueue queue : producer.fetchPublishMessageQueues(Interop.topic)) {
            brokers.add(queue.getBrokerName());
        }
        for (String broker : brokers) {
            Object address = factory.getClass().getMethod("findBrokerAddressInPublish", String.class).invoke(factory, broker);
            set.invoke(api, address, Interop.topic, group, mode.getField("POP").get(null), 8, 3000L);
        }
        List<String> received = new CopyOnWriteArrayList<>();
        DefaultMQPushConsumer[] consumers = new DefaultMQPushConsumer[2];
        for (int i = 0; i < 2; i++) {
            consumers[i] = Interop.push("popping", "*");
            DefaultMQPushConsumer.class.getMethod("setClientRebalance", boolean.class).invoke(consumers[i], false);
            consumers[i].registerMessageListener(Interop.into(received));
            consumers[i].start();
        }
        Interop.await("pop", received, Interop.sent.size());
        Thread.sleep(1000);
        for (DefaultMQPushConsumer consumer : consumers) {
            consumer.shutdown();
        }
        producer.shutdown();
        Interop.sameAsSent(received, Interop.sent);
        Interop.must(received.size() == Interop.sent.size(), received.size() - Interop.sent.size() + " were delivered twice");
    }
}
