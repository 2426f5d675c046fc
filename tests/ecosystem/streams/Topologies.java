// Runs the cases of tests/support/streams/described.py through Kafka Streams' TopologyTestDriver.
// Reads one case from each line of stdin, and prints one line with the records that each node has emitted.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.processor.api.Processor;
import org.apache.kafka.streams.state.*;

@SuppressWarnings("unchecked")
public class Topologies {
    static final int KEYS = 5;
    // Kafka Streams emits the unmatched records of a join only when a later record arrives. This key's records
    // pass every step, and are left out of the results.
    static final String FLUSH = "flush";

    final StreamsBuilder builder = new StreamsBuilder();
    final List<Object> built = new ArrayList<>();
    final List<List<List<Object>>> results = new ArrayList<>();
    boolean isFlushing;

    public static void main(String[] arguments) throws Exception {
        var json = new ObjectMapper();
        var lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null; ) {
            System.out.println(json.writeValueAsString(new Topologies().run(json.readTree(line), arguments[0])));
        }
    }

    Object run(JsonNode described, String directory) {
        for (JsonNode node : described.get("nodes")) {
            built.add(build(node));
            collect(node, built.get(built.size() - 1));
        }
        try (var driver = new TopologyTestDriver(builder.build(), settings(directory))) {
            long newest = 0;
            for (JsonNode record : described.get("records")) {
                Long value = record.get(2).isNull() ? null : record.get(2).asLong();
                send(driver, record.get(0).asText(), record.get(1).textValue(), value, record.get(3).asLong());
                newest = Math.max(newest, record.get(3).asLong());
            }
            isFlushing = true;
            for (JsonNode node : described.get("nodes")) {
                if (node.get("op").asText().equals("stream")) {
                    send(driver, node.get("topic").asText(), FLUSH, 1L, newest + 1_000);
                }
            }
        }
        return results;
    }

    static Properties settings(String directory) {
        var settings = new Properties();
        settings.put("application.id", "described");
        settings.put("state.dir", directory);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.LongSerde.class);
        settings.put("statestore.cache.max.bytes", 0);
        settings.put("dsl.store.suppliers.class", BuiltInDslStoreSuppliers.InMemoryDslStoreSuppliers.class);
        settings.put(StreamsConfig.InternalConfig.EMIT_INTERVAL_MS_KSTREAMS_OUTER_JOIN_SPURIOUS_RESULTS_FIX, 0L);
        return settings;
    }

    static void send(TopologyTestDriver driver, String topic, String key, Long value, long time) {
        driver.createInputTopic(topic, new StringSerializer(), new LongSerializer()).pipeInput(key, value, time);
    }

    static Long mix(Long left, Long right) {
        return ((left == null ? 1 : left) * 31 + (right == null ? 2 : right)) % 1009;
    }

    static String foreignKey(Long value) {
        return value % (KEYS + 2) > KEYS ? null : "k" + value % (KEYS + 2);
    }

    static String group(String key, Long value) {
        return FLUSH.equals(key) || value == 0 ? null : foreignKey(value);
    }

    static Duration ms(JsonNode node, String name) {
        return Duration.ofMillis(node.get(name).asLong());
    }

    Object input(JsonNode node, int side) {
        return side < node.path("inputs").size() ? built.get(node.get("inputs").get(side).asInt()) : null;
    }

    Object build(JsonNode node) {
        String op = node.get("op").asText(), topic = node.path("topic").asText();
        if (input(node, 0) instanceof KTable<?, ?> table) {
            return afterTable(node, (KTable<String, Long>) table);
        }
        var stream = (KStream<String, Long>) input(node, 0);
        return switch (op) {
            case "stream" -> builder.stream(topic);
            case "global" -> builder.globalTable(topic);
            case "table" -> node.path("versioned").asBoolean()
                ? builder.table(topic, Materialized.<String, Long>as(
                    Stores.persistentVersionedKeyValueStore(topic, Duration.ofDays(1))))
                : builder.table(topic);
            case "drop_tombstones" -> stream.filter((key, value) -> value != null);
            case "drop_keyless" -> stream.filter((key, value) -> key != null);
            case "filter" -> stream.filter((key, value) -> FLUSH.equals(key) || value % 4 != 0);
            case "map" -> stream.mapValues(value -> value + 1);
            case "repeat" -> stream.flatMapValues(value -> Collections.nCopies((int) (1 + value % 2), value));
            case "key_by" -> stream.selectKey((key, value) -> FLUSH.equals(key) ? key : "k" + value % KEYS);
            case "merge" -> stream.merge((KStream<String, Long>) input(node, 1));
            case "count" -> stream.groupByKey().count();
            case "sum" -> stream.groupByKey().reduce(Long::sum);
            case "fold" -> stream.groupByKey().<Long>aggregate(
                () -> 0L, (key, value, state) -> value % 11 == 0 ? null : (state * 31 + value) % 1009);
            case "window" -> window(node, stream.groupByKey());
            case "join" -> join(node, stream);
            default -> throw new IllegalArgumentException(op);
        };
    }

    Object afterTable(JsonNode node, KTable<String, Long> table) {
        var other = (KTable<String, Long>) input(node, 1);
        boolean isLeft = node.path("kind").asText().equals("left_join");
        java.util.function.Function<Long, String> on = Topologies::foreignKey;
        return switch (node.get("op").asText()) {
            case "filter" -> table.filter((key, value) -> value % 4 != 0);
            case "map" -> table.mapValues(value -> value + 1);
            case "group_by" -> aggregate(
                node.get("kind").asText(),
                table.groupBy((key, value) -> KeyValue.pair(group(key, value), value)));
            case "changes" -> table.toStream().filter((key, value) -> value != null);
            default -> node.path("on").asBoolean()
                ? isLeft ? table.leftJoin(other, on, Topologies::mix) : table.join(other, on, Topologies::mix)
                : isLeft ? table.leftJoin(other, Topologies::mix) : table.join(other, Topologies::mix);
        };
    }

    /** Keeps each group's values, because an extreme cannot be subtracted, and deletes a group that has none. */
    Object aggregate(String kind, KGroupedTable<String, Long> groups) {
        if (kind.equals("count")) {
            return groups.count().filter((key, count) -> count > 0);
        }
        KTable<String, List<Long>> lists = groups.aggregate(
            ArrayList::new,
            (key, value, values) -> { var more = new ArrayList<>(values); more.add(value); return more; },
            (key, value, values) -> { var fewer = new ArrayList<>(values); fewer.remove(value); return fewer; },
            Materialized.with(Serdes.String(), Serdes.ListSerde(ArrayList.class, Serdes.Long())));
        return lists.filter((key, values) -> !values.isEmpty()).mapValues(values -> switch (kind) {
            case "least" -> Collections.min(values);
            case "most" -> Collections.max(values);
            case "total" -> values.stream().reduce(0L, Long::sum);
            default -> values.stream().distinct().count();
        });
    }

    Object join(JsonNode node, KStream<String, Long> stream) {
        String kind = node.get("kind").asText();
        ValueJoiner<Long, Long, Long> mix = Topologies::mix;
        if (input(node, 1) instanceof KTable<?, ?> other) {
            var table = (KTable<String, Long>) other;
            // An inner join would drop the flushing record, which has no row.
            return kind.equals("join")
                ? stream.join(table, mix).merge(stream.filter((key, value) -> FLUSH.equals(key)))
                : stream.leftJoin(table, mix);
        }
        if (input(node, 1) instanceof GlobalKTable<?, ?> other) {
            var table = (GlobalKTable<String, Long>) other;
            KeyValueMapper<String, Long, String> on = (key, value) -> foreignKey(value);
            return kind.equals("join")
                ? stream.join(table, on, mix).merge(stream.filter((key, value) -> FLUSH.equals(key)))
                : stream.leftJoin(table, on, mix);
        }
        var other = (KStream<String, Long>) input(node, 1);
        var windows = JoinWindows.ofTimeDifferenceAndGrace(ms(node, "within"), ms(node, "grace"));
        return switch (kind) {
            case "join" -> stream.join(other, mix, windows);
            case "left_join" -> stream.leftJoin(other, mix, windows);
            default -> stream.outerJoin(other, mix, windows);
        };
    }

    Object window(JsonNode node, KGroupedStream<String, Long> grouped) {
        Duration size = ms(node, "size"), grace = ms(node, "grace");
        // The bounds of sliding and session windows are inclusive here.
        Duration reach = node.path("like_ours").asBoolean() ? size.minusMillis(1) : size;
        KTable<Windowed<String>, Long> sums = switch (node.get("kind").asText()) {
            case "fixed" -> grouped.windowedBy(TimeWindows.ofSizeAndGrace(size, grace).advanceBy(ms(node, "every")))
                .reduce(Long::sum, Materialized.with(Serdes.String(), Serdes.Long()));
            case "sliding" -> grouped.windowedBy(SlidingWindows.ofTimeDifferenceAndGrace(reach, grace)).reduce(Long::sum);
            default -> grouped.windowedBy(SessionWindows.ofInactivityGapAndGrace(reach, grace)).reduce(Long::sum);
        };
        return node.path("closed_only").asBoolean()
            ? sums.suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded()))
            : sums;
    }

    /** A row of the results has the key, the value and the time, and for a window also its start and end. */
    void collect(JsonNode node, Object step) {
        List<List<Object>> rows = new ArrayList<>();
        results.add(rows);
        if (step instanceof GlobalKTable<?, ?>) {
            return;
        }
        var stream = (KStream<Object, Long>) (step instanceof KTable<?, ?> table ? table.toStream() : step);
        stream.process(() -> (Processor<Object, Long, Void, Void>) record -> {
            List<Object> row = new ArrayList<>(Arrays.asList(record.key(), record.value(), record.timestamp()));
            if (record.key() instanceof Windowed<?> windowed) {
                row.set(0, windowed.key());
                row.addAll(List.of(windowed.window().start(), windowed.window().end()));
            }
            if (!FLUSH.equals(row.get(0)) && !(isFlushing && node.path("closed_only").asBoolean())) {
                rows.add(row);
            }
        });
    }
}
