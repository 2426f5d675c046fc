import java.time.Duration;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Java's clients write, read in groups, commit and run transactions. See protocol.py. */
public class Java {
    static final String PLAIN = "java", TRANSACTIONAL = "java-transactions";
    static final int PARTITIONS = 3, PACE_MS = 500, VALUE_BYTES = 2000;
    static Map<String, Object> common;

    public static void main(String[] arguments) {
        common = Map.of(
            "bootstrap.servers", arguments[0], "security.protocol", "SSL",
            "ssl.truststore.type", "PEM", "ssl.truststore.location", arguments[1] + "/ca.crt",
            "ssl.keystore.type", "PEM", "ssl.keystore.location", arguments[1] + "/admin.pem");
        var producer = producer(Map.of());
        String[] groups = arguments[2].split(","), transactionalIds = arguments[3].split(",");
        for (int each = 0; each < PARTITIONS; each++) {
            int index = each;
            start(() -> write(producer, index));
            start(() -> transact(index, transactionalIds[index]));
            start(() -> read(groups[index]));
        }
    }

    static Void write(KafkaProducer<String, String> producer, int partition) throws InterruptedException {
        for (int number = 0; ; number++) {
            String item = partition + "." + number;
            try {
                producer.send(record(PLAIN, partition, item)).get();
                System.out.println("write " + partition + " " + item);
            } catch (ExecutionException error) {
                System.err.println(partition + ": " + error);
            }
            Thread.sleep(PACE_MS);
        }
    }

    static Void transact(int writer, String name) throws InterruptedException {
        int number = 0;
        while (true) {
            // A new producer ends the transaction in which its predecessor failed.
            var producer = producer(Map.of("transactional.id", name));
            try {
                producer.initTransactions();
                while (true) {
                    String item = writer + "." + number++;
                    producer.beginTransaction();
                    for (int partition = 0; partition < PARTITIONS; partition++) {
                        producer.send(record(TRANSACTIONAL, partition, item));
                    }
                    producer.commitTransaction();
                    System.out.println("transaction " + name + " " + item);
                    Thread.sleep(PACE_MS);
                }
            } catch (KafkaException error) {
                System.err.println(name + ": " + error);
                producer.close(Duration.ZERO);
            }
        }
    }

    static Void read(String group) throws InterruptedException {
        var own = Map.of(
            "group.id", group, "enable.auto.commit", "false",
            "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        var consumer = new KafkaConsumer<>(settings(own), new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(PLAIN, TRANSACTIONAL));
        while (true) {
            try {
                var records = consumer.poll(Duration.ofSeconds(1));
                for (var record : records) {
                    String lane = group + "/" + record.topic() + ":" + record.partition();
                    System.out.println("read " + lane + " " + record.value().split(" ")[0]);
                }
                if (records.isEmpty()) continue;
                consumer.commitSync();
                System.out.println("commit " + group + " -");
            } catch (KafkaException error) {
                System.err.println(group + ": " + error);
            }
            Thread.sleep(PACE_MS / 4);
        }
    }

    static ProducerRecord<String, String> record(String topic, int partition, String item) {
        byte[] filler = new byte[VALUE_BYTES / 2];
        ThreadLocalRandom.current().nextBytes(filler);
        return new ProducerRecord<>(topic, partition, null, item + " " + HexFormat.of().formatHex(filler));
    }

    static KafkaProducer<String, String> producer(Map<String, String> own) {
        return new KafkaProducer<>(settings(own), new StringSerializer(), new StringSerializer());
    }

    static Map<String, Object> settings(Map<String, String> own) {
        var settings = new HashMap<>(common);
        settings.putAll(own);
        return settings;
    }

    static void start(Callable<Void> lane) {
        new Thread(() -> {
            try {
                lane.call();
            } catch (Exception error) {
                error.printStackTrace();
                System.exit(1);
            }
        }).start();
    }
}
