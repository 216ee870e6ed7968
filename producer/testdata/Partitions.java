import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends one record for each line "TOPIC:KEY" of a file, with the key in hexadecimal, and prints the
 * partition of each.
 *
 * <p>Arguments: broker address, file.
 */
public class Partitions {
    public static void main(String[] args) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0]);
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            List<Future<RecordMetadata>> results = new ArrayList<>();
            for (String line : Files.readAllLines(Path.of(args[1]))) {
                String[] fields = line.split(":", -1);
                results.add(producer.send(new ProducerRecord<>(fields[0], HexFormat.of().parseHex(fields[1]), new byte[0])));
            }
            for (Future<RecordMetadata> result : results) {
                System.out.println(result.get().partition());
            }
        }
    }
}
