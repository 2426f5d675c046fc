import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Java's share consumers, with the arguments and the output of jobs.py. */
public class Jobs {
    static final long JOINING_MS = 5_000;

    public static void main(String[] arguments) {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        Map<String, Object> settings =
            Map.of("bootstrap.servers", arguments[0], "group.id", arguments[1], "max.poll.records", arguments[2]);
        long polls = Long.parseLong(arguments[3]);
        Duration timeout = Duration.ofMillis(Long.parseLong(arguments[4]));
        for (String jobMs : List.of(arguments).subList(5, arguments.length)) {
            new Thread(() -> {
                while (true) work(settings, arguments[1], polls, timeout, Long.parseLong(jobMs));
            }).start();
        }
    }

    static void work(Map<String, Object> settings, String topic, long polls, Duration timeout, long jobMs) {
        var text = new StringDeserializer();
        try (var consumer = new KafkaShareConsumer<>(settings, text, text)) {
            consumer.subscribe(List.of(topic));
            for (long readyMs = System.currentTimeMillis() + JOINING_MS; polls > 0; ) {
                var records = consumer.poll(timeout);
                if (System.currentTimeMillis() > readyMs) {
                    System.out.println("ready");
                    readyMs = Long.MAX_VALUE;
                }
                for (var record : records) {
                    Thread.sleep(jobMs);
                    System.out.println("job " + record.value() + " " + System.currentTimeMillis());
                }
                if (!records.isEmpty()) {
                    consumer.commitSync();
                    polls--;
                }
            }
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}
