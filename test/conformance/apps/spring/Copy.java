import java.util.List;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Lazy;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;

/** Copies the topic "text" to "counts". Unlike WordCount, it has no state that a rollback would leave wrong. */
@EnableAutoConfiguration
public class Copy {
  @Autowired @Lazy private KafkaTemplate<String, String> template;

  public static void main(String[] args) {
    SpringApplication.run(Copy.class, args);
  }

  @KafkaListener(id = "wordcount", topics = "text", batch = "true")
  void copy(List<ConsumerRecord<String, String>> records) {
    records.forEach(r -> template.send("counts", r.key(), r.value()));
  }
}
