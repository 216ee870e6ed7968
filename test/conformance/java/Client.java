import java.io.StringReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Drives Apache Kafka's Java client for test/conformance, which defines the commands. */
class Client {
  static final int FLUSH_EVERY = 100;
  static final int SEND_BATCH = 4;
  static final Properties SECURITY = new Properties();

  final String broker;
  final Admin admin;
  final KafkaConsumer<String, String> consumer;
  KafkaConsumer<String, String> member; // of a consumer group
  final List<String> changes = new ArrayList<>(); // of its assignment

  Client(String broker) {
    this.broker = broker;
    this.admin = Admin.create(properties());
    String isolation = System.getenv("READ_ISOLATION");
    Properties reading = isolation == null ? properties() : properties("isolation.level", isolation, "fetch.max.wait.ms", "25");
    this.consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
  }

  public static void main(String[] args) throws Exception {
    String file = System.getenv("CLIENT_PROPERTIES");
    if (file != null) {
      SECURITY.load(new StringReader(Files.readString(Path.of(file))));
      System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", SECURITY.getProperty("sasl.oauthbearer.token.endpoint.url", ""));
    }
    Client client = new Client(args[0]);
    Scanner lines = new Scanner(System.in);
    while (lines.hasNextLine()) {
      String last = "ok";
      try {
        client.handle(lines.nextLine().split(" ")).forEach(System.out::println);
      } catch (UnsupportedOperationException e) {
        last = "unsupported";
      } catch (Exception e) {
        Throwable cause = e instanceof ExecutionException ? e.getCause() : e;
        last = "error " + cause.toString().replaceAll("\\s+", " ");
      }
      System.out.println(last);
    }
  }

  List<String> handle(String[] line) throws Exception {
    String topic = line.length > 1 ? line[1] : null;
    switch (line[0]) {
      case "version" -> {
        Properties version = new Properties();
        version.load(Admin.class.getResourceAsStream("/kafka/kafka-version.properties"));
        return List.of(version.getProperty("version"));
      }
      case "create" ->
          admin.createTopics(List.of(new NewTopic(topic, Integer.parseInt(line[2]), (short) -1))).all().get();
      case "produce" -> produce(topic, Integer.parseInt(line[2]), line[3], Files.readAllLines(Path.of(line[4])),
          line.length > 5 ? Long.parseLong(line[5]) : 0);
      case "send" -> {
        return send(topic, Integer.parseInt(line[2]), line[3], Files.readAllLines(Path.of(line[4])), line[5].equals("idempotent"));
      }
      case "pay" -> {
        return pay(topic, Integer.parseInt(line[2]), line[3], Files.readAllLines(Path.of(line[4])));
      }
      case "read" -> {
        return read(new TopicPartition(topic, Integer.parseInt(line[2])), Long.parseLong(line[3]), Integer.parseInt(line[4]));
      }
      case "drain" -> {
        return drain(new TopicPartition(topic, Integer.parseInt(line[2])), Long.parseLong(line[3]));
      }
      case "offset" -> {
        return List.of("" + offset(new TopicPartition(topic, Integer.parseInt(line[2])), line[3]));
      }
      case "join" -> {
        member = new KafkaConsumer<>(properties("group.id", line[1], "auto.offset.reset", "earliest", "enable.auto.commit", "false",
            "session.timeout.ms", "6000", "heartbeat.interval.ms", "1000"), new StringDeserializer(), new StringDeserializer());
        member.subscribe(List.of(line[2]));
      }
      case "subscribe" -> subscribe(line);
      case "changes" -> {
        List<String> result = List.copyOf(changes);
        changes.clear();
        return result;
      }
      case "poll" -> {
        List<String> result = new ArrayList<>();
        member.poll(Duration.ofSeconds(1)).forEach(r -> result.add(r.partition() + " " + r.offset() + " " + r.value()));
        return result;
      }
      case "commit" -> member.commitSync();
      case "leave" -> member.close();
      case "group" -> {
        List<String> result = new ArrayList<>();
        admin.listConsumerGroupOffsets(line[1]).partitionsToOffsetAndMetadata().get()
            .forEach((partition, committed) -> result.add(partition.partition() + " " + committed.offset()));
        result.sort(null);
        result.add(0, admin.describeConsumerGroups(List.of(line[1])).all().get().get(line[1]).state().toString());
        return result;
      }
      case "deletegroup" -> admin.deleteConsumerGroups(List.of(line[1])).all().get();
      case "describe" -> {
        return admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions().stream()
            .map(p -> p.partition() + " " + p.leader().id()).toList();
      }
      case "setting" -> {
        return List.of(admin.describeConfigs(List.of(resource(topic))).all().get().get(resource(topic)).get(line[2]).value());
      }
      case "set" -> {
        AlterConfigOp op = new AlterConfigOp(new ConfigEntry(line[2], line[3]), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(resource(topic), List.of(op))).all().get();
      }
      case "grow" -> admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(Integer.parseInt(line[2])))).all().get();
      case "trim" -> {
        TopicPartition partition = new TopicPartition(topic, Integer.parseInt(line[2]));
        admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(Long.parseLong(line[3])))).all().get();
      }
      case "delete" -> admin.deleteTopics(List.of(topic)).all().get();
      case "transact" -> transact(topic, line[2]);
      default -> throw new UnsupportedOperationException();
    }
    return List.of();
  }

  /** All other settings are defaults. The producer is idempotent by default. */
  Properties properties(String... more) {
    Properties p = new Properties();
    p.putAll(SECURITY);
    p.put("bootstrap.servers", broker);
    for (int i = 0; i < more.length; i += 2) {
      p.put(more[i], more[i + 1]);
    }
    return p;
  }

  void subscribe(String[] line) throws Exception {
    Properties p = properties("group.id", line[1], "auto.offset.reset", "earliest", "enable.auto.commit", "false");
    for (int i = 3; i < line.length; i++) {
      p.load(new StringReader(line[i]));
    }
    member = new KafkaConsumer<>(p, new StringDeserializer(), new StringDeserializer());
    ConsumerRebalanceListener listener = new ConsumerRebalanceListener() {
      public void onPartitionsAssigned(Collection<TopicPartition> partitions) { changed("assigned", partitions); }
      public void onPartitionsRevoked(Collection<TopicPartition> partitions) { changed("revoked", partitions); }
      public void onPartitionsLost(Collection<TopicPartition> partitions) { changed("lost", partitions); }
    };
    if (!line[2].startsWith("^")) {
      member.subscribe(List.of(line[2].split(",")), listener);
      return;
    }
    // This file must also compile with kafka-clients 3.9, which lacks the class.
    Class<?> pattern = Class.forName("org.apache.kafka.clients.consumer.SubscriptionPattern");
    KafkaConsumer.class.getMethod("subscribe", pattern, ConsumerRebalanceListener.class)
        .invoke(member, pattern.getConstructor(String.class).newInstance(line[2]), listener);
  }

  void changed(String how, Collection<TopicPartition> partitions) {
    long now = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    partitions.forEach(p -> changes.add(how + " " + p.topic() + " " + p.partition() + " " + now));
  }

  KafkaProducer<String, String> producer(String... more) {
    return new KafkaProducer<>(properties(more), new StringSerializer(), new StringSerializer());
  }

  void produce(String topic, int partition, String codec, List<String> values, long pauseMillis) throws Exception {
    try (KafkaProducer<String, String> producer = producer("compression.type", codec)) {
      for (int from = 0; from < values.size(); from += FLUSH_EVERY) {
        List<Future<RecordMetadata>> acks = new ArrayList<>();
        for (String value : values.subList(from, Math.min(from + FLUSH_EVERY, values.size()))) {
          acks.add(producer.send(new ProducerRecord<>(topic, partition, null, value)));
        }
        for (Future<RecordMetadata> ack : acks) {
          ack.get();
        }
        Thread.sleep(pauseMillis);
      }
    }
  }

  List<String> send(String topic, int partition, String codec, List<String> lines, boolean idempotent) throws Exception {
    List<Future<RecordMetadata>> acks = new ArrayList<>();
    try (KafkaProducer<String, String> producer =
        producer("compression.type", codec, "enable.idempotence", "" + idempotent, "linger.ms", "60000")) {
      for (String line : lines) {
        String[] pair = line.split(":");
        ProducerRecord<String, String> record = new ProducerRecord<>(topic, partition, pair[0], pair[1]);
        record.headers().add("idempotency-key", pair[0].getBytes());
        acks.add(producer.send(record));
        if (acks.size() % SEND_BATCH == 0) {
          producer.flush();
        }
      }
    }
    List<String> offsets = new ArrayList<>();
    for (Future<RecordMetadata> ack : acks) {
      offsets.add("" + ack.get().offset());
    }
    return offsets;
  }

  List<String> pay(String topic, int partition, String header, List<String> lines) throws Exception {
    List<Future<RecordMetadata>> acks = new ArrayList<>();
    try (KafkaProducer<String, String> producer = producer()) {
      for (String line : lines) {
        String[] pair = line.split(":");
        ProducerRecord<String, String> record =
            new ProducerRecord<>(topic, partition < 0 ? null : partition, pair[0].isEmpty() ? null : pair[0], pair[1]);
        record.headers().add(header, pair[1].split("=")[0].getBytes());
        acks.add(producer.send(record));
        if (acks.size() % FLUSH_EVERY == 0) {
          producer.flush();
        }
      }
    }
    List<String> places = new ArrayList<>();
    for (Future<RecordMetadata> ack : acks) {
      places.add(ack.get().partition() + " " + ack.get().offset());
    }
    return places;
  }

  List<String> read(TopicPartition partition, long from, int count) {
    List<String> result = new ArrayList<>();
    consumer.assign(List.of(partition));
    consumer.seek(partition, from);
    while (result.size() < count) {
      consumer.poll(Duration.ofSeconds(1)).forEach(r -> result.add(r.offset() + " " + r.timestamp() + " " + r.value()));
    }
    return result.subList(0, count);
  }

  List<String> drain(TopicPartition partition, long from) {
    List<String> result = new ArrayList<>();
    consumer.assign(List.of(partition));
    consumer.seek(partition, from);
    long end = consumer.endOffsets(List.of(partition)).get(partition);
    while (consumer.position(partition) != end) {
      consumer.poll(Duration.ofMillis(100)).forEach(r -> result.add(r.offset() + " " + r.timestamp() + " " + r.value()));
    }
    result.add("" + consumer.position(partition));
    return result;
  }

  long offset(TopicPartition partition, String at) throws Exception {
    OffsetSpec spec = switch (at) {
      case "earliest" -> OffsetSpec.earliest();
      case "latest" -> OffsetSpec.latest();
      default -> OffsetSpec.forTimestamp(Long.parseLong(at));
    };
    return admin.listOffsets(Map.of(partition, spec)).partitionResult(partition).get().offset();
  }

  static ConfigResource resource(String topic) {
    return new ConfigResource(ConfigResource.Type.TOPIC, topic);
  }

  void transact(String topic, String id) throws Exception {
    try (KafkaProducer<String, String> producer = producer("transactional.id", id)) {
      producer.initTransactions();
      producer.beginTransaction();
      producer.send(new ProducerRecord<>(topic, "never")).get();
      producer.commitTransaction();
    }
  }
}
