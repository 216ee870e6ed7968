package clientconfig

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// propertyHelp describes the producer properties that the command takes.
var propertyHelp = map[string]string{
	"acks":                                  "Acknowledgment to wait for: all (replicated), 1 (leader only) or 0 (none).",
	"batch.size":                            "Preferred batch size in bytes. A larger record is sent too.",
	"buffer.memory":                         "Maximum bytes of unacknowledged records. At the limit, reading the input pauses.",
	"client.id":                             "Client name for the broker's logs.",
	"compression.type":                      "Compression codec: none, gzip, snappy, lz4 or zstd.",
	"connections.max.idle.ms":               "Time after which an idle connection is closed.",
	"delivery.timeout.ms":                   "Time after which an unacknowledged record fails.",
	"enable.idempotence":                    "Let the broker deduplicate retries.",
	"linger.ms":                             "Time a batch waits for more records.",
	"max.in.flight.requests.per.connection": "Maximum requests in flight. With idempotence 1 to 5 all allow 5, and the order is kept.",
	"max.request.size":                      "Maximum request size in bytes, which also limits a record.",
	"metadata.max.age.ms":                   "Maximum time between metadata refreshes, which discover new partitions.",
	"request.timeout.ms":                    "Time the broker may take to respond.",
	"retries":                               "Maximum number of retries per record.",
	"retry.backoff.max.ms":                  "Maximum wait before a retry.",
	"retry.backoff.ms":                      "Wait before the first retry. It doubles with each further retry.",
	"security.protocol":                     "Comes from --command-config or the profile, like the ssl.* and sasl.* properties.",
	"socket.connection.setup.timeout.ms":    "Time limit for establishing a connection.",
}

// commandDefaults returns the configuration without properties. Where it differs from Kafka's, it
// lets the topic alone limit batches and records.
func commandDefaults() *producerconfig.Config {
	c := producerconfig.Default()
	c.BatchBytes, c.ClientID, c.MaxBlock, c.RequestBytes = producerconfig.DefaultTopicBytes, "oncemq", math.MaxInt64, 100<<20
	return c
}

// alternatives replaces or adds to producerconfig.Unsupported where the command has its own way.
var alternatives = map[string]string{
	"bootstrap.servers": "use -b HOST:PORT",
	"key.separator":     "use -K SEPARATOR",
	"max.block.ms":      "reading blocks until buffered records are acknowledged; see delivery.timeout.ms",
	"parse.key":         "use -K SEPARATOR",
	"transactional.id":  "this command writes no transactions; it is an idempotent producer by default",
}

// deliveryMillisMin leaves room for a request when message.timeout.ms shortens the request timeout.
const deliveryMillisMin = 1000

// ParseProducerProperties parses NAME=VALUE assignments, which override those of file. Its errors
// are usage errors that state the valid input.
func ParseProducerProperties(file File, assignments []string) (*producerconfig.Config, error) {
	if err := file.require(producerRequirements); err != nil {
		return nil, err
	}
	given, err := parseAssignments(assignments)
	if err != nil {
		return nil, err
	}
	c := commandDefaults()
	c.Security = file.Security
	for _, name := range ProducerPropertyNames("") {
		a := cmp.Or(given[name], file.assignments[name])
		if a.name == "" {
			continue
		}
		if err := setProperty(c, a); err != nil {
			return nil, err
		}
		given[name] = a
	}
	if given["delivery.timeout.ms"].written == "message.timeout.ms" { // librdkafka lets it end a request early
		c.Linger = min(c.Linger, c.DeliveryTimeout/2)
		c.RequestTimeout = min(c.RequestTimeout, c.DeliveryTimeout-c.Linger)
	}
	if err := c.Reconcile(); err != nil {
		return nil, err
	}
	if c.Idempotence { // users lower the number to keep the order, which the sequence numbers do
		c.InFlight = producerconfig.InFlightMax
	}
	return c, nil
}

// parseAssignments returns the values of --property by Kafka's name.
func parseAssignments(assignments []string) (map[string]assignment, error) {
	given := make(map[string]assignment)
	for _, text := range assignments {
		name, value, err := settings.Cut(text)
		if err != nil {
			return nil, fmt.Errorf("--property: %w", err)
		}
		a := newAssignment(name, value, "--property: ")
		if propertyHelp[a.name] == "" {
			return nil, fmt.Errorf("--property: %w", unknownPropertyError(name))
		}
		if _, twice := given[a.name]; twice {
			return nil, fmt.Errorf("--property: %s is set more than once", a.name)
		}
		given[a.name] = a
	}
	return given, nil
}

// setProperty applies an assignment. A tuning value that other clients accept keeps the default if
// it comes from a file, which those clients share.
func setProperty(c *producerconfig.Config, a assignment) error {
	if a.written == "message.timeout.ms" && a.value == "0" { // librdkafka's "no limit"
		a.value = strconv.Itoa(math.MaxInt32)
	}
	if a.name == "delivery.timeout.ms" {
		if _, err := settings.ParseInt(a.value, deliveryMillisMin, math.MaxInt32); err != nil {
			return a.invalid(err)
		}
	}
	err := c.Set(a.name, a.value)
	if err == nil {
		return nil
	}
	_, tuning := producerconfig.TuningLimits[a.name]
	if _, notNumber := strconv.ParseFloat(a.value, 64); notNumber != nil || a.line == 0 || !tuning {
		return a.invalid(err)
	}
	c.Warn(a.name, "warning: %v; using %s", a.invalid(err), defaultValue(a.name))
	return c.Set(a.name, defaultValue(a.name))
}

// defaultValue returns the command's default for a property.
func defaultValue(name string) string {
	c := commandDefaults()
	own := map[string]string{"batch.size": strconv.Itoa(c.BatchBytes), "client.id": c.ClientID, "max.request.size": strconv.Itoa(c.RequestBytes)}
	i := slices.IndexFunc(producerconfig.Properties, func(p producerconfig.Property) bool { return p.Name == name })
	return cmp.Or(own[name], producerconfig.Properties[i].Default)
}

// unknownPropertyError explains why a property is unsupported, or suggests a similar name.
func unknownPropertyError(name string) error {
	reason := cmp.Or(alternatives[name], producerconfig.Unsupported(name))
	if clientsecurity.Owns(name) {
		reason = "other users can read a command line; put it in a file for --command-config, or see `oncemq profile`"
	}
	if strings.HasPrefix(name, "partitioner.") {
		reason += "; -p selects one partition"
	}
	if reason != "" {
		return fmt.Errorf("%s cannot be set: %s", name, reason)
	}
	suggestion := producerconfig.Suggest(name, slices.Collect(maps.Keys(alternatives))...)
	return fmt.Errorf("unknown producer property %s%s (`oncemq help produce` lists them)", name, suggestion)
}

// ProducerPropertyNames returns the names of the supported properties, each followed by suffix.
func ProducerPropertyNames(suffix string) []string {
	names := slices.Sorted(maps.Keys(propertyHelp))
	for i := range names {
		names[i] += suffix
	}
	return names
}

// ProducerPropertiesHelp returns the supported properties with their defaults, for a help text.
func ProducerPropertiesHelp() string {
	var b strings.Builder
	for _, name := range ProducerPropertyNames("") {
		fmt.Fprintf(&b, "  %s=%s\n      %s\n", name, defaultValue(name), propertyHelp[name])
	}
	return b.String()
}
