package clients

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
	"time"
)

// kcatCommand returns the command of a producer that reads KEY<TAB>VALUE lines. kcat reports
// each record's partition and offset, and keeps running while all brokers are down.
func kcatCommand(o Options, topic string) []string {
	ms := func(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }
	args := []string{"kcat", "-P", "-E", "-v", "-v", "-b", strings.Join(o.Brokers, ","), "-t", topic, "-K", "\t"}
	for key, value := range map[string]string{
		"client.id":                o.ID,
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
		"batch.size":               strconv.Itoa(int(o.BatchBytes)),
	} {
		args = append(args, "-X", key+"="+value)
	}
	if o.MetadataInterval > 0 { // by default, metadata would expire after three intervals
		args = append(args, "-X", "topic.metadata.refresh.interval.ms="+ms(o.MetadataInterval), "-X", "metadata.max.age.ms=900000")
	}
	for _, property := range o.Login.Properties() {
		args = append(args, "-X", property)
	}
	if !o.OneNode { // logs sequence errors
		args = append(args, "-X", "debug=eos")
	}
	return args
}

// Properties returns the login as librdkafka's NAME=VALUE properties. A nil login has none.
func (l *Login) Properties() []string {
	if l == nil {
		return nil
	}
	return []string{
		"security.protocol=SASL_SSL", "ssl.ca.location=" + l.CAFile,
		"sasl.mechanism=SCRAM-SHA-256", "sasl.username=" + l.User, "sasl.password=" + l.Password,
	}
}

// matchDelivery handles one of kcat's delivery reports. c.mu must be held.
//
// A report gives the partition and the offset but not the record, and may be out of order after a
// leader change. In a cluster, reports are therefore matched once every outstanding record of their
// partition has one, by ascending offset.
func (c *child) matchDelivery(line string) error {
	var partition int
	var offset int64
	if _, err := fmt.Sscanf(line, "%% Message delivered to partition %d (offset %d)", &partition, &offset); err != nil {
		return fmt.Errorf("%q: %w", line, err)
	}

	numbers, offsets := c.unmatched[partition], append(c.reported[partition], offset)
	if len(numbers) == 0 {
		return fmt.Errorf("%q: no record is outstanding for that partition", line)
	}
	if len(offsets) < len(numbers) && !c.Options.OneNode {
		c.reported[partition] = offsets
		return nil
	}

	slices.Sort(offsets)
	for i, offset := range offsets {
		if offsets[0] < 0 { // a later record has acknowledged one of them, and kcat does not say which
			offset = -1
		}
		if err := c.acknowledge(numbers[i], offset); err != nil {
			return err
		}
	}
	c.unmatched[partition] = numbers[len(offsets):]
	c.reported[partition] = nil
	return nil
}

// kcatKeys returns, for each partition, a key that librdkafka's consistent partitioner maps to it.
func kcatKeys(partitions int) []string {
	keys := make([]string, partitions)
	for i, missing := 0, partitions; missing > 0; i++ {
		key := strconv.Itoa(i)
		if p := crc32.ChecksumIEEE([]byte(key)) % uint32(partitions); keys[p] == "" {
			keys[p] = key
			missing--
		}
	}
	return keys
}
