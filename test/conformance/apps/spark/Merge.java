import org.apache.spark.sql.SparkSession;
import org.apache.spark.sql.streaming.Trigger;

/**
 * Merges topics into the topic "merged" with Spark Structured Streaming. Its arguments are the
 * bootstrap servers, the comma-separated topics and the checkpoint directory. failOnDataLoss keeps
 * its default, so the program exits if Spark takes a gap for lost records.
 */
public class Merge {
  public static void main(String[] args) throws Exception {
    var spark = SparkSession.builder().master("local[2]")
        .config("spark.ui.enabled", false).config("spark.log.level", "WARN").getOrCreate();

    var records = spark.readStream().format("kafka")
        .option("kafka.bootstrap.servers", args[0]).option("kafka.isolation.level", "read_committed")
        .option("subscribe", args[1]).option("startingOffsets", "earliest").load();

    records.select("value").writeStream().format("kafka")
        .option("kafka.bootstrap.servers", args[0]).option("topic", "merged")
        .option("checkpointLocation", args[2]).trigger(Trigger.ProcessingTime(500))
        .start().awaitTermination();
  }
}
