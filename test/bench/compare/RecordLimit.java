import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Reads a topic in a share group with record_limit, and prints the first eight bytes of each value as
 * a number. The arguments are the brokers, the group and the topic.
 */
public class RecordLimit {
    public static void main(String[] args) {
        Map<String, Object> configs = Map.of(
            "bootstrap.servers", args[0], "group.id", args[1], "share.acquire.mode", "record_limit");

        try (var consumer = new KafkaShareConsumer<>(configs, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(args[2]));
            while (!System.out.checkError()) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println(ByteBuffer.wrap(record.value()).getLong());
                }
            }
        }
    }
}
