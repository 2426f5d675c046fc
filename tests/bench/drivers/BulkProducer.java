import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Produces values of the given size at full speed. `Neighbour` in neighbours.py describes its commands. */
public class BulkProducer {
    static volatile boolean running;
    static volatile long acknowledged;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        for (Scanner commands = new Scanner(System.in); commands.hasNext(); ) {
            String bootstrap = commands.next(), topic = commands.next();
            Thread sender = new Thread(() -> produce(bootstrap, topic, Integer.parseInt(arguments[0])));
            running = true;
            sender.start();
            do {
                System.out.println(acknowledged);
            } while (commands.next().equals("count"));
            running = false;
            sender.join();
            System.out.println(acknowledged);
        }
    }

    static void produce(String bootstrap, String topic, int valueBytes) {
        // The small buffer drains quickly at the end of a round.
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "buffer.memory", 4 << 20);
        Callback count = (metadata, error) -> {
            if (error != null) fail(error);
            acknowledged++;
        };
        byte[] value = new byte[valueBytes];
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            while (running) producer.send(new ProducerRecord<>(topic, value), count);
        }
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
