import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * An idempotent producer using Apache Kafka's Java client. The arguments are a topic and NAME=VALUE
 * settings. Each input line is "PARTITION VALUE", and for each it prints "stored LINE OFFSET" or
 * "failed LINE ERROR". By default it retries for as long as the client allows.
 */
public final class Producer {
    public static void main(String[] args) throws Exception {
        Properties settings = new Properties();
        settings.put("enable.idempotence", "true");
        settings.put("acks", "all");
        settings.put("delivery.timeout.ms", String.valueOf(Integer.MAX_VALUE));
        settings.put("max.block.ms", String.valueOf(Long.MAX_VALUE));
        for (int i = 1; i < args.length; i++) {
            int at = args[i].indexOf('=');
            settings.put(args[i].substring(0, at), args[i].substring(at + 1));
        }
        PrintStream out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        System.setOut(System.err); // keep the client's log out of the reports
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            long number = 0;
            for (String line = in.readLine(); line != null; line = in.readLine()) {
                int space = line.indexOf(' ');
                int partition = Integer.parseInt(line.substring(0, space));
                long record = number++;
                producer.send(new ProducerRecord<>(args[0], partition, null, line.substring(space + 1)), (stored, error) ->
                    out.println(error == null ? "stored " + record + " " + stored.offset() : "failed " + record + " " + error));
            }
        }
    }
}
