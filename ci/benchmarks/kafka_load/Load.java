import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/**
 * Runs the loads of `ci/versus kafka` with Kafka's Java client. One process runs all loads, so that it stays warm.
 * Each line of standard input is a command, and each line of standard output is its result as JSON.
 */
public class Load {
    static final int PARTITIONS = 8;
    static final Duration POLL_TIME = Duration.ofMillis(200);
    static String server;

    static void main(String[] arguments) throws Exception {
        server = arguments[0];
        try (var admin = Admin.create(Map.of("bootstrap.servers", server))) {
            for (String line; (line = IO.readln()) != null; ) {
                String[] words = line.split(" ");
                String topic = words[1];
                int[] numbers = Arrays.stream(words).skip(2).mapToInt(Integer::parseInt).toArray();
                IO.println(switch (words[0]) {
                    case "create" -> create(admin, topic, numbers[0] == 1);
                    case "delete" -> delete(admin, topic);
                    case "batches" -> batches(topic, numbers[0], numbers[1], numbers[2]);
                    case "single" -> single(topic, numbers[0], numbers[1], numbers[2]);
                    case "consume" -> consume(topic, numbers[0], numbers[1]);
                    case "latency" -> latency(topic, numbers[0], numbers[1], numbers[2]);
                    default -> throw new IllegalArgumentException(line);
                });
            }
        }
    }

    static String create(Admin admin, String topic, boolean flushesEachWrite) throws Exception {
        var settings = flushesEachWrite ? Map.of("flush.messages", "1") : Map.<String, String>of();
        admin.createTopics(List.of(new NewTopic(topic, PARTITIONS, (short) 1).configs(settings))).all().get();
        // A send succeeds only once its partition has a leader.
        try (var producer = producer(0)) {
            for (int partition = 0; partition < PARTITIONS; partition++) {
                producer.send(new ProducerRecord<>(topic, partition, null, new byte[Long.BYTES])).get();
            }
        }
        return "{}";
    }

    static String delete(Admin admin, String topic) throws Exception {
        admin.deleteTopics(List.of(topic)).all().get();
        return "{}";
    }

    static KafkaProducer<byte[], byte[]> producer(int lingerMs) {
        var settings = Map.<String, Object>of("bootstrap.servers", server, "acks", "1", "enable.idempotence", false,
            "linger.ms", lingerMs, "batch.size", lingerMs == 0 ? 16 << 10 : 256 << 10, "max.request.size", 4 << 20,
            "send.buffer.bytes", -1);
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    /** Returns a consumer of every `step`th partition. Like `hotfire bench`, it neither verifies nor copies bodies. */
    static KafkaConsumer<ByteBuffer, ByteBuffer> consumer(String topic, int first, int step) {
        var settings = Map.<String, Object>of("bootstrap.servers", server, "max.poll.records", 10_000,
            "receive.buffer.bytes", -1, "check.crcs", false);
        var consumer = new KafkaConsumer<>(settings, new ByteBufferDeserializer(), new ByteBufferDeserializer());
        var ids = IntStream.iterate(first, id -> id < PARTITIONS, id -> id + step);
        consumer.assign(ids.mapToObj(id -> new TopicPartition(topic, id)).toList());
        return consumer;
    }

    static byte[] body(int size) {
        byte[] body = new byte[size];
        new Random(size).nextBytes(body);
        return body;
    }

    /** Runs the tasks in parallel, and returns the result of their `count` messages. */
    static String inParallel(List<Callable<Void>> tasks, int count, long[] latencies) throws Exception {
        long began = System.nanoTime();
        try (var threads = Executors.newFixedThreadPool(tasks.size())) {
            for (var task : threads.invokeAll(tasks)) task.get();
        }
        return result(count, began, latencies);
    }

    static List<KafkaProducer<byte[], byte[]>> producers(String topic, int connections, int lingerMs) {
        var producers = IntStream.range(0, connections).mapToObj(_ -> producer(lingerMs)).toList();
        producers.forEach(producer -> producer.partitionsFor(topic));
        return producers;
    }

    /** Sends as fast as the producers can, and lets them form large batches. */
    static String batches(String topic, int size, int count, int connections) throws Exception {
        byte[] body = body(size);
        var failure = new AtomicReference<Exception>();
        Callback callback = (_, error) -> {
            if (error != null) failure.set(error);
        };
        var producers = producers(topic, connections, 5);
        int share = count / connections;
        var senders = producers.stream().<Callable<Void>>map(producer -> () -> {
            for (int sent = 0; sent < share; sent++) producer.send(new ProducerRecord<>(topic, body), callback);
            producer.flush();
            if (failure.get() != null) throw failure.get();
            return null;
        });
        String result = inParallel(senders.toList(), share * connections, new long[0]);
        producers.forEach(KafkaProducer::close);
        return result;
    }

    /** Sends on several connections, each of which waits for the response before its next send. */
    static String single(String topic, int size, int count, int connections) throws Exception {
        byte[] body = body(size);
        long[] latencies = new long[count];
        var next = new AtomicInteger();
        var producers = producers(topic, connections, 0);
        var senders = producers.stream().<Callable<Void>>map(producer -> () -> {
            for (int number; (number = next.getAndIncrement()) < count; ) {
                long sent = System.nanoTime();
                producer.send(new ProducerRecord<>(topic, number % PARTITIONS, null, body)).get();
                latencies[number] = System.nanoTime() - sent;
            }
            return null;
        });
        String result = inParallel(senders.toList(), count, latencies);
        producers.forEach(KafkaProducer::close);
        return result;
    }

    /** Reads the whole topic, with an equal share of the partitions on each connection. */
    static String consume(String topic, int count, int connections) throws Exception {
        var consumers = IntStream.range(0, connections).mapToObj(first -> consumer(topic, first, connections)).toList();
        var readers = new ArrayList<Callable<Void>>();
        for (var consumer : consumers) {
            consumer.seekToBeginning(consumer.assignment());
            consumer.assignment().forEach(consumer::position);
            long share = consumer.endOffsets(consumer.assignment()).values().stream().mapToLong(end -> end).sum();
            readers.add(() -> {
                for (long received = 0; received < share; ) received += consumer.poll(POLL_TIME).count();
                return null;
            });
        }
        String result = inParallel(readers, count, new long[0]);
        // A pending fetch would delay the closing.
        consumers.forEach(consumer -> consumer.close(CloseOptions.timeout(Duration.ZERO)));
        return result;
    }

    /** Sends at a fixed rate, and measures from each scheduled send to the message's arrival at a consumer. */
    static String latency(String topic, int size, int count, int rate) throws Exception {
        long[] latencies = new long[count];
        try (var producer = producer(0); var consumer = consumer(topic, 0, 1)) {
            producer.partitionsFor(topic);
            consumer.seekToEnd(consumer.assignment());
            consumer.assignment().forEach(consumer::position);
            long began = System.nanoTime();
            Thread sender = Thread.ofPlatform().start(() -> {
                byte[] template = body(size);
                long woke = began;
                for (int number = 0; number < count; number++) {
                    long due = began + number * 1_000_000_000L / rate;
                    while (System.nanoTime() < due) {
                        LockSupport.parkNanos(due - System.nanoTime());
                        woke = System.nanoTime();
                    }
                    // As in `hotfire bench`, a late timer does not count as latency.
                    due = Math.max(due, woke);
                    byte[] body = ByteBuffer.wrap(template.clone()).putLong(due).array();
                    producer.send(new ProducerRecord<>(topic, body));
                }
            });
            for (int received = 0; received < count; ) {
                for (var message : consumer.poll(POLL_TIME)) {
                    latencies[received++] = System.nanoTime() - message.value().getLong();
                }
            }
            sender.join();
            return result(count, began, latencies);
        }
    }

    static String result(int count, long began, long[] latencies) {
        double seconds = (System.nanoTime() - began) / 1e9;
        Arrays.sort(latencies);
        return "{\"messages\": %d, \"messagesPerSecond\": %s, \"P50 ms\": %s, \"P99 ms\": %s}"
            .formatted(count, count / seconds, percentileMs(latencies, 50), percentileMs(latencies, 99));
    }

    static double percentileMs(long[] sorted, int percent) {
        return sorted.length == 0 ? 0 : sorted[(int) ((long) sorted.length * percent / 100)] / 1e6;
    }
}
