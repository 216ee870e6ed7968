import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Drives KafkaShareConsumer for test/conformance, whose shareworker.go defines the commands. */
class ShareWorkers {
  static final Duration POLL_TIMEOUT = Duration.ofMillis(100);

  /** A member of a share group. */
  interface Worker {
    List<ConsumerRecord<String, String>> take() throws InterruptedException;

    /** Acknowledges a record of the last take. */
    void settle(int index, AcknowledgeType type);

    /** Sends the acknowledgments, and returns their errors. */
    List<? extends Exception> confirm();

    void close();
  }

  interface Factory {
    Worker start(Map<String, Object> config, String[] topics, String mode);
  }

  public static void main(String[] args) throws IOException {
    Properties version = new Properties();
    version.load(KafkaShareConsumer.class.getResourceAsStream("/kafka/kafka-version.properties"));
    serve(args[0], version.getProperty("version"), Consumer::new);
  }

  static void serve(String broker, String version, Factory factory) {
    Map<String, Worker> workers = new HashMap<>();
    Scanner lines = new Scanner(System.in);
    while (lines.hasNextLine()) {
      String[] words = lines.nextLine().split(" ");
      String last = "ok";
      try {
        switch (words[0]) {
          case "version" -> System.out.println(version);
          case "share" -> workers.put(words[1], factory.start(config(broker, words[2], words[5], words[6]), words[3].split(","), words[4]));
          default -> handle(workers.get(words[1]), words);
        }
      } catch (UnsupportedOperationException e) {
        last = "unsupported";
      } catch (Exception e) {
        last = "error " + oneLine(e);
      }
      System.out.println(last);
    }
  }

  static Map<String, Object> config(String broker, String group, String limit, String wait) {
    Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", broker, "group.id", group, "client.id", group,
        "key.deserializer", StringDeserializer.class, "value.deserializer", StringDeserializer.class));
    if (!limit.equals("0")) {
      config.put("share.acquire.mode", "record_limit");
      config.put("max.poll.records", limit);
    }
    if (!wait.equals("0")) {
      config.put("fetch.max.wait.ms", wait);
    }
    return config;
  }

  static void handle(Worker worker, String[] words) throws InterruptedException {
    switch (words[0]) {
      case "take" -> {
        for (var r : worker.take()) {
          System.out.println(r.topic() + " " + r.partition() + " " + r.offset() + " " + r.deliveryCount().orElseThrow() + " " + r.value());
        }
      }
      case "settle" -> {
        for (int i = 2; i < words.length; i++) {
          worker.settle(i - 2, AcknowledgeType.valueOf(words[i].toUpperCase(Locale.ROOT)));
        }
      }
      case "confirm" -> worker.confirm().forEach(e -> System.out.println("failed " + oneLine(e)));
      case "close" -> worker.close();
      default -> throw new UnsupportedOperationException();
    }
  }

  static String oneLine(Exception e) {
    return e.toString().replaceAll("\\s+", " ");
  }

  static class Consumer implements Worker {
    final KafkaShareConsumer<String, String> consumer;
    final List<ConsumerRecord<String, String>> taken = new ArrayList<>();

    Consumer(Map<String, Object> config, String[] topics, String mode) {
      if (mode.equals("explicit")) {
        config.put("share.acknowledgement.mode", mode);
      }
      consumer = new KafkaShareConsumer<>(config);
      consumer.subscribe(List.of(topics));
    }

    public List<ConsumerRecord<String, String>> take() {
      taken.clear();
      consumer.poll(POLL_TIMEOUT).forEach(taken::add);
      return taken;
    }

    public void settle(int index, AcknowledgeType type) {
      consumer.acknowledge(taken.get(index), type);
    }

    public List<? extends Exception> confirm() {
      return consumer.commitSync().values().stream().flatMap(Optional::stream).toList();
    }

    public void close() {
      consumer.close();
    }
  }
}
