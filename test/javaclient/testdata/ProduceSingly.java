import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Produces three records, one at a time, and prints the offset of each.
 *
 * <p>Arguments: broker address, topic.
 */
public class ProduceSingly {
    public static void main(String[] args) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0]);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (int i = 0; i < 3; i++) {
                System.out.println(producer.send(new ProducerRecord<>(args[1], "payment " + i)).get().offset());
            }
        }
    }
}
