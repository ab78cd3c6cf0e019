import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.List;

/**
 * A team's application: Application remoting|grpc ADDRESS TEAM FIRST_NUMBER, with its key in SECRET_KEY.
 *
 * It sends and consumes numbered messages of every kind until it is killed. It prints "acknowledged KIND NUMBER",
 * "failed KIND NUMBER CAUSE" and "received KIND NUMBER", which xtask/src/lifecycle/history.rs checks.
 */
public abstract class Application {
    static final int KEYS = 3;
    static final long SEND_INTERVAL_MS = 2_000;
    static final long DELAY_MS = 1_500;
    /** Long enough for a busy machine. */
    static final Duration TIMEOUT = Duration.ofSeconds(20);

    enum Kind {
        PLAIN("events"),
        /** The consumer fails the first delivery. */
        RETRIED("events"),
        ORDERED("orders"),
        DELAYED("reminders"),
        COMMITTED("payments"),
        /** The producer commits only in response to a transaction check. */
        CHECKED("payments"),
        ROLLED_BACK("payments");

        final String topic;

        Kind(String topic) {
            this.topic = topic;
        }

        static Kind of(String body) {
            return valueOf(body.split(" ")[0]);
        }
    }

    final String team;
    final String accessKey;
    final String secretKey = System.getenv("SECRET_KEY");

    Application(String team) {
        this.team = team;
        this.accessKey = team + "-app";
    }

    /** Returns normally only if the broker has acknowledged the message. */
    abstract void send(Kind kind, long key, byte[] body) throws Exception;

    String topic(Kind kind) {
        return team + "_" + kind.topic;
    }

    List<String> unorderedTopics() {
        return List.of(topic(Kind.PLAIN), topic(Kind.DELAYED), topic(Kind.COMMITTED));
    }

    /** Returns true if the message was processed. Attempts count from 1. */
    static boolean process(String body, int attempt) {
        if (Kind.of(body) == Kind.RETRIED && attempt == 1) {
            return false;
        }
        System.out.println("received " + body);
        return true;
    }

    /** Repeats each message until it is acknowledged, which the order of a key requires. */
    void produce(Kind kind, long number) {
        while (true) {
            String body = kind + " " + number;
            try {
                Thread.sleep(SEND_INTERVAL_MS);
                send(kind, number % KEYS, body.getBytes(UTF_8));
                System.out.println("acknowledged " + body);
                number++;
            } catch (Exception error) {
                System.out.println("failed " + body + " " + (error + "; " + error.getCause()).replace('\n', ' '));
            }
        }
    }

    public static void main(String[] args) {
        try {
            Application application = args[0].equals("grpc")
                ? new GrpcApplication(args[1], args[2]) : new RemotingApplication(args[1], args[2]);
            for (Kind kind : Kind.values()) {
                new Thread(() -> application.produce(kind, Long.parseLong(args[3]))).start();
            }
        } catch (Throwable error) {
            error.printStackTrace();
            // The clients' threads would keep the process alive.
            Runtime.getRuntime().halt(1);
        }
    }
}
