// Package clientconfig parses the Kafka client properties that commands take from a file, a profile
// or --property.
//
// A property that is unknown, or that a command cannot honor, is an error. Only a file may hold
// properties that are ignored, because other clients share it. For example, `produce` ignores
// fetch.min.bytes, which only tunes a consumer, but rejects transactional.id, which would change
// what is stored. To tell a misspelled name from a foreign one, the parser must know the properties
// of all commands.
package clientconfig

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// File is a client properties file, as Kafka's tools and kcat read it. Producers, consumers
// and admin tools share such a file, so each command takes the properties that apply to it. The
// zero value is an empty file.
type File struct {
	Brokers  []string // from bootstrap.servers; nil if that is not set
	Security *clientsecurity.Config
	Warnings []string // about ignored properties, and checks that are turned off

	assignments map[string]assignment // by Kafka's name
}

// checkedProperties are those, other than the producer's, that a command honors or rejects.
var checkedProperties = []string{"auto.offset.reset", "bootstrap.servers", "enable.auto.commit", "group.id", "isolation.level"}

// rejectedProperties change where or what any client sends, in ways that these commands cannot.
var rejectedProperties = []requirement{
	{"bootstrap.controllers", "", "use bootstrap.servers"},
	{"config.providers", "", "config providers are not supported; write the values in the file"},
	{"interceptor.classes", "", "Java classes are not supported"},
	{"plugin.", "", "plugins are not supported"}, // librdkafka's interceptors
}

// producerRequirements are the properties that would change which records are stored, or where.
var producerRequirements = []requirement{
	{"key.separator", "", "use -K SEPARATOR"},
	{"parse.key", "false", "use -K SEPARATOR"},
	{"partitioner", "murmur2_random", "keyed records are partitioned as by the Java client (murmur2_random)"},
	{"partitioner.class", "org.apache.kafka.clients.producer.internals.DefaultPartitioner", "keyed records are partitioned as by the Java client"},
	{"partitioner.ignore.keys", "false", "keyed records are partitioned as by the Java client"},
	{"transaction.two.phase.commit.enable", "false", "this command writes no transactions"},
	{"transactional.id", "", "this command writes no transactions; it is an idempotent producer by default"},
}

// requirement is a property that must be empty or have the one value that a command implements.
// A name that ends in a dot is a prefix.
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

// matchesAny reports whether name is one of patterns, or begins with one that ends in a dot.
func matchesAny(name string, patterns []string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		return name == pattern || strings.HasSuffix(pattern, ".") && strings.HasPrefix(name, pattern)
	})
}

// Parse parses the content of a properties file and checks what applies to every
// command. It reads the files that the security properties name, at the paths that resolve returns.
// Its errors are usage errors that begin with path.
func Parse(path string, data []byte, resolve func(path string) (string, error)) (_ File, err error) {
	if err := textfile.CheckName(path, "Kafka's client properties"); err != nil {
		return File{}, err
	}
	parsed, err := textfile.ParseProperties(data)
	if err != nil {
		return File{}, fmt.Errorf("%s: %w", path, err)
	}

	var values []string
	for _, p := range parsed {
		values = append(values, strings.TrimSpace(p.Value))
	}
	defer func() { err = secret.Redact(err, values) }()

	c := File{assignments: make(map[string]assignment)}
	for _, p := range parsed { // the last assignment wins, as in Java and kcat
		a := newAssignment(p.Name, strings.TrimSpace(p.Value), fmt.Sprintf("%s: line %d: ", path, p.Line))
		if clientsecurity.NamesFile(a.name, a.value) {
			if resolved, err := resolve(a.value); err == nil {
				a.value = resolved
			}
		}
		if p.Warning != "" {
			c.Warnings = append(c.Warnings, a.origin+p.Warning)
			a.origin = fmt.Sprintf("%s: line %d (%s): ", path, p.Line, p.Warning) // it may explain an error
		}
		a.line = p.Line
		c.assignments[a.name] = a
	}
	ignored, err := c.checkNames()
	if err != nil {
		return c, err
	}
	if err := c.parseSecurity(path); err != nil {
		return c, err
	}
	if ignored = append(ignored, c.Security.Unused...); len(ignored) > 0 {
		c.Warnings = append(c.Warnings, fmt.Sprintf("%s: ignoring unknown or unused properties: %s", path, strings.Join(ignored, ", ")))
	}
	if a, ok := c.assignments["bootstrap.servers"]; ok {
		if c.Brokers, err = producerconfig.ParseBrokerList(a.value, c.Security.Protocol()); err != nil {
			return c, fmt.Errorf("%s%s: %w", a.origin, a.written, err)
		}
	}
	return c, c.require(rejectedProperties)
}

func (c *File) parseSecurity(path string) (err error) {
	c.Security, err = clientsecurity.Parse(c.ConnectionProperties())
	if invalid, ok := errors.AsType[*clientsecurity.PropertyError](err); ok {
		return fmt.Errorf("%s%w", cmp.Or(c.assignments[invalid.Key].origin, path+": "), err)
	}
	for _, w := range c.Security.Warnings {
		c.Warnings = append(c.Warnings, c.assignments[w.Key].origin+w.Error())
	}
	return nil
}

// ConnectionProperties returns bootstrap.servers and the security properties, which hold secrets.
func (c File) ConnectionProperties() map[string]string {
	properties := make(map[string]string)
	for name, a := range c.assignments {
		if name == "bootstrap.servers" || clientsecurity.Owns(name) {
			properties[name] = a.value
		}
	}
	return properties
}

// Over returns the connection of base, with the other properties of both. Those of c take
// precedence.
func (c File) Over(base File) File {
	base.assignments = maps.Clone(base.assignments)
	maps.Copy(base.assignments, c.assignments)
	base.Warnings = slices.Concat(base.Warnings, c.Warnings)
	return base
}

// checkNames rejects misspelled names, and returns the other unknown ones. Those get only a
// warning, as in Kafka, because applications keep their own properties in the same file.
func (c File) checkNames() (ignored []string, err error) {
	known := slices.Concat(ProducerPropertyNames(""), checkedProperties, slices.Sorted(maps.Keys(producerconfig.KafkaNames)))
	for _, r := range slices.Concat(rejectedProperties, producerRequirements) {
		known = append(known, r.name)
	}
	protocol, given := c.assignments["security.protocol"]
	if !strings.EqualFold(protocol.value, string(clientsecurity.Plaintext)) {
		known = append(known, clientsecurity.Names()...)
	}
	for _, name := range slices.Sorted(maps.Keys(c.assignments)) {
		a := c.assignments[name]
		if matchesAny(name, known) || matchesAny(name, harmlessProperties) || clientsecurity.Owns(name) {
			continue
		}
		switch i := slices.IndexFunc(known, func(other string) bool { return misspells(name, other) }); {
		case i >= 0:
			return nil, fmt.Errorf("%sunknown property %s: did you mean %s?", a.origin, a.written, known[i])
		case !given && asksForSecurity(a):
			return nil, fmt.Errorf("%s%s would be ignored, and the connection would be plaintext: write it as security.protocol=VALUE", a.origin, a.written)
		case !strings.Contains(name, ".") || strings.Trim(a.value, "=") == "" || strings.Trim(name, nameCharacters) != "":
			ignored = append(ignored, fmt.Sprintf("line %d", a.line)) // it may be a stray password
		default:
			ignored = append(ignored, a.written)
		}
	}
	return ignored, nil
}

const nameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"

// asksForSecurity reports whether a is security.protocol as another program writes it, as in
// spring.kafka.security.protocol=SSL or export KAFKA_SECURITY_PROTOCOL="SSL".
func asksForSecurity(a assignment) bool {
	text := strings.NewReplacer("_", ".", "-", ".").Replace(strings.ToLower(a.name + "=" + a.value))
	_, value, found := strings.Cut(text, "security.protocol")
	return found && !strings.HasPrefix(value, ".") && (strings.Contains(value, "ssl") || strings.Contains(value, "sasl"))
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

func (c File) require(requirements []requirement) error {
	for _, r := range requirements {
		for _, name := range slices.Sorted(maps.Keys(c.assignments)) {
			if a := c.assignments[name]; matchesAny(name, []string{r.name}) && a.value != "" && !strings.EqualFold(a.value, r.value) {
				return fmt.Errorf("%s%s cannot be set: %s", a.origin, a.written, r.reason)
			}
		}
	}
	return nil
}

// Consumer holds the settings of `oncemq consume` that a properties file can affect.
type Consumer struct {
	ClientID   string  // empty: "oncemq"
	Group      string  // consumer group to join; empty: none
	Partitions []int32 // of each topic; empty: all, or those that the group assigns
	Range      offsetspec.Range
	// Isolation is the isolation level. It is empty if nothing has chosen one, which means
	// ReadCommitted.
	Isolation Isolation
}

// Isolation is a value of isolation.level.
type Isolation string

// The isolation levels.
const (
	ReadCommitted   Isolation = "read_committed"
	ReadUncommitted Isolation = "read_uncommitted"
)

// ParseIsolation parses an isolation level, ignoring case.
func ParseIsolation(text string) (Isolation, error) {
	if level := Isolation(strings.ToLower(text)); level == ReadCommitted || level == ReadUncommitted {
		return level, nil
	}
	return "", errors.New("must be read_committed or read_uncommitted")
}

// ConfigureConsumer applies the consumer properties to o, whose flags take precedence. startGiven
// reports whether a flag chose the start offset. Its errors are usage errors.
func (c File) ConfigureConsumer(o *Consumer, startGiven bool) error {
	o.ClientID = c.assignments["client.id"].value
	if o.Group == "" && len(o.Partitions) == 0 {
		o.Group = c.assignments["group.id"].value
	}
	if a, ok := c.assignments["enable.auto.commit"]; ok && o.Group != "" && !strings.EqualFold(a.value, "true") {
		return a.invalid(fmt.Errorf("this command commits the offsets of group %s; to commit nothing, use no group", o.Group))
	}
	if a, ok := c.assignments["isolation.level"]; ok {
		level, err := ParseIsolation(a.value)
		if err != nil {
			return a.invalid(err)
		}
		o.Isolation = cmp.Or(o.Isolation, level)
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

// ConfigureShareConsumer applies the properties to a member of a share group. It returns a warning
// for each one that is a setting of the group instead.
func (c File) ConfigureShareConsumer(o *Consumer) (warnings []string) {
	o.ClientID = c.assignments["client.id"].value
	for _, name := range []string{"auto.offset.reset", "isolation.level"} {
		if a, ok := c.assignments[name]; ok {
			warnings = append(warnings, fmt.Sprintf("%s%s has no effect on a share group; set share.%s with `oncemq group alter`", a.origin, a.written, name))
		}
	}
	return warnings
}

// assignment is a property that the user set.
type assignment struct {
	name    string // Kafka's name
	written string // the name as the user wrote it
	value   string
	origin  string // begins an error about the assignment, as in "FILE: line N: "
	line    int    // in the file; 0 for a flag
}

func newAssignment(written, value, origin string) assignment {
	name := strings.TrimPrefix(written, "topic.") // kcat's optional prefix for per-topic properties
	return assignment{name: cmp.Or(producerconfig.KafkaNames[name], name), written: written, value: value, origin: origin}
}

// invalid returns the error for a value that cannot be used.
func (a assignment) invalid(reason error) error {
	return fmt.Errorf("%sinvalid value %q for %s: %w", a.origin, a.value, a.written, reason)
}
