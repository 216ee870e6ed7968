package cli

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// ClientConfig is a client properties file, as Kafka's tools and kcat read it. Producers, consumers
// and admin tools share such a file, so each command takes the properties that apply to it. The
// zero value is an empty file.
type ClientConfig struct {
	Brokers  []string // from bootstrap.servers; nil if that is not set
	Warnings []string // about ignored properties

	assignments map[string]assignment // by Kafka's name
}

// checkedProperties are those, other than the producer's, that a command honors or rejects.
var checkedProperties = []string{"auto.offset.reset", "bootstrap.servers", "enable.auto.commit", "group.id", "isolation.level"}

// rejectedProperties change where or what any client sends, in ways that these commands cannot.
var rejectedProperties = []requirement{
	{"bootstrap.controllers", "", "use bootstrap.servers"},
	{"config.providers", "", "config providers are not supported; write the values in the file"},
	{"interceptor.classes", "", "Java classes are not supported"},
	{"plugin.library.paths", "", "plugins are not supported"}, // librdkafka's interceptors
}

// producerRequirements are the properties that would change which records are stored, or where.
var producerRequirements = []requirement{
	{"key.separator", "", "use -K SEPARATOR"},
	{"parse.key", "false", "use -K SEPARATOR"},
	{"partitioner", "murmur2_random", "keyed records are partitioned as by the Java client (murmur2_random)"},
	{"partitioner.class", "org.apache.kafka.clients.producer.internals.DefaultPartitioner", "keyed records are partitioned as by the Java client"},
	{"partitioner.ignore.keys", "false", "keyed records are partitioned as by the Java client"},
	{"transaction.two.phase.commit.enable", "false", "transactions are not supported"},
	{"transactional.id", "", "transactions are not supported; this command is an idempotent producer by default"},
}

// requirement is a property that must be empty or have the one value that a command implements.
type requirement struct{ name, value, reason string }

// harmlessProperties tune Kafka's or kcat's client without changing what is stored or printed. Like
// Kafka's console tools, the commands pass bytes through whatever the serializers are. A name that
// ends in a dot is a prefix.
var harmlessProperties = strings.Fields(`
	allow.auto.create.topics api.version. auto.commit.interval.ms auto.include.jmx.reporter basic.auth. batch.num.messages
	bootstrap.resolve.timeout.ms broker.address. broker.version.fallback buffer.memory.allocation.strategy check.crcs
	client.dns.lookup client.rack client.software. compression.gzip.level compression.level compression.lz4.level
	compression.zstd.level consume.callback.max.messages coordinator.query.interval.ms debug default.api.timeout.ms
	delivery.report.only.error enable.auto.offset.store enable.gapless.guarantee enable.metrics.push enable.partition.eof
	enable.random.seed exclude.internal.topics fetch. group.instance.id group.protocol group.protocol.type
	group.remote.assignor heartbeat.interval.ms internal. key.deserializer key.serializer log. log_level max.block.ms
	max.partition.fetch.bytes max.poll. message.copy.max.bytes metadata.cluster.check.enable metadata.max.idle.ms
	metadata.propagation.max.ms metadata.recovery. metadata.refresh. metric.reporters metrics. offset.store.
	partition.assignment.strategy partitioner.adaptive.partitioning.enable partitioner.availability.timeout.ms
	partitioner.rack.aware queue.buffering. queued. queuing.strategy receive.buffer.bytes receive.message.max.bytes
	reconnect.backoff. schema.registry. security.providers send.buffer.bytes session.timeout.ms share. socket.
	statistics.interval.ms sticky.partitioning.linger.ms transaction.timeout.ms value.deserializer value.serializer`)

// securityProperties configure TLS and authentication. Their values may be secret, so no message
// quotes them.
var securityProperties = []string{"enable.sasl.", "enable.ssl.", "sasl.", "ssl."}

// matchesAny reports whether name is one of patterns, or begins with one that ends in a dot.
func matchesAny(name string, patterns []string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		return name == pattern || strings.HasSuffix(pattern, ".") && strings.HasPrefix(name, pattern)
	})
}

// ParseClientConfig parses the content of a properties file and checks what applies to every
// command. Its errors are usage errors that begin with path.
func ParseClientConfig(path string, data []byte) (ClientConfig, error) {
	parsed, err := textfile.ParseProperties(data)
	if err != nil {
		return ClientConfig{}, fmt.Errorf("%s: %w", path, err)
	}
	c := ClientConfig{assignments: make(map[string]assignment)}
	for _, p := range parsed { // the last assignment wins, as in Java and kcat
		a := newAssignment(p.Name, strings.TrimSpace(p.Value), fmt.Sprintf("%s: line %d: ", path, p.Line))
		a.inFile = true
		c.assignments[a.name] = a
	}
	if a, ok := c.assignments["security.protocol"]; ok {
		if err := producerconfig.CheckSecurityProtocol(a.value); err != nil {
			return c, a.invalid(err)
		}
	}
	if err := c.checkNames(path); err != nil {
		return c, err
	}
	if a, ok := c.assignments["bootstrap.servers"]; ok {
		if c.Brokers, err = producerconfig.ParseBrokerList(a.value); err != nil {
			return c, fmt.Errorf("%s%s: %w", a.origin, a.written, err)
		}
	}
	return c, c.require(rejectedProperties)
}

// checkNames rejects security properties and misspelled names. Other unknown names get a warning,
// as in Kafka, because applications keep their own properties in the same file.
func (c *ClientConfig) checkNames(path string) error {
	known := slices.Concat(ProducerPropertyNames(""), checkedProperties, slices.Sorted(maps.Keys(producerconfig.KafkaNames)))
	for _, r := range slices.Concat(rejectedProperties, producerRequirements) {
		known = append(known, r.name)
	}
	_, plaintext := c.assignments["security.protocol"]
	var ignored []string
	for _, name := range slices.Sorted(maps.Keys(c.assignments)) {
		a := c.assignments[name]
		switch secure := matchesAny(name, securityProperties); {
		case slices.Contains(known, name), matchesAny(name, harmlessProperties), secure && a.value == "":
		case secure && !plaintext:
			return fmt.Errorf("%s%s cannot be set: TLS (SSL) and authentication (SASL) are not supported yet", a.origin, a.written)
		default:
			if i := slices.IndexFunc(known, func(other string) bool { return misspells(name, other) }); i >= 0 {
				return fmt.Errorf("%sunknown property %s: did you mean %s?", a.origin, a.written, known[i])
			}
			ignored = append(ignored, a.written)
		}
	}
	if len(ignored) > 0 {
		c.Warnings = append(c.Warnings, fmt.Sprintf("%s: ignoring unknown or unused properties: %s", path, strings.Join(ignored, ", ")))
	}
	return nil
}

// misspells reports whether name differs from known only in case, in its separators and in at most
// two adjacent characters (one if known is short).
func misspells(name, known string) bool {
	name = strings.NewReplacer("_", ".", "-", ".").Replace(strings.ToLower(name))
	allowed := min(2, len(known)/4)
	for name != "" && known != "" && name[0] == known[0] {
		name, known = name[1:], known[1:]
	}
	for name != "" && known != "" && name[len(name)-1] == known[len(known)-1] {
		name, known = name[:len(name)-1], known[:len(known)-1]
	}
	return max(len(name), len(known)) <= allowed
}

func (c ClientConfig) require(requirements []requirement) error {
	for _, r := range requirements {
		if a := c.assignments[r.name]; a.value != "" && !strings.EqualFold(a.value, r.value) {
			return fmt.Errorf("%s%s cannot be set: %s", a.origin, a.written, r.reason)
		}
	}
	return nil
}

// ConfigureConsumer applies the consumer properties to o, whose flags take precedence. startGiven
// reports whether a flag chose the start offset. Its errors are usage errors.
func (c ClientConfig) ConfigureConsumer(o *ConsumeOptions, startGiven bool) error {
	o.ClientID = c.assignments["client.id"].value
	if o.Group == "" && len(o.Partitions) == 0 {
		o.Group = c.assignments["group.id"].value
	}
	if a, ok := c.assignments["enable.auto.commit"]; ok && o.Group != "" && !strings.EqualFold(a.value, "true") {
		return a.invalid(fmt.Errorf("this command commits the offsets of group %s; to commit nothing, use no group", o.Group))
	}
	if a, ok := c.assignments["isolation.level"]; ok {
		o.ReadCommitted = strings.EqualFold(a.value, "read_committed")
		if !o.ReadCommitted && !strings.EqualFold(a.value, "read_uncommitted") {
			return a.invalid(errors.New("must be read_committed or read_uncommitted"))
		}
	}
	a, ok := c.assignments["auto.offset.reset"]
	if !ok || startGiven {
		return nil
	}
	switch strings.ToLower(a.value) {
	case "earliest", "smallest", "beginning":
	case "latest", "largest", "end":
		o.Range = o.Range.FromEnd()
	default:
		return a.invalid(errors.New("must be earliest or latest, unless --offset gives the start"))
	}
	return nil
}
