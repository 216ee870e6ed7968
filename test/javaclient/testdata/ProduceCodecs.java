import java.util.ArrayList;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Produces 3,000 values, "CODEC payment N", with each codec in turn to partition 0 of each topic.
 *
 * <p>Arguments: broker address, topics.
 */
public class ProduceCodecs {
    public static void main(String[] args) throws Exception {
        for (String codec : new String[] {"none", "gzip", "snappy", "lz4", "zstd"}) {
            Map<String, Object> config = Map.of(
                "bootstrap.servers", args[0], "compression.type", codec, "batch.size", 200_000, "linger.ms", 60_000);
            var results = new ArrayList<Future<?>>();
            try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
                for (int topic = 1; topic < args.length; topic++) {
                    for (int i = 0; i < 3000; i++) {
                        results.add(producer.send(new ProducerRecord<>(args[topic], 0, "key", codec + " payment " + i)));
                    }
                }
            }
            for (var result : results) {
                result.get();
            }
        }
    }
}
