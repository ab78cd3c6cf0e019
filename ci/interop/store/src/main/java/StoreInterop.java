import com.alibaba.fastjson.JSONObject;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;

/** Alternates RocketMQ and hotfire on the same stores: StoreInterop HOTFIRE SCRATCH [SCENARIO...]. */
public class StoreInterop {
    private static final long SMALL = 256 << 10;
    private static int passed = 0;
    private static int failed = 0;
    private static String hotfire;
    private static Path scratch;
    private static String namesrv;
    /** The scenarios to run. If it is empty, all scenarios run. */
    private static List<String> wanted;

    interface Steps {
        void of(Scene scene) throws Exception;
    }

    interface Step {
        void run() throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        hotfire = arguments[0];
        scratch = Path.of(arguments[1]);
        wanted = List.of(arguments).subList(2, arguments.length);
        int port = Node.freePort();
        namesrv = "127.0.0.1:" + port;
        Path home = Scene.home(scratch.resolve("namesrv"));
        Path conf = home.resolve("namesrv.conf");
        Files.writeString(conf, "listenPort=" + port + "\n");
        Node.namesrv(home, conf).listens(port);
        scene("clean", SMALL, StoreInterop::clean);
        scene("killed", SMALL, StoreInterop::killed);
        scene("ours", SMALL, StoreInterop::ours);
        scene("waiting", SMALL, StoreInterop::waiting);
        scene("undecided", SMALL, StoreInterop::undecided);
        scene("large", 1L << 30, StoreInterop::large);
        System.out.println("store: " + passed + " passed, " + failed + " failed");
        System.exit(failed == 0 ? 0 : 1);
    }

    /** Runs a scenario up to its first failure, because the later steps depend on the earlier ones. */
    private static void scene(String name, long segment, Steps steps) throws Exception {
        if (!wanted.isEmpty() && !wanted.contains(name)) {
            return;
        }
        Scene scene = new Scene(hotfire, scratch, namesrv, name, segment);
        try {
            steps.of(scene);
        } catch (Throwable ended) {
            System.out.println("        aborted the scenario " + name);
        } finally {
            scene.end();
        }
    }

    static void check(String name, Step step) throws Exception {
        long start = System.nanoTime();
        try {
            step.run();
            passed++;
            System.out.printf("ok      %-76s %6d ms%n", name, (System.nanoTime() - start) / 1000000);
        } catch (Throwable error) {
            failed++;
            System.out.println("FAILED  " + name + ": " + error);
            if (!(error instanceof AssertionError)) {
                error.printStackTrace(System.out);
            }
            throw error;
        }
    }

    /** Alternates the brokers with graceful shutdowns, and then deletes the first segment. */
    private static void clean(Scene scene) throws Exception {
        rocketmqWrites(scene, "clean");
        check("clean: a group selects by SQL92", scene::selectBySql);
        check("clean: RocketMQ stops", scene::stop);
        Image before = image;
        List<JSONObject> carried = new ArrayList<>();
        check("clean: RocketMQ persisted delay offsets and a filter",
            () -> carried.addAll(scene.mustHaveLegacyTables()));
        files(scene, "clean: RocketMQ's files");
        if (System.getenv("KEEP") != null) {
            new ProcessBuilder("cp", "-a", "--sparse=always", scene.store.toString(),
                scratch.resolve("written-by-rocketmq").toString()).inheritIO().start().waitFor();
        }
        check("clean: hotfire opens the store", () -> scene.serve("hotfire"));
        check("clean: hotfire serves " + before.count() + " messages, all queues equal",
            () -> scene.mustShow(before, true));
        check("clean: hotfire reports the delay offsets", () -> scene.mustReportDelayOffsets(carried.get(0)));
        resume(scene, "clean: on hotfire");
        check("clean: hotfire stops", scene::stop);
        check("clean: hotfire preserves delay offsets and filters", () -> {
            List<JSONObject> now = scene.legacyTables();
            Scene.mustNotRegress(carried.get(0), now.get(0));
            Image.must(now.get(1).equals(carried.get(1)), now.get(1) + " instead of " + carried.get(1));
        });
        Image between = image;
        files(scene, "clean: the files of both");
        check("clean: RocketMQ opens the store that hotfire extended", () -> scene.serve("rocketmq"));
        check("clean: RocketMQ serves " + between.count() + " messages, all queues equal",
            () -> scene.mustShow(between, false));
        check("clean: each delayed message is delivered once", () -> {
            for (int tries = 0; scene.count(scene.traffic.delayed) < 10; tries++) {
                Image.must(tries < 200, "only " + scene.count(scene.traffic.delayed) + " of 10 were delivered");
                Thread.sleep(100);
            }
            Thread.sleep(300);
            Image.must(scene.count(scene.traffic.delayed) == 10, "some messages were delivered twice");
        });
        resume(scene, "clean: on RocketMQ again");
        check("clean: RocketMQ stops again", scene::stop);
        Image last = image;
        check("clean: hotfire opens the store again", () -> scene.serve("hotfire"));
        check("clean: hotfire serves " + last.count() + " messages, all queues equal",
            () -> scene.mustShow(last, true));
        resume(scene, "clean: on hotfire again");
        check("clean: hotfire stops again", scene::stop);
        files(scene, "clean: the files of both, twice");
        headless(scene);
    }

    /** Both brokers must report the same queue bounds after retention has deleted the first segment. */
    private static void headless(Scene scene) throws Exception {
        try (Stream<Path> segments = Files.list(scene.store.resolve("commitlog"))) {
            Files.delete(segments.sorted().findFirst().orElseThrow());
        }
        check("headless: RocketMQ opens a log whose first segment is gone", () -> scene.serve("rocketmq"));
        check("headless: RocketMQ serves the rest", () -> image = scene.image(false));
        check("headless: RocketMQ stops", scene::stop);
        check("headless: hotfire opens the store", () -> scene.serve("hotfire"));
        check("headless: hotfire serves " + image.count() + " messages, all bounds equal",
            () -> scene.mustShow(image, false));
        resume(scene, "headless: on hotfire");
        check("headless: hotfire stops", scene::stop);
    }

    /** Alternates the brokers, and stops each with kill -9. */
    private static void killed(Scene scene) throws Exception {
        rocketmqWrites(scene, "killed");
        check("killed: RocketMQ is killed", scene::kill);
        Image before = image;
        check("killed: hotfire recovers the store", () -> scene.serve("hotfire"));
        check("killed: hotfire serves " + before.count() + " messages, all queues equal",
            () -> scene.mustShow(before, true));
        resume(scene, "killed: on hotfire");
        check("killed: hotfire is killed", scene::kill);
        Image between = image;
        check("killed: RocketMQ recovers the store", () -> scene.serve("rocketmq"));
        check("killed: RocketMQ serves " + between.count() + " messages, all queues equal",
            () -> scene.mustShow(between, false));
        resume(scene, "killed: on RocketMQ after a kill");
        check("killed: RocketMQ stops", scene::stop);
        files(scene, "killed: the files of both");
    }

    /** Alternates the brokers on a store that hotfire created. */
    private static void ours(Scene scene) throws Exception {
        check("ours: hotfire starts with an empty store", () -> scene.serve("hotfire"));
        check("ours: topics", scene::createTopics);
        check("ours: sends, batches, several segments", () -> scene.traffic.common(600));
        check("ours: two groups commit", scene::commit);
        check("ours: hotfire serves the messages that it accepted", () -> image = scene.image(false));
        check("ours: hotfire stops", scene::stop);
        Image before = image;
        files(scene, "ours: hotfire's files");
        check("ours: RocketMQ opens the store", () -> scene.serve("rocketmq"));
        check("ours: RocketMQ serves " + before.count() + " messages, all queues equal",
            () -> scene.mustShow(before, false));
        resume(scene, "ours: on RocketMQ");
        check("ours: RocketMQ is killed", scene::kill);
        check("ours: hotfire recovers the store", () -> scene.serve("hotfire"));
        Image between = image;
        check("ours: hotfire serves " + between.count() + " messages, all queues equal",
            () -> scene.mustShow(between, false));
        resume(scene, "ours: on hotfire again");
        check("ours: hotfire is killed", scene::kill);
        Image last = image;
        check("ours: RocketMQ recovers the store", () -> scene.serve("rocketmq"));
        check("ours: RocketMQ serves " + last.count() + " messages, all queues equal",
            () -> scene.mustShow(last, false));
        resume(scene, "ours: on RocketMQ after a kill");
        check("ours: RocketMQ stops", scene::stop);
        files(scene, "ours: the files of both");
    }

    /** Switches brokers while delayed messages and retries are pending. Each must be delivered once. */
    private static void waiting(Scene scene) throws Exception {
        List<String> delayed = new ArrayList<>();
        List<String> again = new ArrayList<>();
        check("waiting: RocketMQ starts with an empty store", () -> scene.serve("rocketmq"));
        check("waiting: topics", scene::createTopics);
        check("waiting: sends", () -> scene.traffic.common(40));
        for (String turn : List.of("RocketMQ", "hotfire", "RocketMQ again")) {
            String next = turn.startsWith("RocketMQ") ? "hotfire" : "rocketmq";
            int number = again.size();
            check("waiting: " + turn + " delivers the messages that become due", () -> {
                delayed.addAll(scene.traffic.delay("soon" + number, Traffic.LEVEL_1S, 10));
                again.add(scene.sendBack(number, Traffic.LEVEL_1S));
                scene.mustDeliver(delayed, again);
            });
            check("waiting: " + turn + " accepts longer delays and stops", () -> {
                delayed.addAll(scene.traffic.delay("later" + number, Traffic.LEVEL_5S, 10));
                scene.traffic.delay("much later" + number, Traffic.LEVEL_2H, 10);
                again.add(scene.sendBack(number + 1, Traffic.LEVEL_5S));
                scene.stop();
            });
            files(scene, "waiting: the files of " + turn);
            check("waiting: " + next + " starts", () -> scene.serve(next));
            check("waiting: " + next + " delivers the pending messages once", () -> scene.mustDeliver(delayed, again));
        }
        check("waiting: hotfire stops", scene::stop);
    }

    /** Switches brokers while transactions are pending. */
    private static void undecided(Scene scene) throws Exception {
        scene.set("transactionTimeOut=1000", "transactionCheckInterval=1000");
        Undecided transactions = new Undecided(namesrv, scene.traffic.transaction);
        try {
            check("undecided: RocketMQ starts with an empty store", () -> scene.serve("rocketmq"));
            check("undecided: topics", scene::createTopics);
            leave(scene, transactions, "RocketMQ", scene::stop, "hotfire");
            leave(scene, transactions, "hotfire", scene::stop, "rocketmq");
            // RocketMQ is killed before it persists its transaction check offset.
            leave(scene, transactions, "RocketMQ again", scene::killNow, "hotfire");
            leave(scene, transactions, "hotfire again", scene::killNow, "rocketmq5");
            leave(scene, transactions, "RocketMQ 5", scene::stop, "hotfire");
            check("undecided: no message was delivered twice", () -> {
                transactions.send("last");
                scene.mustHold(transactions.committed);
            });
        } finally {
            transactions.end();
        }
    }

    /** Leaves transactions pending on the current broker, stops it, and lets the broker `next` resolve them. */
    private static void leave(Scene scene, Undecided transactions, String turn, Step end, String next)
        throws Exception {
        check("undecided: " + turn + " accepts transactions and checks the pending ones", () -> {
            transactions.send(turn.replace(' ', '-'));
            transactions.mustBeAsked();
            scene.mustHold(transactions.committed);
        });
        check("undecided: " + turn + " ends", end);
        files(scene, "undecided: the files of " + turn);
        transactions.decide();
        check("undecided: " + next + " starts", () -> scene.serve(next));
        check("undecided: " + next + " checks only those and delivers them once", () -> {
            transactions.mustBeAskedAboutNothingElse();
            scene.mustHold(transactions.committed);
        });
    }

    /** Alternates the brokers with the default segment size. */
    private static void large(Scene scene) throws Exception {
        check("large: RocketMQ starts with segments of 1 GiB", () -> scene.serve("rocketmq"));
        check("large: topics", scene::createTopics);
        check("large: sends and batches", () -> scene.traffic.common(60));
        check("large: two groups commit", scene::commit);
        check("large: RocketMQ serves the messages that it accepted", () -> image = scene.image(false));
        check("large: RocketMQ stops", scene::stop);
        Image before = image;
        check("large: hotfire opens the store", () -> scene.serve("hotfire"));
        check("large: hotfire serves " + before.count() + " messages, all queues equal",
            () -> scene.mustShow(before, false));
        resume(scene, "large: on hotfire");
        check("large: hotfire stops", scene::stop);
        check("large: RocketMQ opens the store again", () -> scene.serve("rocketmq"));
        check("large: RocketMQ serves " + image.count() + " messages, all queues equal",
            () -> scene.mustShow(image, false));
        check("large: RocketMQ stops again", scene::stop);
    }

    /** The most recent snapshot of the queues. */
    private static Image image;

    private static void rocketmqWrites(Scene scene, String name) throws Exception {
        check(name + ": RocketMQ starts with an empty store", () -> scene.serve("rocketmq"));
        check(name + ": topics", scene::createTopics);
        check(name + ": RocketMQ's directory is locked", scene::mustBeLocked);
        check(name + ": sends, batches, several segments", () -> scene.traffic.common(600));
        check(name + ": delays and transactions", scene.traffic::special);
        check(name + ": a message is sent back for a retry", () -> {
            scene.sendBack();
            // The message reaches the retry topic after a delay of one second.
            Thread.sleep(2000);
        });
        check(name + ": two groups commit", scene::commit);
        check(name + ": RocketMQ serves the messages that it accepted", () -> image = scene.image(true));
    }

    private static void files(Scene scene, String name) throws Exception {
        check(name + " are consistent", () -> {
            Files49 files = Files49.check(scene.store);
            scene.traffic.mustBeIn(files);
            System.out.println("        " + files.records.size() + " records in " + files.segments + " segments");
        });
    }

    /** Verifies that the current broker continues from the previous broker's state. */
    private static void resume(Scene scene, String name) throws Exception {
        check(name + ", consumer offsets are preserved", scene::mustKeepOffsets);
        check(name + ", queue offsets continue", () -> scene.traffic.common(100));
        check(name + ", groups commit again", scene::commit);
        if (!name.startsWith("headless")) {
            check(name + ", messages by their ids", scene::view);
        }
        // After a kill, RocketMQ discards its index and rebuilds only the part that recovery reads
        // (internals.md §4.4). In the headless scenario, the oldest messages have been deleted.
        boolean onlyNewest = name.startsWith("headless") || name.endsWith("after a kill");
        check(name + ", query by key", () -> scene.query(onlyNewest));
        check(name + ", all messages are readable", () -> image = scene.image(false));
    }
}
