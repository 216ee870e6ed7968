import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.Map;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SerializationSchema;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Copies each line "WORD COUNT" of the topic "text" to a record of "counts", in an embedded Flink
 * cluster that resumes from the latest retained checkpoint. Its arguments are the bootstrap
 * servers, the checkpoint directory and the transaction naming strategy.
 */
public class Copy {
  record Field(int index) implements SerializationSchema<String> {
    public byte[] serialize(String line) {
      return line.split(" ")[index].getBytes();
    }
  }

  public static void main(String[] args) throws Exception {
    var checkpoints = Files.createDirectories(Path.of(args[1]));
    var config = Configuration.fromMap(Map.of(
        "parallelism.default", "2",
        "rest.bind-address", "127.0.0.1",
        "execution.checkpointing.interval", "500ms",
        "execution.checkpointing.dir", checkpoints.toUri().toString(),
        "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION"));
    try (var files = Files.walk(checkpoints)) {
      files.filter(file -> file.endsWith("_metadata")).map(Path::getParent)
          .max(Comparator.comparing(dir -> Long.valueOf(dir.getFileName().toString().replace("chk-", ""))))
          .ifPresent(dir -> config.setString("execution.state-recovery.path", dir.toUri().toString()));
    }
    var source = KafkaSource.<String>builder().setBootstrapServers(args[0]).setTopics("text")
        .setValueOnlyDeserializer(new SimpleStringSchema()).build();
    var records = KafkaRecordSerializationSchema.<String>builder().setTopic("counts")
        .setKeySerializationSchema(new Field(0)).setValueSerializationSchema(new Field(1)).build();
    var sink = KafkaSink.<String>builder().setBootstrapServers(args[0]).setRecordSerializer(records)
        .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE).setTransactionalIdPrefix("copy")
        .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(args[2])).build();
    var flink = StreamExecutionEnvironment.createLocalEnvironment(config);
    flink.fromSource(source, WatermarkStrategy.noWatermarks(), "text").sinkTo(sink);
    flink.execute();
  }
}
