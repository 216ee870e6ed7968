import java.io.FileReader;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;

/** Counts the words of the topic "text" into the topic "counts". Its argument is a properties file. */
public class WordCount {
  public static void main(String[] args) throws Exception {
    var properties = new Properties();
    try (var file = new FileReader(args[0])) {
      properties.load(file);
    }
    var string = Serdes.String();
    var builder = new StreamsBuilder();
    builder.stream("text", Consumed.with(string, string))
        .flatMapValues(line -> List.of(line.split(" ")))
        .groupBy((key, word) -> word, Grouped.with("words", string, string))
        .count(Materialized.as("totals"))
        .toStream()
        .mapValues(count -> count.toString())
        .to("counts", Produced.with(string, string));
    new KafkaStreams(builder.build(), properties).start();
  }
}
