// Counts orders in Kafka Streams' TopologyTestDriver, as orders.py does in Streamkeep.
// Arguments: "hourly" or "regional", "default" or "mended", and a state directory.
// Reads an order's time and its region, if any, from each line of stdin. Prints each key's last count.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;

public class Orders {
    public static void main(String[] arguments) {
        var settings = new Properties();
        settings.put("application.id", arguments[0]);
        settings.put("state.dir", arguments[2]);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        var topology = topology(arguments[0].equals("hourly"), arguments[1].equals("mended"));
        try (var driver = new TopologyTestDriver(topology, settings)) {
            var orders = driver.createInputTopic("orders", new StringSerializer(), new StringSerializer());
            new BufferedReader(new InputStreamReader(System.in)).lines()
                .forEach(line -> orders.pipeInput(null, line, Long.parseLong(line.split(" ")[0])));
            driver.createOutputTopic("counts", new StringDeserializer(), new LongDeserializer())
                .readKeyValuesToMap().values().forEach(System.out::println);
        }
    }

    static Topology topology(boolean isHourly, boolean isMended) {
        var builder = new StreamsBuilder();
        KGroupedStream<String, String> regions = builder.<String, String>stream("orders")
            .groupBy((key, order) -> order.contains(" ") ? order.split(" ")[1] : isMended ? "unknown" : null);
        // There is no default grace: a program chooses one of these two.
        var hour = Duration.ofHours(1);
        var hours = isMended ? TimeWindows.ofSizeAndGrace(hour, Duration.ofDays(1)) : TimeWindows.ofSizeWithNoGrace(hour);
        KStream<String, Long> counts = isHourly
            ? regions.windowedBy(hours).count().toStream((window, count) -> window.toString())
            : regions.count().toStream();
        counts.to("counts", Produced.with(Serdes.String(), Serdes.Long()));
        return builder.build();
    }
}
