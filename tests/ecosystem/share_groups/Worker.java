import java.io.BufferedWriter;
import java.io.FileWriter;
import java.io.PrintWriter;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.ShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Java's share consumer, with the arguments and the history of worker.py. */
public class Worker {
    static final int MAX_RECORDS = 200;
    static final int WORK_MS = 40;

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", arguments[0], "group.id", arguments[1],
            "max.poll.records", MAX_RECORDS, "share.acknowledgement.mode", "explicit");
        var text = new StringDeserializer();
        try (var consumer = new KafkaShareConsumer<>(settings, text, text);
             var history = new PrintWriter(new BufferedWriter(new FileWriter(arguments[2], true)))) {
            consumer.subscribe(List.of(arguments).subList(3, arguments.length));
            while (true) {
                var records = consumer.poll(Duration.ofSeconds(1));
                if (!records.isEmpty()) handle(consumer, records, history);
            }
        }
    }

    static void handle(
        ShareConsumer<String, String> consumer, ConsumerRecords<String, String> records, PrintWriter history
    ) throws InterruptedException {
        for (var record : records) {
            String[] words = record.value().split(" ");
            int count = record.deliveryCount().orElseThrow();
            String outcome = !words[1].equals("retry") ? words[1] : count == 1 ? "release" : "accept";
            String place = record.topic() + " " + record.partition() + " " + record.offset();
            history.println(outcome + " " + place + " " + count + " " + words[0]);
            consumer.acknowledge(record, AcknowledgeType.valueOf(outcome.toUpperCase(Locale.ROOT)));
        }
        history.flush();
        Thread.sleep(WORK_MS);
        consumer.commitSync().forEach((partition, error) -> {
            if (error.isEmpty()) history.println("confirmed " + partition.topic() + " " + partition.partition());
        });
        history.println("committed");
        history.flush();
    }
}
