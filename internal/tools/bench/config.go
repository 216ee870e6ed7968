package bench

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Mode selects what is measured.
type Mode string

// The modes.
const (
	// Produce measures the time until a record is acknowledged.
	Produce Mode = "produce"
	// Consume reads a topic flat out, and starts again whenever it reaches the end.
	Consume Mode = "consume"
	// EndToEnd is Produce with consumers, and also measures the time until a record is read.
	EndToEnd Mode = "e2e"
)

// Config describes a benchmark. Start from Defaults.
type Config struct {
	Brokers []string // HOST:PORT
	Mode    Mode

	// Topic names an existing topic, which is never deleted. If it is empty, the session creates a
	// topic with a random name from the four fields below.
	Topic             string
	Partitions        int
	ReplicationFactor int // 0: 3, or the number of brokers if that is lower
	TopicConfigs      map[string]string
	KeepTopic         bool

	// Each producer and consumer is a client with its own connections. Every producer writes to
	// all partitions in turn. The consumers divide the partitions among them, without a group.
	Producers, Consumers int
	RecordBytes          int // size of a value; records have no key
	BatchBytes           int // maximum size of a batch; a larger record gets a batch of its own
	Linger               time.Duration
	Idempotence          bool
	Compression          string // a value of Kafka's compression.type
	// FillBytes is the amount of values that Consume first writes to a topic that it has created.
	FillBytes int64

	// Timeout limits each step of the setup, the time without progress, and the wait for the last
	// records after the window.
	Timeout time.Duration
	// ClientOptions are applied last to every client.
	ClientOptions []kgo.Opt

	Load
}

// Load describes one measurement.
type Load struct {
	Rate int // records per second from all producers together; 0: flat out
	// Burst is the number of consecutive records that go to one partition and are due together.
	// 0 means 1 at a fixed rate, and a full batch flat out.
	Burst int
	// InFlight limits the unacknowledged records of each producer. 0 means six batches per
	// partition flat out, and at most 32 MiB, which is the default of Kafka's buffer.memory.
	InFlight int

	Warmup time.Duration
	// The window ends after Duration, when Records records after the warm-up are acknowledged, or
	// when Stop is closed, whichever is first. A zero value does not end it.
	Duration time.Duration
	Records  int64
	Stop     <-chan struct{}

	PIDs []int // local processes whose CPU time and memory are measured; Linux only
}

// Defaults returns the defaults of `oncemq bench`, without brokers.
func Defaults() Config {
	return Config{
		Mode: Produce, Partitions: 6, Producers: 1, Consumers: 1, RecordBytes: 1 << 10, BatchBytes: 64 << 10,
		Idempotence: true, Compression: "none", FillBytes: 256 << 20, Timeout: 30 * time.Second,
		Load: Load{Warmup: 2 * time.Second, Duration: 10 * time.Second},
	}
}

const (
	clientsMax = 10_000
	// pairsMax limits producers times partitions, since a client keeps about 2 KiB per partition.
	pairsMax    = 1_000_000
	durationMax = 24 * time.Hour
	// bufferBytes and buffersBytesMax limit the records in flight: of a producer by default, and of
	// all producers together.
	bufferBytes, buffersBytesMax = 32 << 20, 2 << 30
	// slotBytes is about the memory of a record in flight, without its value.
	slotBytes = 256
	// Upper limits for the bytes that a batch and a record add to the values.
	batchOverhead, recordOverhead = 72, 12
)

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

// Validate returns an error for the first invalid field, which it calls by its flag in
// `oncemq bench`.
func (c Config) Validate() error {
	if len(c.Brokers) == 0 {
		return errors.New("no brokers are given")
	}
	_, knownCodec := codecs[c.Compression]
	for _, err := range []error{
		require("mode", c.Mode, slices.Contains([]Mode{Produce, Consume, EndToEnd}, c.Mode), "produce, consume or e2e"),
		within("partitions", c.Partitions, 1, 100_000),
		within("replication-factor", c.ReplicationFactor, 0, 1000),
		within("producers", c.Producers, 1, clientsMax),
		within("consumers", c.Consumers, 1, clientsMax),
		within("record-size", c.RecordBytes, 0, 64<<20),
		require("record-size", c.RecordBytes, c.Mode != EndToEnd || c.RecordBytes >= stampBytes,
			fmt.Sprintf("at least %d in e2e mode, where a record carries its send time", stampBytes)),
		within("batch-size", c.BatchBytes, 512, 64<<20),
		within("linger", c.Linger, 0, time.Minute),
		require("compression", c.Compression, knownCodec, "none, gzip, snappy, lz4 or zstd"),
		within("fill", c.FillBytes, 1, 1<<40),
		within("timeout", c.Timeout, 100*time.Millisecond, time.Hour),
		require("linger", c.Linger, c.Linger < c.Timeout, "less than --timeout"),
		within("rate", c.Rate, 0, 100_000_000),
		within("burst", c.Burst, 0, 1_000_000),
		within("in-flight", c.InFlight, 0, c.inFlightMax()),
		within("warmup", c.Warmup, 0, durationMax),
		within("duration", c.Duration, 0, durationMax),
		within("records", c.Records, 0, 1<<40),
	} {
		if err != nil {
			return err
		}
	}
	for i, pid := range c.PIDs {
		if slices.Contains(c.PIDs[:i], pid) {
			return fmt.Errorf("--pid: %d is given more than once", pid)
		}
		if _, err := SampleProcess(pid); err != nil {
			return fmt.Errorf("--pid: %w", err)
		}
	}
	if c.Topic != "" {
		return nil // Open checks the clients once it knows the partitions
	}
	return c.checkClients()
}

// checkClients checks the numbers of clients against the number of partitions.
func (c Config) checkClients() error {
	if c.Producers*c.Partitions > pairsMax {
		return require("producers", c.Producers, false, fmt.Sprintf("at most %d with %d partitions", pairsMax/c.Partitions, c.Partitions))
	}
	return require("consumers", c.Consumers, c.Consumers <= c.Partitions, fmt.Sprintf("at most the number of partitions, %d", c.Partitions))
}

func require(flag string, value any, valid bool, rule string) error {
	if valid {
		return nil
	}
	return fmt.Errorf("--%s: invalid value %v: must be %s", flag, value, rule)
}

func within[N ~int | ~int64](flag string, value, low, high N) error {
	return require(flag, value, value >= low && value <= high, fmt.Sprintf("%v to %v", low, high))
}

func (c Config) inFlightMax() int {
	return max(buffersBytesMax/max(c.Producers, 1)/max(c.RecordBytes+slotBytes, slotBytes), 1)
}

// withLoad returns c with a load whose automatic values are filled in.
func (c Config) withLoad(l Load) Config {
	batch := max((c.BatchBytes-batchOverhead)/(c.RecordBytes+recordOverhead), 1)
	if l.Burst == 0 {
		l.Burst = 1
		if l.Rate == 0 {
			l.Burst = batch
		}
	}
	if l.InFlight == 0 {
		l.InFlight = min(max(bufferBytes/(c.RecordBytes+slotBytes), 1), c.inFlightMax())
		if l.Rate == 0 { // five requests are in flight while the next one fills
			l.InFlight = min(l.InFlight, (requestsInFlight+1)*batch*c.Partitions)
		}
	}
	c.Load = l
	return c
}
