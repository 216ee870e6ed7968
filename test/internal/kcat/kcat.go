// Package kcat configures kcat, the librdkafka command-line client, as an idempotent producer and
// parses its output.
package kcat

import (
	"fmt"
	"hash/crc32"
	"strconv"
	"time"
)

// Options configure kcat as a producer.
type Options struct {
	Brokers  string // HOST:PORT, separated by commas
	Topic    string
	ClientID string
	// RequestTimeout limits the wait for a response, and Backoff is the wait before a retry.
	RequestTimeout, Backoff time.Duration
	// BatchRecords and BatchBytes limit a batch.
	BatchRecords, BatchBytes int
	// Debug lists librdkafka debug contexts, separated by commas.
	Debug string
	// MetadataInterval is the metadata refresh interval. 0 keeps librdkafka's default.
	MetadataInterval time.Duration
	// Properties are further librdkafka properties, as NAME=VALUE.
	Properties []string
}

// Args returns the arguments of an idempotent producer that reads KEY<TAB>VALUE lines. kcat reports
// each record's partition and offset, and keeps running while all brokers are down.
func Args(o Options) []string {
	ms := func(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }
	args := []string{"-P", "-E", "-v", "-v", "-b", o.Brokers, "-t", o.Topic, "-K", "\t"}
	for key, value := range map[string]string{
		"client.id":                o.ClientID,
		"enable.idempotence":       "true",
		"acks":                     "all",
		"partitioner":              "consistent",
		"message.timeout.ms":       "0", // no limit
		"request.timeout.ms":       ms(o.RequestTimeout),
		"socket.timeout.ms":        ms(o.RequestTimeout),
		"retry.backoff.ms":         ms(o.Backoff),
		"reconnect.backoff.ms":     ms(o.Backoff),
		"reconnect.backoff.max.ms": ms(10 * o.Backoff),
		"linger.ms":                "1",
		"batch.num.messages":       strconv.Itoa(o.BatchRecords),
		"batch.size":               strconv.Itoa(o.BatchBytes),
	} {
		args = append(args, "-X", key+"="+value)
	}
	if o.MetadataInterval > 0 { // by default, metadata would expire after three intervals
		args = append(args, "-X", "topic.metadata.refresh.interval.ms="+ms(o.MetadataInterval), "-X", "metadata.max.age.ms=900000")
	}
	for _, property := range o.Properties {
		args = append(args, "-X", property)
	}
	if o.Debug != "" {
		args = append(args, "-X", "debug="+o.Debug)
	}
	return args
}

// ParseDelivery parses a delivery report. The report does not identify its record, and a
// partition's reports are only in record order as long as its leader does not change.
func ParseDelivery(line string) (partition, offset int64, err error) {
	if _, err := fmt.Sscanf(line, "%% Message delivered to partition %d (offset %d)", &partition, &offset); err != nil {
		return 0, 0, fmt.Errorf("%q: %w", line, err)
	}
	return partition, offset, nil
}

// Keys returns, for each partition, a key that librdkafka's consistent partitioner maps to it.
func Keys(partitions uint32) []string {
	keys := make([]string, partitions)
	for i, missing := 0, partitions; missing > 0; i++ {
		key := strconv.Itoa(i)
		if p := crc32.ChecksumIEEE([]byte(key)) % partitions; keys[p] == "" {
			keys[p] = key
			missing--
		}
	}
	return keys
}
