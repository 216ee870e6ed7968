package produce

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// clockSkewMax is how far the clocks of client and broker may differ before a timestamp that the
// broker would accept is rejected here.
const clockSkewMax = 24 * time.Hour

// timeLimits holds a topic's settings for timestamps, in milliseconds. A negative one is unlimited
// or unknown.
type timeLimits struct{ before, after int64 }

// loadTopic checks that the topic and the chosen partition exist, and reads the settings that can
// reject records. It returns the size up to which the topic accepts any batch.
func (p *produceRun) loadTopic(ctx context.Context, c *cmdutil.Connection) (batchBytes int, err error) {
	detail, err := c.LookupTopic(ctx, p.o.topic)
	if missing, ok := errors.AsType[*cmdutil.MissingTopicError](err); ok && p.o.wantsKeys() {
		missing.Flags = " --idempotency-keys"
	}
	if err != nil {
		return 0, err
	}
	p.partitions = len(detail.Partitions)
	if _, err := cmdutil.SelectPartitions(detail, p.o.partition); err != nil {
		return 0, err
	}
	configs, err := adminclient.Hedged(ctx, func(ctx context.Context) (map[string]*kadm.Config, error) { return c.TopicConfigs(ctx, p.o.topic) })
	if errors.Is(err, cmdutil.ErrInterrupted) {
		return 0, err
	}
	value := func(name string) string {
		if config, ok := configs[name]; ok {
			return config.MaybeValue()
		}
		return ""
	}
	p.keys.err = p.loadKeys(value, err)
	if p.keys.err != nil && p.o.wantsKeys() {
		return 0, p.keys.err
	}
	if err != nil && p.o.input.JSON { // a broker may let a client write to a topic but not read its settings
		p.reporter.Printf("warning: cannot check the timestamps against the limits of the topic: %v", err)
	}
	number := func(name string, applies bool) int64 {
		if n, err := strconv.ParseInt(value(name), 10, 64); err == nil && applies {
			return n
		}
		return -1
	}
	p.topicDedups = cmp.Or(value(producerconfig.DedupBy), "none") != "none"
	p.keepsConflicts = value(settings.KeyConflictSetting) == "reject" || value(settings.KeyConflictSetting) == settings.DeadLetter
	if p.topicDedups && p.o.properties.Acks == producerconfig.AcksNone {
		p.reporter.Printf("warning: with acks=0, topic %s does not report the lines that it drops as duplicates or conflicts", p.o.topic)
	}
	isKey := func(h kgo.RecordHeader) bool { return strings.EqualFold(h.Key, value(producerconfig.DedupHeader)) }
	if value(producerconfig.DedupBy) == "none" && slices.ContainsFunc(p.o.headers, isKey) {
		p.reporter.Printf("warning: topic %s has dedup.by=none, so it ignores the idempotency key and stores duplicates; "+
			"run `oncemq topic alter %[1]s --idempotency-keys`", p.o.topic)
	}
	p.compacted = strings.Contains(value("cleanup.policy"), "compact")
	createTime := value("message.timestamp.type") == "CreateTime"
	p.times = timeLimits{
		before: number("message.timestamp.before.max.ms", createTime),
		after:  number("message.timestamp.after.max.ms", createTime),
	}
	config := p.o.properties
	p.sizeLimit = config.RecordLimit(p.o.topic)
	if batchBytes = int(number("max.message.bytes", true)); batchBytes < 0 {
		return max(producerconfig.DefaultTopicBytes, config.BatchBytes), nil
	}
	if config.Codec == kgo.NoCompression() { // the topic's limit applies after compression
		p.sizeLimit = p.sizeLimit.Tighten(producerconfig.SizeLimit{
			Name: "max.message.bytes of topic " + p.o.topic, Bytes: batchBytes, Overhead: -producerconfig.LengthPrefixBytes,
		})
	}
	return batchBytes, nil
}

// checkTimestamp rejects a timestamp that the topic certainly rejects. A zero t stands for the
// current time.
func (p *produceRun) checkTimestamp(t time.Time) error {
	ms := t.UnixMilli()
	if t.IsZero() || ms == -1 { // -1 means that the record has none
		return nil
	}
	ahead, skew := ms-p.now().UnixMilli(), clockSkewMax.Milliseconds()
	switch {
	case p.times.after >= 0 && ahead-skew > p.times.after:
		return fmt.Errorf("ts %d is further in the future than message.timestamp.after.max.ms=%d of topic %s allows", ms, p.times.after, p.o.topic)
	case p.times.before >= 0 && -ahead-skew > p.times.before:
		return fmt.Errorf("ts %d is older than message.timestamp.before.max.ms=%d of topic %s allows", ms, p.times.before, p.o.topic)
	}
	return nil
}

// checkSeconds warns at the first timestamp that is probably in seconds.
func (p *produceRun) checkSeconds(line int64, r *kgo.Record) {
	if ms := r.Timestamp.UnixMilli(); recordjson.LooksLikeSeconds(ms) {
		p.reportOnce("seconds", "warning: ts %d of line %d is in 1970: ts is in milliseconds, not seconds", ms, line)
	}
}

// keySettings holds a topic's settings for idempotency keys.
type keySettings struct {
	header, window, scope string
	byRecordKey           bool  // dedup.by=key
	ignoreCase            bool  // in the name of the header
	required              bool  // dedup.missing=reject
	err                   error // why no line can have a key in a header
}

// check rejects an idempotency key that the topic would reject together with its whole batch.
func (k *keySettings) check(key string) error {
	if k.scope == settings.TopicScope && len(key) > keyrules.TopicKeyBytesMax {
		return fmt.Errorf("idempotency key has %d bytes, and dedup.scope=topic allows %d", len(key), keyrules.TopicKeyBytesMax)
	}
	return nil
}

// checkPresent rejects a record that lacks a required idempotency key. The topic would reject the
// other lines of its batch too.
func (k *keySettings) checkPresent(r *kgo.Record) error {
	const reason = "no idempotency key, which the topic requires (dedup.missing=reject)"

	switch {
	case !k.required:
	case k.byRecordKey && len(r.Key) == 0:
		return errors.New(reason + ": it has dedup.by=key, so give the line a record key with -K or --json")
	case k.header != "" && len(k.inHeaders(r.Headers)) == 0:
		return fmt.Errorf("%s: use --idempotency-field, --idempotency-run, idempotency_key with --json, or the header %s", reason, k.header)
	}
	return nil
}

// choosingPartition returns the idempotency key in the headers, unless the partition does not matter,
// as in topic scope.
func (k *keySettings) choosingPartition(headers []kgo.RecordHeader) []byte {
	if k.err != nil || k.scope == settings.TopicScope {
		return nil
	}
	return k.inHeaders(headers)
}

// inHeaders returns the idempotency key that the topic reads from headers.
func (k *keySettings) inHeaders(headers []kgo.RecordHeader) []byte {
	return recordclient.KeyInHeaders(recordclient.Headers(headers), wire.KeySource{By: recordclient.ByHeader, Header: k.header, IgnoreCase: k.ignoreCase})
}

// wantsKeys reports whether each line gets an idempotency key.
func (o *options) wantsKeys() bool { return o.keyRun != "" || o.input.KeyField != "" }

// loadKeys checks that the topic uses idempotency keys, so that a mistake shows before the input is
// read. The producer keeps checking. readErr is the failure to read the topic's settings.
func (p *produceRun) loadKeys(setting func(name string) string, readErr error) (err error) {
	switch {
	case clientsecurity.Denied(readErr):
		return fmt.Errorf("topic %s: %w", p.o.topic, producerconfig.KeysDenied(p.o.topic, p.o.brokers.Security, readErr))
	case readErr != nil:
		return readErr
	}
	p.keys.byRecordKey = setting(producerconfig.DedupBy) == "key"
	p.keys.required = setting(settings.KeyMissingSetting) == "reject"
	if p.keys.header, err = producerconfig.KeyHeader(p.o.topic, setting(producerconfig.DedupBy), setting(producerconfig.DedupHeader)); err != nil {
		return fmt.Errorf("topic %s: %w", p.o.topic, err)
	}
	p.keys.ignoreCase = setting(settings.KeyHeaderMatchSetting) == settings.IgnoreCase
	for _, h := range p.o.headers {
		if h.Key == p.keys.header || p.keys.ignoreCase && strings.EqualFold(h.Key, p.keys.header) {
			return fmt.Errorf("--header %s conflicts with the idempotency keys, which topic %s reads from that header", h.Key, p.o.topic)
		}
	}
	p.keys.window, p.keys.scope = setting(settings.KeyWindowSetting), setting(settings.KeyScopeSetting)
	return nil
}
