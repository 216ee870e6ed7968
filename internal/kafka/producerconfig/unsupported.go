package producerconfig

import (
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// unsupportedProperty is a Kafka property that cannot be changed.
type unsupportedProperty struct {
	name   string // a prefix if it ends in a dot
	reason string
	holds  []string // values that describe what the producer does anyway
}

const javaSerializers = "org.apache.kafka.common.serialization."

var (
	unset       = []string{""}
	rawBytes    = []string{javaSerializers + "ByteArraySerializer", javaSerializers + "StringSerializer"}
	partitioner = "keyed records are partitioned as by the Java client"
)

// unsupportedProperties are those that users are likely to try. The first match applies.
var unsupportedProperties = []unsupportedProperty{
	{"client.dns.lookup", "this client tries all addresses in turn", []string{"use_all_dns_ips"}},
	{"compression.", "only compression.type is supported; codecs use their default levels", nil},
	{"enable.metrics.push", "this client does not push metrics", []string{"false"}},
	{"interceptor.classes", "Java classes are not supported", unset},
	{"key.serializer", "keys are sent as raw bytes", rawBytes},
	{"metadata.", "only metadata.max.age.ms is supported", nil},
	{"metric.reporters", "Java classes are not supported", unset},
	{"metrics.", "this client does not sample metrics", nil},
	{"partitioner.adaptive.partitioning.enable", partitioner, []string{"true"}},
	{"partitioner.availability.timeout.ms", partitioner, []string{"0"}},
	{"partitioner.class", partitioner, unset},
	{"partitioner.ignore.keys", partitioner, []string{"false"}},
	{"partitioner.", partitioner, nil},
	{"receive.buffer.bytes", "the operating system sizes socket buffers", []string{"-1"}},
	{"reconnect.backoff.max.ms", "retry.backoff.max.ms also applies to reconnects", nil},
	{"reconnect.backoff.ms", "retry.backoff.ms also applies to reconnects", nil},
	{"send.buffer.bytes", "the operating system sizes socket buffers", []string{"-1"}},
	{"socket.connection.setup.timeout.max.ms", "socket.connection.setup.timeout.ms applies to every attempt", nil},
	{"transaction.timeout.ms", "this producer writes no transactions", nil},
	{"transaction.two.phase.commit.enable", "this producer writes no transactions", []string{"false"}},
	{"transactional.id", "this producer writes no transactions", nil},
	{"value.serializer", "values are sent as raw bytes", rawBytes},
}

// KafkaNames maps librdkafka's names for properties to Kafka's.
var KafkaNames = map[string]string{
	"auto.commit.enable":       "enable.auto.commit",
	"compression.codec":        "compression.type",
	"max.in.flight":            "max.in.flight.requests.per.connection",
	"message.max.bytes":        "max.request.size",
	"message.send.max.retries": "retries",
	"message.timeout.ms":       "delivery.timeout.ms",
	"metadata.broker.list":     "bootstrap.servers",
	"queue.buffering.max.ms":   "linger.ms",
	"request.required.acks":    "acks",
}

func findUnsupported(name string) (unsupportedProperty, bool) {
	for _, u := range unsupportedProperties {
		if name == u.name || strings.HasSuffix(u.name, ".") && strings.HasPrefix(name, u.name) {
			return u, true
		}
	}
	return unsupportedProperty{}, false
}

// Unsupported returns why a Kafka property that is not in Properties cannot be set, or "" if the
// name is unknown.
func Unsupported(name string) string {
	u, _ := findUnsupported(name)
	return u.reason
}

// Suggest returns a ": did you mean X?" suffix with the property nearest to name, or "" if none is
// near. others are further names to consider.
func Suggest(name string, others ...string) string {
	names := slices.Clone(others)
	for _, p := range Properties {
		names = append(names, p.Name)
	}
	for _, u := range unsupportedProperties {
		if !strings.HasSuffix(u.name, ".") {
			names = append(names, u.name)
		}
	}
	slices.Sort(names)
	return settings.Suggest(name, names)
}
