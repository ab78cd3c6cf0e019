import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/**
 * Runs every mqadmin command except the ACL commands against one cluster: Mqadmin NAMESRV BROKER DIR.
 * Writes each command's output to DIR/NAME.txt. Ids, times and addresses are masked and the lines are
 * sorted, so that the outputs of two clusters can be compared.
 */
public class Mqadmin {
    static final String TOPIC = "MqadminTopic";
    static final String GROUP = "MqadminGroup";

    /** {N} name server, {B} broker, {D} the directory, {U} a message's unique id, {O} its offset id, {C} a consumer. */
    static final String[] COMMANDS = {
        "updateTopic -c DefaultCluster -t MqadminOther -r 3 -w 3",
        "updateTopicPerm -b {B} -t MqadminOther -p 4",
        "topicRoute -t " + TOPIC,
        "topicStatus -t " + TOPIC,
        "topicClusterList -t " + TOPIC,
        "topicList",
        "topicList -c",
        "updateSubGroup -c DefaultCluster -g MqadminOtherGroup -r 3",
        "getConsumerConfig -g MqadminOtherGroup",
        "brokerStatus -b {B}",
        "clusterList",
        "clusterList -m",
        "getBrokerConfig -b {B}",
        "updateBrokerConfig -b {B} -k traceOn -v false",
        "updateBrokerConfig -b {B} -k traceOn -v true",
        "getNamesrvConfig",
        "updateNamesrvConfig -k orderMessageEnable -v true",
        "queryMsgById -i {O}",
        "queryMsgById -i {O} -g " + GROUP + " -d {C}",
        "queryMsgByKey -t " + TOPIC + " -k key1",
        "queryMsgByUniqueKey -t " + TOPIC + " -i {U}",
        "queryMsgByUniqueKey -t " + TOPIC + " -i {U} -g " + GROUP + " -d {C}",
        "queryMsgByOffset -t " + TOPIC + " -b broker-a -i 0 -o 0",
        "queryMsgTraceById -i {U}",
        "printMsg -t " + TOPIC + " -d true",
        "printMsgByQueue -t " + TOPIC + " -a broker-a -i 0 -p true -d true",
        "consumeMessage -t " + TOPIC + " -b broker-a -i 0 -o 0 -c 2",
        "sendMessage -t " + TOPIC + " -p hello -b broker-a -i 0",
        "sendMsgStatus -b broker-a -c 2",
        "checkMsgSendRT -t " + TOPIC + " -a 3 -s 10",
        "queryCq -t " + TOPIC + " -q 0 -i 0 -c 2 -b {B}",
        "queryCq -t " + TOPIC + " -q 0 -i 0 -c 2 -b {B} -g " + GROUP,
        "producerConnection -g MqadminProducer -t " + TOPIC,
        "producer -b {B}",
        "consumerConnection -g " + GROUP,
        "consumerConnection -g NoSuchGroup",
        "consumerProgress",
        "consumerProgress -g " + GROUP,
        "consumerProgress -g " + GROUP + " -s true",
        "consumerStatus -g " + GROUP,
        "consumerStatus -g " + GROUP + " -i {C}",
        "brokerConsumeStats -b {B}",
        "statsAll -t " + TOPIC,
        "cloneGroupOffset -s " + GROUP + " -d MqadminClone -t " + TOPIC,
        "resetOffsetByTime -g " + GROUP + " -t " + TOPIC + " -s 0 -f true",
        "resetOffsetByTime -g MqadminClone -t " + TOPIC + " -s 0 -f true",
        "skipAccumulatedMessage -g " + GROUP + " -t " + TOPIC,
        "skipAccumulatedMessage -g MqadminClone -t " + TOPIC,
        "updateKvConfig -s MqadminSpace -k k -v v",
        "deleteKvConfig -s MqadminSpace -k k",
        "updateOrderConf -t " + TOPIC + " -m put -v broker-a:4",
        "updateOrderConf -t " + TOPIC + " -m get",
        "updateOrderConf -t " + TOPIC + " -m delete",
        "wipeWritePerm -b broker-a",
        "addWritePerm -b broker-a",
        "allocateMQ -t " + TOPIC + " -i 10.0.0.1,10.0.0.2",
        "cleanExpiredCQ -b {B}",
        "deleteExpiredCommitLog -b {B}",
        "cleanUnusedTopic -b {B}",
        "exportMetadata -c DefaultCluster -f {D}",
        "exportConfigs -c DefaultCluster -f {D}",
        "exportMetrics -c DefaultCluster -f {D}",
        "deleteSubGroup -c DefaultCluster -g MqadminOtherGroup -r true",
        "deleteTopic -c DefaultCluster -t MqadminOther",
        "topicStatus -t MqadminOther",
        // These two commands run until they are interrupted.
        "startMonitoring",
        "clusterRT -a 2 -s 10 -i 2",
    };

    public static void main(String[] args) throws Exception {
        String namesrv = args[0], broker = args[1];
        Path out = Paths.get(args[2]);
        Files.createDirectories(out);
        System.setProperty("rocketmq.namesrv.addr", namesrv);
        // A command that calls System.exit must fail the run, because the later commands would be missing.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> Runtime.getRuntime().halt(1)));
        run(new String[] {"updateTopic", "-n", namesrv, "-c", "DefaultCluster", "-t", TOPIC, "-r", "4", "-w", "4"}, 20);
        DefaultMQProducer producer = new DefaultMQProducer("MqadminProducer");
        producer.setNamesrvAddr(namesrv);
        producer.setInstanceName("mqadmin-producer");
        producer.start();
        SendResult first = null;
        for (int i = 0; i < 8; i++) {
            Message message = new Message(TOPIC, i % 2 == 0 ? "TagA" : "TagB", "key" + i, ("body " + i).getBytes());
            SendResult sent = producer.send(message, new MessageQueue(TOPIC, "broker-a", i % 4));
            first = first == null ? sent : first;
        }
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(GROUP);
        consumer.setNamesrvAddr(namesrv);
        consumer.setInstanceName("mqadmin-consumer");
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(TOPIC, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> ConsumeConcurrentlyStatus.CONSUME_SUCCESS);
        consumer.start();
        // Wait until the offsets are committed and the broker has updated its statistics.
        Thread.sleep(12_000);
        String client = consumer.getDefaultMQPushConsumerImpl().getmQClientFactory().getClientId();
        for (int at = 0; at < COMMANDS.length; at++) {
            String command = COMMANDS[at];
            List<String> words = new ArrayList<>();
            for (String word : command.split(" ")) {
                words.add(word.replace("{B}", broker).replace("{D}", out.toString()).replace("{U}", first.getMsgId())
                    .replace("{O}", first.getOffsetMsgId()).replace("{C}", client));
            }
            words.addAll(1, Arrays.asList("-n", namesrv));
            boolean endless = command.startsWith("startMonitoring") || command.startsWith("clusterRT");
            if (command.equals("consumerProgress")) {
                // Consumers commit every 5 s.
                Thread.sleep(6_000);
            }
            long begun = System.currentTimeMillis();
            String text = run(words.toArray(new String[0]), endless ? 5 : 30);
            System.out.printf("%5d ms  %s%n", System.currentTimeMillis() - begun, command);
            String name = String.format("%02d-%s", at, command.split(" ")[0]);
            write(out.resolve(name + ".txt"), "$ " + command + "\n" + masked(text, namesrv, broker, out.toString()));
            if (command.startsWith("export")) {
                String file = command.split(" ")[0].replace("export", "").toLowerCase() + ".json";
                if (Files.exists(out.resolve(file))) {
                    String json = new String(Files.readAllBytes(out.resolve(file)), StandardCharsets.UTF_8);
                    write(out.resolve(name + ".json.txt"), masked(json, namesrv, broker, out.toString()));
                }
            }
        }
        System.out.flush();
        Runtime.getRuntime().halt(0);
    }

    /** Runs a command and returns its combined stdout and stderr. */
    static String run(String[] words, int seconds) throws Exception {
        PrintStream out = System.out, err = System.err;
        ByteArrayOutputStream said = new ByteArrayOutputStream();
        PrintStream both = new PrintStream(said, true, "UTF-8");
        System.setOut(both);
        System.setErr(both);
        Thread command = new Thread(() -> {
            try {
                MQAdminStartup.main0(words, null);
            } catch (Throwable error) {
                error.printStackTrace(both);
            }
        });
        command.setDaemon(true);
        command.start();
        command.join(seconds * 1000L);
        boolean ended = !command.isAlive();
        command.interrupt();
        command.join(1000);
        System.setOut(out);
        System.setErr(err);
        return said.toString("UTF-8") + (ended ? "" : "\n(still running)\n");
    }

    /** Masks values that vary between runs, and sorts the lines because Java's hash maps are unordered. */
    static String masked(String text, String namesrv, String broker, String directory) {
        text = text.replace(namesrv, "NAMESRV").replace(broker, "BROKER").replace(directory, "DIR")
            .replaceAll("\\b[0-9A-F]{32,}\\b", "ID")
            .replaceAll("(spentTimeMills|lastPullTimestamp|lastConsumeTimestamp|lastLockTimestamp)=\\d+", "$1=MS")
            // Like RocketMQ 5, hotfire stores the region and a checksum, so its records are longer than those of 4.9.
            .replace("MSG_REGION=DefaultRegion, ", "")
            .replaceAll("__CRC32#=[0-9a-f]+, ", "")
            // hotfire's log also contains the definitions of topics and groups.
            .replaceAll("(CommitLog Offset:\\s+)\\d+", "$1BYTES")
            .replaceAll("(storeSize|commitLogOffset|physicOffset|physicSize)=\\d+", "$1=BYTES")
            .replaceAll("@[0-9a-f]{6,8}\\b", "@OBJECT")
            .replaceAll("\\b20\\d{12}\\b", "TIME")
            .replaceAll("Lambda[$/]\\S+", "LAMBDA")
            .replaceAll("[0-9.]+@[A-Za-z0-9#-]+", "CLIENT")
            .replaceAll("\\d{4}-\\d\\d-\\d\\d[ #]\\d\\d:\\d\\d:\\d\\d(?:[:,.]\\d{3})?", "TIME")
            .replaceAll("\\b\\d{13}\\b", "MS")
            .replaceAll("/?\\b\\d+\\.\\d+\\.\\d+\\.\\d+:\\d+", "HOST:PORT")
            .replaceAll("-?\\d+\\.\\d+(?:E-?\\d+)?", "N.N")
            .replaceAll("(?m)^\\s+at .*$", "    at")
            .replaceAll("\\[\\d+ms\\]|\\b\\d+ms\\b", "Nms")
            .replaceAll("[ \\t]+", " ");
        String[] lines = text.split("\r?\n");
        Arrays.sort(lines);
        StringBuilder ordered = new StringBuilder();
        String last = "";
        for (String line : lines) {
            if (!line.trim().isEmpty() && !(line.equals(last) && line.equals(" at"))) {
                ordered.append(line.trim()).append('\n');
            }
            last = line;
        }
        return ordered.toString();
    }

    static void write(Path path, String text) throws Exception {
        Files.write(path, text.getBytes(StandardCharsets.UTF_8));
    }
}
