import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Reads partition 0 of a topic from offset 0 with fetch.min.bytes equal to the default
 * max.partition.fetch.bytes, and prints the number of records read. A fetch that waits does so for
 * longer than the program runs.
 *
 * <p>Arguments: broker address, topic, number of records to read.
 */
public class MinBytes {
    public static void main(String[] args) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", args[0],
            "fetch.min.bytes", 1048576,
            "fetch.max.wait.ms", 300_000,
            "request.timeout.ms", 400_000);
        var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        var partition = new TopicPartition(args[1], 0);
        consumer.assign(List.of(partition));
        consumer.seek(partition, 0);
        long read = 0, wanted = Long.parseLong(args[2]);
        for (int polled = 1; polled > 0 && read < wanted; read += polled) {
            polled = consumer.poll(Duration.ofSeconds(60)).count();
        }
        System.out.println(Math.min(read, wanted));
        System.exit(0); // close would wait for the fetch in flight
    }
}
