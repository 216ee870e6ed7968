import java.time.Duration;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Reads each partition of a topic to its end, or to the first exception. It prints one line per
 * record, "PARTITION VALUE" with the value in hex, and "PARTITION error: TEXT" for an exception.
 *
 * <p>Arguments: broker address, topic.
 */
public class ReadPartitions {
    public static void main(String[] args) {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "fetch.max.wait.ms", 1);
        var out = new StringBuilder();
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var partitions = consumer.partitionsFor(args[1]).stream()
                .map(p -> new TopicPartition(p.topic(), p.partition())).toList();
            consumer.endOffsets(partitions).forEach((partition, end) -> {
                consumer.assign(List.of(partition));
                consumer.seek(partition, 0);
                try {
                    while (consumer.position(partition) < end) {
                        for (var record : consumer.poll(Duration.ofSeconds(1))) {
                            String hex = record.value() == null ? "" : HexFormat.of().formatHex(record.value());
                            out.append(partition.partition() + " " + hex + "\n");
                        }
                    }
                } catch (KafkaException e) {
                    Throwable cause = e;
                    while (cause.getCause() != null) {
                        cause = cause.getCause();
                    }
                    out.append(partition.partition() + " error: " + cause + "\n");
                }
            });
        }
        System.out.print(out);
    }
}
