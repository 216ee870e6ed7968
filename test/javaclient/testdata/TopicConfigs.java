import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.config.*;
import org.apache.kafka.common.errors.InvalidConfigurationException;
import org.apache.kafka.storage.internals.log.LogConfig;

/**
 * Arguments: BOOTSTRAP. Creates Debezium's schema history topic and prints its overrides. Then sets
 * every topic config to boundary values, and prints each config for which the broker's verdict
 * differs from that of Kafka's definition, or whose described value differs from Kafka's.
 */
public class TopicConfigs {
    static final List<String> VALUES = List.of(
        "-9223372036854775808", "-2147483648", "-131073", "-131072", "-3", "-2", "-1", "0", "1", "3", "4",
        "9", "10", "17", "18", "22", "23", "1000", "1048576", " +01048576 ", "67108865", "2147483647",
        "2147483648", "3153600000001", "9223372036854775807", "9223372036854775808", "", "0.25", "1.5",
        "7d", "true", " FALSE ", "producer", "uncompressed", "gzip", "snappy", "lz4", " zstd ", "GZIP",
        "none", " delete ", "compact", "CreateTime", "LogAppendTime", "*");

    public static void main(String[] args) throws Exception {
        try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", args[0]))) {
            var history = Map.of("cleanup.policy", "delete", "retention.ms", "" + Long.MAX_VALUE, "retention.bytes", "-1");
            admin.createTopics(List.of(new NewTopic("history", 1, (short) 1).configs(history))).all().get();
            var topic = new ConfigResource(ConfigResource.Type.TOPIC, "history");
            for (String name : new TreeSet<>(history.keySet())) {
                System.out.println(name + "=" + describe(admin, topic, name));
            }
            alter(admin, topic, "no.such.config", null, AlterConfigOp.OpType.DELETE);
            var differences = new TreeSet<String>();
            for (ConfigDef.ConfigKey key : LogConfig.configKeys().values()) {
                for (String value : key.internalConfig ? List.<String>of() : VALUES) {
                    compare(admin, topic, key, value, differences);
                }
                // A value that stayed could limit another config, as the minimum compaction lag does the maximum.
                alter(admin, topic, key.name, null, AlterConfigOp.OpType.DELETE);
            }
            differences.forEach(System.out::println);
        }
    }

    static void compare(Admin admin, ConfigResource topic, ConfigDef.ConfigKey key, String value, Set<String> differences)
            throws Exception {
        Object parsed = parse(key, value);
        try {
            alter(admin, topic, key.name, value, AlterConfigOp.OpType.SET);
        } catch (ExecutionException e) {
            if (!(e.getCause() instanceof InvalidConfigurationException)) throw e;
            if (parsed != null) differences.add("narrower " + key.name);
            return;
        }
        String described = describe(admin, topic, key.name);
        if (parsed == null) {
            differences.add("wider " + key.name);
        } else if (key.type == ConfigDef.Type.DOUBLE ? !parsed.equals(Double.valueOf(described))
                : !ConfigDef.convertToString(parsed, key.type).equals(described)) {
            differences.add("described " + key.name + "=" + value + " as " + described);
        }
    }

    /** Returns the value as Kafka parses it, or null if Kafka rejects it. */
    static Object parse(ConfigDef.ConfigKey key, String value) {
        try {
            Object parsed = ConfigDef.parseType(key.name, value, key.type);
            if (key.validator != null) key.validator.ensureValid(key.name, parsed);
            return parsed;
        } catch (ConfigException e) {
            return null;
        }
    }

    static void alter(Admin admin, ConfigResource topic, String name, String value, AlterConfigOp.OpType op) throws Exception {
        admin.incrementalAlterConfigs(Map.of(topic, List.of(new AlterConfigOp(new ConfigEntry(name, value), op)))).all().get();
    }

    static String describe(Admin admin, ConfigResource topic, String name) throws Exception {
        return admin.describeConfigs(List.of(topic)).all().get().get(topic).get(name).value();
    }
}
