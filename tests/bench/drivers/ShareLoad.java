import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Java's share consumers, with the commands and the output of share_load.py. */
public class ShareLoad {
    static volatile boolean isStopping;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        List<Thread> threads = new ArrayList<>();
        for (String line; (line = input.readLine()) != null; ) {
            isStopping = line.equals("stop");
            if (isStopping) {
                for (Thread thread : threads) thread.join();
                threads.clear();
                System.out.println("stopped");
            } else {
                String[] words = line.split(" ");
                Thread thread = new Thread(() -> consume(words[0], words[1], words[2], words[3], words[4]));
                thread.setDaemon(true);
                thread.start();
                threads.add(thread);
            }
        }
    }

    static void consume(String bootstrap, String group, String topic, String maxRecords, String pauseMs) {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", bootstrap, "group.id", group, "max.poll.records", maxRecords);
        var bytes = new ByteArrayDeserializer();
        try (var consumer = new KafkaShareConsumer<>(settings, bytes, bytes)) {
            consumer.subscribe(List.of(topic));
            while (!isStopping) {
                int count = consumer.poll(Duration.ofMillis(100)).count();
                if (count > 0) {
                    System.out.println(group + " " + count + " " + System.nanoTime());
                    Thread.sleep(Long.parseLong(pauseMs));
                }
            }
            consumer.commitSync(); // Closing would release the last poll's records to the other consumers.
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}
