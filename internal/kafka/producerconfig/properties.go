package producerconfig

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// Acks is the wire value of the acks property.
type Acks int16

// The values of Acks.
const (
	AcksNone   Acks = 0
	AcksLeader Acks = 1
	AcksAll    Acks = -1
)

// Config is a producer's configuration. Start with Default, call Set for each property and then
// Reconcile.
type Config struct {
	Acks            Acks
	BatchBytes      int
	Brokers         []string
	BufferBytes     int
	ClientID        string
	Codec           kgo.CompressionCodec
	ConnectionIdle  time.Duration
	ConnectionSetup time.Duration
	DeliveryTimeout time.Duration
	Idempotence     bool
	InFlight        int
	Linger          time.Duration
	MaxBlock        time.Duration
	MetadataAge     time.Duration
	RequestBytes    int
	RequestTimeout  time.Duration
	Retries         int
	RetryBackoff    time.Duration
	RetryBackoffMax time.Duration
	Security        *clientsecurity.Config // must be set before Set is called

	// Warnings describe the values that differ from the given ones or from the defaults.
	Warnings []Warning

	given []string // names passed to Set
}

// Warning says why the property Key does not have the value that the user may expect.
type Warning struct{ Key, Text string }

// Property is a supported producer property.
type Property struct {
	Name    string
	Default string // Kafka 4's; empty if there is none
	// set parses a trimmed value. Its error states the valid input.
	set func(c *Config, value string) error
}

// Properties are the supported properties, sorted by name. Some limits are narrower than Kafka's,
// mostly because they are franz-go's.
var Properties = []Property{
	{"acks", "all", setAcks},
	{"batch.size", "16384", integer(func(c *Config) *int { return &c.BatchBytes }, 0, math.MaxInt32)},
	{"bootstrap.servers", "", setBrokers},
	{"buffer.memory", "33554432", integer(func(c *Config) *int { return &c.BufferBytes }, 1, math.MaxInt)},
	{"client.id", "", setClientID},
	{"compression.type", "none", setCompression},
	{"connections.max.idle.ms", "540000", milliseconds(func(c *Config) *time.Duration { return &c.ConnectionIdle }, 100, idleMillisMax)},
	{"delivery.timeout.ms", "120000", milliseconds(func(c *Config) *time.Duration { return &c.DeliveryTimeout }, 0, math.MaxInt32)},
	{"enable.idempotence", "true", setIdempotence},
	{"linger.ms", "5", milliseconds(func(c *Config) *time.Duration { return &c.Linger }, 0, lingerMillisMax)},
	{"max.block.ms", "60000", milliseconds(func(c *Config) *time.Duration { return &c.MaxBlock }, 0, math.MaxInt64)},
	{"max.in.flight.requests.per.connection", "5", integer(func(c *Config) *int { return &c.InFlight }, 1, math.MaxInt32)},
	{"max.request.size", "1048576", integer(func(c *Config) *int { return &c.RequestBytes }, 1024, RequestBytesMax)},
	{"metadata.max.age.ms", "300000", milliseconds(func(c *Config) *time.Duration { return &c.MetadataAge }, 10, metadataMillisMax)},
	{"request.timeout.ms", "30000", milliseconds(func(c *Config) *time.Duration { return &c.RequestTimeout }, 100, math.MaxInt32)},
	{"retries", "2147483647", integer(func(c *Config) *int { return &c.Retries }, 0, math.MaxInt32)},
	{"retry.backoff.max.ms", "1000", milliseconds(func(c *Config) *time.Duration { return &c.RetryBackoffMax }, 0, math.MaxInt32)},
	{"retry.backoff.ms", "100", milliseconds(func(c *Config) *time.Duration { return &c.RetryBackoff }, 0, math.MaxInt32)},
	{"security.protocol", "PLAINTEXT", checkProtocol},
	{"socket.connection.setup.timeout.ms", "10000", milliseconds(func(c *Config) *time.Duration { return &c.ConnectionSetup }, 1, math.MaxInt32)},
}

// The upper limits for the properties in TuningLimits.
const (
	idleMillisMax     = 900_000
	lingerMillisMax   = 60_000
	metadataMillisMax = 3_600_000
)

// TuningLimits has the upper limits of the properties that do not affect what is stored, and that
// have a wider range in Kafka.
var TuningLimits = map[string]int64{
	"connections.max.idle.ms": idleMillisMax,
	"linger.ms":               lingerMillisMax,
	"metadata.max.age.ms":     metadataMillisMax,
}

// Default returns Kafka 4's defaults.
func Default() *Config {
	c := new(Config)
	for _, p := range Properties {
		if p.Default != "" {
			invariant.Check(p.set(c, p.Default) == nil, "the default of a producer property is invalid")
		}
	}
	return c
}

// errUnknown is the error of Set for a name that is not in Properties.
var errUnknown = errors.New("unknown producer property")

// Set parses the trimmed value of one of Properties. Its error states the valid input.
func (c *Config) Set(name, value string) error {
	i := slices.IndexFunc(Properties, func(p Property) bool { return p.Name == name })
	if i < 0 {
		return errUnknown
	}
	c.given = append(c.given, name)
	return Properties[i].set(c, value)
}

// Given reports whether Set was called for the property.
func (c *Config) Given(name string) bool { return slices.Contains(c.given, name) }

// Warn adds a warning about the property key.
func (c *Config) Warn(key, format string, args ...any) {
	c.Warnings = append(c.Warnings, Warning{key, fmt.Sprintf(format, args...)})
}

func integer(field func(*Config) *int, low, high int64) func(*Config, string) error {
	return func(c *Config, value string) error {
		n, err := settings.ParseInt(value, low, high)
		*field(c) = int(n)
		return err
	}
}

func milliseconds(field func(*Config) *time.Duration, low, high int64) func(*Config, string) error {
	return func(c *Config, value string) error {
		n, err := settings.ParseInt(value, low, high)
		*field(c) = time.Duration(min(n, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
		return err
	}
}

func setAcks(c *Config, value string) error {
	acks, ok := map[string]Acks{"all": AcksAll, "-1": AcksAll, "1": AcksLeader, "0": AcksNone}[value]
	if !ok {
		return errors.New("must be all, 1 or 0")
	}
	c.Acks = acks
	return nil
}

func setBrokers(c *Config, value string) (err error) {
	c.Brokers, err = ParseBrokerList(value, c.Security.Protocol())
	return err
}

// checkProtocol accepts only the protocol of c.Security, which depends on other properties too.
func checkProtocol(c *Config, value string) error {
	if !strings.EqualFold(value, string(c.Security.Protocol())) {
		return fmt.Errorf("must be %s, as in the connection's other properties", c.Security.Protocol())
	}
	return nil
}

func setClientID(c *Config, value string) error {
	if len(value) > 256 {
		return errors.New("must be at most 256 bytes")
	}
	c.ClientID = value
	return nil
}

func setCompression(c *Config, value string) error {
	codec, ok := map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
		"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	}[strings.ToLower(value)]
	if !ok {
		return errors.New("must be none, gzip, snappy, lz4 or zstd")
	}
	c.Codec = codec
	return nil
}

func setIdempotence(c *Config, value string) (err error) {
	c.Idempotence, err = settings.ParseBool(value)
	return err
}
