package cli

import (
	"errors"
	"fmt"
	"math"
	"slices"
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
	batchBytes      int32 // limits a batch, and so also a record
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

// properties are the supported properties, sorted by name.
var properties = []property{
	{"acks", "all", "Acknowledgment to wait for: all (replicated), 1 (leader only) or 0 (none).", setAcks},
	{"batch.size", "1048588", "Maximum batch size in bytes. Unlike in Kafka, it also limits a single record.", func(p *ProducerProperties, value string) error {
		n, err := settings.ParseInt(value, 512, 1<<30)
		p.batchBytes = int32(n)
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
	{"max.in.flight.requests.per.connection", "5", "Maximum requests in flight. Always 5 with idempotence.", func(p *ProducerProperties, value string) error {
		n, err := settings.ParseInt(value, 1, math.MaxInt32)
		p.inFlight = int(n)
		return err
	}},
	{"max.request.size", "104857600", "Maximum request size in bytes.", func(p *ProducerProperties, value string) error {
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
	"security.protocol":                      "TLS and authentication are not supported yet: connections are PLAINTEXT",
	"send.buffer.bytes":                      "the operating system sizes socket buffers",
	"socket.connection.setup.timeout.max.ms": "socket.connection.setup.timeout.ms applies to every attempt",
	"ssl.":                                   "TLS is not supported yet",
	"transaction.timeout.ms":                 "transactions are not supported",
	"transaction.two.phase.commit.enable":    "transactions are not supported",
	"transactional.id":                       "transactions are not supported; this command is an idempotent producer by default",
	"value.serializer":                       "values are sent as raw bytes",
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

// ParseProducerProperties parses NAME=VALUE assignments. Its errors are usage errors that state the
// valid input.
func ParseProducerProperties(assignments []string) (*ProducerProperties, error) {
	p := new(ProducerProperties)
	for _, known := range properties {
		if err := known.set(p, known.value); err != nil {
			return nil, fmt.Errorf("invalid default for %s: %w", known.name, err)
		}
	}
	given := make(map[string]bool)
	for _, assignment := range assignments {
		name, value, err := settings.Cut(assignment)
		if err != nil {
			return nil, err
		}
		at, found := slices.BinarySearchFunc(properties, name, func(known property, name string) int { return strings.Compare(known.name, name) })
		switch {
		case !found:
			return nil, unknownPropertyError(name)
		case given[name]:
			return nil, fmt.Errorf("%s is set more than once", name)
		}
		given[name] = true
		if err := properties[at].set(p, value); err != nil {
			return nil, fmt.Errorf("invalid value %q for %s: %w", value, name, err)
		}
	}
	p.batchBytesGiven = given["batch.size"]
	return p, p.reconcile(given)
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
