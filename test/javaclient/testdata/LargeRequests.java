import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.GroupIdNotFoundException;
import org.apache.kafka.common.message.FetchRequestData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.FetchRequest;
import org.apache.kafka.common.requests.FetchResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Utils;

/**
 * Sends requests about many consumer groups, topics or partitions, and prints what came back.
 *
 * <p>Arguments: broker address, number of consumer groups to describe, of topics to subscribe to,
 * of partitions to fetch, and of topics and partitions that exist among those.
 */
public class LargeRequests {
    static final int TIMEOUT_MS = 240_000;

    public static void main(String[] args) throws Exception {
        int existing = Integer.parseInt(args[4]);
        try (var admin = Admin.create(Map.of(
                "bootstrap.servers", args[0],
                "request.timeout.ms", TIMEOUT_MS,
                "default.api.timeout.ms", TIMEOUT_MS))) {
            admin.createTopics(List.of(new NewTopic("wide", existing, (short) 1))).all().get();
            describeGroups(admin, names("", Integer.parseInt(args[1])));
            // Long names, as change data capture tools derive them from tables.
            var topics = names("cdc.production.payments.public.settlement_instructions_", Integer.parseInt(args[2]));
            var created = topics.subList(0, existing);
            admin.createTopics(created.stream().map(t -> new NewTopic(t, 1, (short) 1)).toList()).all().get();
            consume(args[0], topics, created);
            fetch(args[0], Integer.parseInt(args[3]));
        }
    }

    static List<String> names(String prefix, int n) {
        return Stream.generate(() -> prefix + UUID.randomUUID()).limit(n).toList();
    }

    /** Describes groups of which only the first exists. */
    static void describeGroups(Admin admin, List<String> groups) throws Exception {
        var offsets = Map.of(new TopicPartition("wide", 0), new OffsetAndMetadata(0));
        admin.alterConsumerGroupOffsets(groups.get(0), offsets).all().get();
        int found = 0, missing = 0;
        for (var result : admin.describeConsumerGroups(groups).describedGroups().values()) {
            try {
                result.get();
                found++;
            } catch (ExecutionException e) {
                if (!(e.getCause() instanceof GroupIdNotFoundException)) {
                    throw e;
                }
                missing++;
            }
        }
        System.out.println("groups found " + found + ", missing " + missing);
    }

    /** Subscribes to all topics, reads a record from two of those that exist, and commits. */
    static void consume(String broker, List<String> topics, List<String> created) throws Exception {
        Map<String, Object> producing = Map.of("bootstrap.servers", broker);
        try (var producer = new KafkaProducer<>(producing, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(created.get(0), "first")).get();
            producer.send(new ProducerRecord<>(created.get(created.size() - 1), "last")).get();
        }
        Map<String, Object> consuming = Map.of(
            "bootstrap.servers", broker,
            "group.id", "g",
            "auto.offset.reset", "earliest",
            "allow.auto.create.topics", false,
            "enable.auto.commit", false,
            "default.api.timeout.ms", TIMEOUT_MS);
        try (var consumer = new KafkaConsumer<>(consuming, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(topics);
            var values = new HashSet<String>();
            while (values.size() < 2) {
                consumer.poll(Duration.ofSeconds(1)).forEach(r -> values.add(r.value()));
            }
            consumer.commitSync();
            long committed = consumer.committed(consumer.assignment()).values().stream().filter(o -> o != null).count();
            System.out.println("partitions assigned " + consumer.assignment().size() + ", committed " + committed);
        }
    }

    /**
     * Fetches partitions of topic "wide" with the client's protocol classes, because a consumer
     * leaves out partitions that do not exist.
     */
    static void fetch(String broker, int partitions) throws Exception {
        var topic = new FetchRequestData.FetchTopic().setTopic("wide");
        for (int i = 0; i < partitions; i++) {
            topic.partitions().add(new FetchRequestData.FetchPartition().setPartition(i).setPartitionMaxBytes(1 << 20));
        }
        short version = 12;
        var header = new RequestHeader(ApiKeys.FETCH, version, "large", 1);
        var request = new FetchRequest(new FetchRequestData().setTopics(List.of(topic)), version);
        byte[] frame = Utils.toArray(request.serializeWithHeader(header));
        try (var socket = new Socket(Utils.getHost(broker), Utils.getPort(broker))) {
            var out = new DataOutputStream(socket.getOutputStream());
            out.writeInt(frame.length);
            out.write(frame);
            var in = new DataInputStream(socket.getInputStream());
            var response = (FetchResponse) AbstractResponse.parseResponse(ByteBuffer.wrap(in.readNBytes(in.readInt())), header);
            var codes = new TreeMap<Short, Integer>();
            response.data().responses().forEach(t -> t.partitions().forEach(p -> codes.merge(p.errorCode(), 1, Integer::sum)));
            System.out.println("partitions fetched, by error code " + codes);
        }
    }
}
