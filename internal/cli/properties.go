package cli

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// maxMessageBytes is the default max.message.bytes of a topic.
const maxMessageBytes = 1048588

// inFlightMax limits an idempotent producer's requests in flight to the size of the broker's
// deduplication window.
const inFlightMax = 5

// Wire values of the acks property.
const (
	acksNone   = 0
	acksLeader = 1
	acksAll    = -1
)

// ProducerProperties is a producer configuration that follows Kafka's property names and rules.
type ProducerProperties struct {
	acks            int16
	batchBytes      int // a hint; see producer.makeRoom
	batchBytesGiven bool
	bufferBytes     int
	clientID        string
	codec           kgo.CompressionCodec
	connectionIdle  time.Duration
	connectionSetup time.Duration
	deliveryTimeout time.Duration
	idempotence     bool
	inFlight        int
	linger          time.Duration
	metadataAge     time.Duration
	requestBytes    int32
	requestTimeout  time.Duration
	retries         int
	retryBackoff    time.Duration
	retryBackoffMax time.Duration

	// Notes are warnings for the user about defaults that other properties changed.
	Notes []string
}

// property is a supported producer property.
type property struct {
	name  string
	value string // the default
	help  string
	// set parses a trimmed value. Its error states the valid input.
	set func(p *ProducerProperties, value string) error
}

// milliseconds returns the set function of a duration property. The limits are franz-go's where
// those are narrower than Kafka's.
func milliseconds(field func(*ProducerProperties) *time.Duration, low, high int64) func(*ProducerProperties, string) error {
	return func(p *ProducerProperties, value string) error {
		n, err := settings.ParseInt(value, low, high)
		*field(p) = time.Duration(n) * time.Millisecond
		return err
	}
}

// properties are the supported properties, in the order of the help text.
var properties = []property{
	{"acks", "all", "Acknowledgment to wait for: all (replicated), 1 (leader only) or 0 (none).", setAcks},
	{"batch.size", "1048588", "Preferred batch size in bytes, until the first record that is larger.", func(p *ProducerProperties, value string) error {
		n, err := settings.ParseInt(value, 0, math.MaxInt32)
		p.batchBytes = int(n)
		return err
	}},
	{"buffer.memory", "33554432", "Maximum bytes of unacknowledged records. At the limit, reading the input pauses.", func(p *ProducerProperties, value string) error {
		n, err := settings.ParseInt(value, 1, math.MaxInt)
		p.bufferBytes = int(n)
		return err
	}},
	{"client.id", "oncemq", "Client name for the broker's logs.", func(p *ProducerProperties, value string) error {
		if len(value) > 256 {
			return errors.New("must be at most 256 bytes")
		}
		p.clientID = value
		return nil
	}},
	{"compression.type", "none", "Compression codec: none, gzip, snappy, lz4 or zstd.", setCompression},
	{"connections.max.idle.ms", "540000", "Time after which an idle connection is closed.", milliseconds(
		func(p *ProducerProperties) *time.Duration { return &p.connectionIdle }, 100, 900_000)},
	{"delivery.timeout.ms", "120000", "Time after which an unacknowledged record fails.", milliseconds(
		func(p *ProducerProperties) *time.Duration { return &p.deliveryTimeout }, 1000, math.MaxInt32)},
	{"enable.idempotence", "true", "Let the broker deduplicate retries.", func(p *ProducerProperties, value string) (err error) {
		p.idempotence, err = settings.ParseBool(value)
		return err
	}},
	{"linger.ms", "5", "Time a batch waits for more records.", milliseconds(
		func(p *ProducerProperties) *time.Duration { return &p.linger }, 0, 60_000)},
	{"max.in.flight.requests.per.connection", "5", "Maximum requests in flight. With idempotence 1 to 5 all allow 5, and the order is kept.", func(p *ProducerProperties, value string) error {
		n, err := settings.ParseInt(value, 1, math.MaxInt32)
		p.inFlight = int(n)
		return err
	}},
	{"max.request.size", "104857600", "Maximum request size in bytes, which also limits a record.", func(p *ProducerProperties, value string) error {
		n, err := settings.ParseInt(value, 1024, 1<<30)
		p.requestBytes = int32(n)
		return err
	}},
	{"metadata.max.age.ms", "300000", "Maximum time between metadata refreshes, which discover new partitions.", milliseconds(
		func(p *ProducerProperties) *time.Duration { return &p.metadataAge }, 10, 3_600_000)},
	{"request.timeout.ms", "30000", "Time the broker may take to respond.", milliseconds(
		func(p *ProducerProperties) *time.Duration { return &p.requestTimeout }, 100, math.MaxInt32)},
	{"retries", "2147483647", "Maximum number of retries per record.", func(p *ProducerProperties, value string) error {
		n, err := settings.ParseInt(value, 0, math.MaxInt32)
		p.retries = int(n)
		return err
	}},
	{"retry.backoff.max.ms", "1000", "Maximum wait before a retry.", milliseconds(
		func(p *ProducerProperties) *time.Duration { return &p.retryBackoffMax }, 0, math.MaxInt32)},
	{"retry.backoff.ms", "100", "Wait before the first retry. It doubles with each further retry.", milliseconds(
		func(p *ProducerProperties) *time.Duration { return &p.retryBackoff }, 0, math.MaxInt32)},
	{"security.protocol", "PLAINTEXT", "Must be PLAINTEXT: TLS and authentication are not supported yet.", func(_ *ProducerProperties, value string) error {
		return checkSecurityProtocol(value)
	}},
	{"socket.connection.setup.timeout.ms", "10000", "Time limit for establishing a connection.", milliseconds(
		func(p *ProducerProperties) *time.Duration { return &p.connectionSetup }, 1, math.MaxInt32)},
}

// unsupportedProperties maps Kafka properties that users are likely to try to the reason, or to an
// alternative. A name that ends in a dot is a prefix.
var unsupportedProperties = map[string]string{
	"bootstrap.servers":                      "use -b HOST:PORT",
	"client.dns.lookup":                      "this client tries all addresses in turn",
	"compression.":                           "only compression.type is supported; codecs use their default levels",
	"enable.metrics.push":                    "this client does not push metrics",
	"interceptor.classes":                    "Java classes are not supported",
	"key.separator":                          "use -K SEPARATOR",
	"key.serializer":                         "keys are sent as raw bytes",
	"max.block.ms":                           "reading blocks until buffered records are acknowledged; see delivery.timeout.ms",
	"metadata.":                              "only metadata.max.age.ms is supported",
	"metric.reporters":                       "Java classes are not supported",
	"metrics.":                               "this client does not sample metrics",
	"parse.key":                              "use -K SEPARATOR",
	"partitioner.":                           "keyed records are partitioned as by the Java client; -p selects one partition",
	"receive.buffer.bytes":                   "the operating system sizes socket buffers",
	"reconnect.backoff.max.ms":               "retry.backoff.max.ms also applies to reconnects",
	"reconnect.backoff.ms":                   "retry.backoff.ms also applies to reconnects",
	"sasl.":                                  "authentication is not supported yet",
	"send.buffer.bytes":                      "the operating system sizes socket buffers",
	"socket.connection.setup.timeout.max.ms": "socket.connection.setup.timeout.ms applies to every attempt",
	"ssl.":                                   "TLS is not supported yet",
	"transaction.timeout.ms":                 "transactions are not supported",
	"transaction.two.phase.commit.enable":    "transactions are not supported",
	"transactional.id":                       "transactions are not supported; this command is an idempotent producer by default",
	"value.serializer":                       "values are sent as raw bytes",
}

// kcatNames maps librdkafka's names for properties to Kafka's.
var kcatNames = map[string]string{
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

// assignment is a property that the user set.
type assignment struct {
	name    string // Kafka's name
	written string // the name as the user wrote it
	value   string
	origin  string // begins an error about the assignment, as in "FILE: line N: "
	inFile  bool
}

func newAssignment(written, value, origin string) assignment {
	name := strings.TrimPrefix(written, "topic.") // kcat's optional prefix for per-topic properties
	return assignment{name: cmp.Or(kcatNames[name], name), written: written, value: value, origin: origin}
}

// invalid returns the error for a value that cannot be used.
func (a assignment) invalid(reason error) error {
	return fmt.Errorf("%sinvalid value %q for %s: %w", a.origin, a.value, a.written, reason)
}

func checkSecurityProtocol(value string) error {
	if !strings.EqualFold(value, "PLAINTEXT") {
		return errors.New("the protocol must be PLAINTEXT; TLS (SSL) and authentication (SASL) are not supported yet")
	}
	return nil
}

func setAcks(p *ProducerProperties, value string) error {
	switch value {
	case "all", "-1":
		p.acks = acksAll
	case "1":
		p.acks = acksLeader
	case "0":
		p.acks = acksNone
	default:
		return errors.New("must be all, 1 or 0")
	}
	return nil
}

func setCompression(p *ProducerProperties, value string) error {
	codecs := map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
		"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	}
	codec, ok := codecs[value]
	if !ok {
		return errors.New("must be none, gzip, snappy, lz4 or zstd")
	}
	p.codec = codec
	return nil
}

// ParseProducerProperties parses NAME=VALUE assignments, which override those of file. Its errors
// are usage errors that state the valid input.
func ParseProducerProperties(file ClientConfig, assignments []string) (*ProducerProperties, error) {
	if err := file.require(producerRequirements); err != nil {
		return nil, err
	}
	given := make(map[string]assignment)
	for _, text := range assignments {
		name, value, err := settings.Cut(text)
		if err != nil {
			return nil, fmt.Errorf("--property: %w", err)
		}
		a := newAssignment(name, value, "--property: ")
		if !slices.Contains(ProducerPropertyNames(""), a.name) {
			return nil, fmt.Errorf("--property: %w", unknownPropertyError(name))
		}
		if _, twice := given[a.name]; twice {
			return nil, fmt.Errorf("--property: %s is set more than once", a.name)
		}
		given[a.name] = a
	}
	p := new(ProducerProperties)
	for _, known := range properties {
		a, ok := given[known.name]
		if !ok {
			a, ok = file.assignments[known.name]
		}
		switch {
		case !ok:
			a = newAssignment(known.name, known.value, "default: ")
		case a.written == "message.timeout.ms" && a.value == "0": // librdkafka's "no limit"
			a.value = strconv.Itoa(math.MaxInt32)
		}
		if err := p.set(known, a); err != nil {
			return nil, err
		}
		if ok {
			given[known.name] = a
		}
	}
	_, p.batchBytesGiven = given["batch.size"]
	return p, p.reconcile(given)
}

// tuningProperties do not affect what is stored, and have a wider range in Kafka than in franz-go.
var tuningProperties = []string{"connections.max.idle.ms", "linger.ms", "metadata.max.age.ms"}

// set applies an assignment to known. A tuning value that other clients accept keeps the default if
// it comes from a file, which those clients share.
func (p *ProducerProperties) set(known property, a assignment) error {
	err := known.set(p, a.value)
	if err == nil {
		return nil
	}
	if _, notNumber := strconv.ParseFloat(a.value, 64); notNumber != nil || !a.inFile || !slices.Contains(tuningProperties, a.name) {
		return a.invalid(err)
	}
	p.note("warning: %v; using %s", a.invalid(err), known.value)
	return known.set(p, known.value)
}

// unknownPropertyError explains why a property is unsupported, or suggests a similar name.
func unknownPropertyError(name string) error {
	for begin, reason := range unsupportedProperties {
		if name == begin || strings.HasSuffix(begin, ".") && strings.HasPrefix(name, begin) {
			return fmt.Errorf("%s cannot be set: %s", name, reason)
		}
	}
	names := ProducerPropertyNames("")
	for known := range unsupportedProperties {
		if !strings.HasSuffix(known, ".") {
			names = append(names, known)
		}
	}
	slices.Sort(names)
	return fmt.Errorf("unknown producer property %s%s (`oncemq help produce` lists them)", name, settings.Suggest(name, names))
}

// ProducerPropertyNames returns the names of the supported properties, each followed by suffix.
func ProducerPropertyNames(suffix string) []string {
	names := make([]string, 0, len(properties))
	for _, known := range properties {
		names = append(names, known.name+suffix)
	}
	return names
}

// ProducerPropertiesHelp returns the supported properties with their defaults, for a help text.
func ProducerPropertiesHelp() string {
	var b strings.Builder
	for _, p := range properties {
		fmt.Fprintf(&b, "  %s=%s\n      %s\n", p.name, p.value, p.help)
	}
	return b.String()
}
