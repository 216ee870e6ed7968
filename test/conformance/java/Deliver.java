import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.StringSerializer;

/** Has the deliver command of test/conformance, for every tested version of the Java client. */
public class Deliver {
  static final int PACED_INTERVAL_MILLIS = 300;
  static final int SLOW_CALLBACK_MILLIS = 400;

  public static void main(String[] args) throws Exception {
    KafkaProducer<String, String> producer = null;
    Scanner lines = new Scanner(System.in);
    while (lines.hasNextLine()) {
      List<String> words = List.of(lines.nextLine().split(" "));
      List<String> options = words.subList(3, words.size());
      if (producer == null) {
        producer = new KafkaProducer<>(properties(args[0], options), new StringSerializer(), new StringSerializer());
      }
      deliver(producer, words.get(1), words.get(2).split(","), options);
      System.out.println("ok");
    }
  }

  static Properties properties(String brokers, List<String> options) {
    Properties p = new Properties();
    p.put("bootstrap.servers", brokers);
    p.put("enable.idempotence", "true");
    if (options.contains("trace-interceptor")) {
      p.put("interceptor.classes", TraceInterceptor.class.getName());
    }
    for (String option : options) {
      String[] pair = option.split("=");
      if (pair.length == 2) {
        p.put(pair[0], pair[1]);
      }
    }
    return p;
  }

  /** Prints the IDs whose sends have succeeded. */
  static void deliver(Producer<String, String> producer, String topic, String[] ids, List<String> options) throws Exception {
    List<Future<RecordMetadata>> acks = new ArrayList<>();
    for (String id : ids) {
      ProducerRecord<String, String> record = new ProducerRecord<>(topic, options.contains("no-record-key") ? null : id, id);
      if (options.contains("idempotency-key")) {
        record.headers().add("idempotency-key", id.getBytes());
      }
      boolean isSlow = options.contains("slow-callback") && acks.isEmpty();
      acks.add(producer.send(record, isSlow ? Deliver::handleSlowly : null));
      if (options.contains("paced")) {
        Thread.sleep(PACED_INTERVAL_MILLIS);
      }
    }

    for (int i = 0; i < ids.length; i++) {
      try {
        acks.get(i).get();
        System.out.println(ids[i]);
      } catch (ExecutionException e) {
        System.err.println(ids[i] + " " + e.getCause());
      }
    }
  }

  /**
   * Takes as long over a failure as saving it in a database may. The client resends stored batches if
   * it finds a request timed out whose batch has just expired, and the delay makes that certain.
   */
  static void handleSlowly(RecordMetadata metadata, Exception failure) {
    if (failure != null) {
      LockSupport.parkNanos(SLOW_CALLBACK_MILLIS * 1_000_000L);
    }
  }

  /** Adds a header with a new span ID, as tracing does. */
  public static class TraceInterceptor implements ProducerInterceptor<String, String> {
    public ProducerRecord<String, String> onSend(ProducerRecord<String, String> record) {
      record.headers().add("span", UUID.randomUUID().toString().getBytes());
      return record;
    }

    public void onAcknowledgement(RecordMetadata metadata, Exception exception) {}

    public void configure(Map<String, ?> configs) {}

    public void close() {}
  }
}
