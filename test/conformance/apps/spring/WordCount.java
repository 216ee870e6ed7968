import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.TopicPartition;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.config.TopicBuilder;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.core.KafkaTemplate;

/** Counts the words of the topic "text" into "counts". It keeps its state in a compacted topic that it declares. */
@EnableAutoConfiguration
public class WordCount {
  private final Map<String, Integer> totals = new ConcurrentHashMap<>();
  @Autowired @Lazy private KafkaTemplate<String, String> template;

  public static void main(String[] args) {
    SpringApplication.run(WordCount.class, args);
  }

  @Bean
  NewTopic totalsTopic() {
    return TopicBuilder.name("totals").partitions(1).compact().build();
  }

  @Bean
  ApplicationRunner restore(ConsumerFactory<String, String> consumers, KafkaListenerEndpointRegistry listeners) {
    return args -> {
      var partition = new TopicPartition("totals", 0);
      try (var consumer = consumers.createConsumer("restore", null)) {
        consumer.assign(List.of(partition));
        long end = consumer.endOffsets(List.of(partition)).get(partition);
        while (consumer.position(partition) < end) {
          consumer.poll(Duration.ofMillis(100)).forEach(r -> totals.put(r.key(), Integer.valueOf(r.value())));
        }
      }
      listeners.getListenerContainer("wordcount").start();
    };
  }

  @KafkaListener(id = "wordcount", topics = "text", autoStartup = "false")
  void count(String line) {
    for (var word : line.split(" ")) {
      var total = totals.merge(word, 1, Integer::sum).toString();
      template.send("totals", word, total);
      template.send("counts", word, total);
    }
    template.flush();
  }
}
