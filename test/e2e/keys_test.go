//go:build integration

package e2e

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// scatteredBase is the base offset of duplicates whose originals are not consecutive.
const scatteredBase batch.Offset = -1 << 31

// keyedRecords returns a record for each word. "a" has the idempotency key and the value a, "a=b"
// the key a and the value b, "=b" an empty key, and "-b" no header. The record key is always "k".
func keyedRecords(words string) (records []kmsg.Record) {
	for word := range strings.FieldsSeq(words) {
		key, value, differs := strings.Cut(word, "=")
		if !differs {
			value = strings.TrimPrefix(key, "-")
		}
		r := kmsg.Record{Key: []byte("k"), Value: []byte(value)}
		if !strings.HasPrefix(key, "-") {
			r.Headers = []kmsg.Header{{Key: "idempotency-key", Value: []byte(key)}}
		}
		records = append(records, r)
	}
	return records
}

// encodeRecords returns the batch b with the given records.
func encodeRecords(b rawclient.Batch, records []kmsg.Record) []byte {
	b.Records, b.Timestamp = make([][]byte, len(records)), time.Now().UnixMilli()
	raw := b.Bytes()[:rawclient.BatchHeaderSize]
	for i, r := range records {
		r.OffsetDelta = int32(i)
		body := r.AppendTo(nil)[1:] // without the length, which is still 0
		raw = append(binary.AppendVarint(raw, int64(len(body))), body...)
	}
	binary.BigEndian.PutUint32(raw[rawclient.FieldBatchLength:], uint32(len(raw)-rawclient.FieldLeaderEpoch))
	rawclient.Seal(raw)
	return raw
}

// keyed returns a batch of keyedRecords without a producer ID.
func keyed(words string) []byte { return encodeRecords(rawclient.Plain(), keyedRecords(words)) }

// keyedFrom is keyed for an idempotent producer.
func keyedFrom(id batch.ProducerID, sequence batch.Sequence, words string) []byte {
	return encodeRecords(rawclient.Idempotent(id, 0, sequence), keyedRecords(words))
}

// numberedKeys returns the words of the keys from first up to end.
func numberedKeys(first, end int) string {
	var words strings.Builder
	for n := first; n < end; n++ {
		fmt.Fprintf(&words, "n%d ", n)
	}
	return words.String()
}

// The overrides that make a topic accept what it would otherwise reject or drop.
const (
	dropConflicts  = "dedup.conflict=drop"
	storeMissing   = "dedup.missing=store"
	partitionScope = "dedup.scope=partition"
)

// keyConfigs returns dedup.by=header and the given NAME=VALUE assignments as topic configs.
func keyConfigs(assignments ...string) map[string]string {
	configs := map[string]string{"dedup.by": "header"}
	for _, a := range assignments {
		name, value, _ := strings.Cut(a, "=")
		configs[name] = value
	}
	return configs
}

func newKeyedTopic(t *testing.T, c *rawclient.Client, assignments ...string) rawclient.Topic {
	t.Helper()
	topic, err := c.CreateReplicatedTopic(freshName(), 1, 1, keyConfigs(assignments...))
	noError(t, err)
	return topic
}

func mustAlter(t *testing.T, c *rawclient.Client, topic rawclient.Topic, name, value string) {
	t.Helper()
	if code, text := alter(t, c, kmsg.ConfigResourceTypeTopic, topic.Name, name, value); code != 0 {
		t.Fatalf("set %s=%s: code %d (%s)", name, value, code, text)
	}
}

// delivered stores a last record, and returns the records that a consumer gets before it.
func delivered(t *testing.T, b *brokerproc.Broker, topic rawclient.Topic) []*kgo.Record {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	client := newFranz(t, b, kgo.ConsumeTopics(topic.Name))
	defer client.Close()
	unique := []byte(freshName())
	last := &kgo.Record{Topic: topic.Name, Key: unique, Value: unique, Headers: []kgo.RecordHeader{{Key: "idempotency-key", Value: unique}}}
	noError(t, client.ProduceSync(ctx, last).FirstErr())
	var records []*kgo.Record
	for len(records) == 0 || records[len(records)-1].Offset < last.Offset {
		fetches := client.PollFetches(ctx)
		noError(t, fetches.Err())
		records = append(records, fetches.Records()...)
	}
	return records[:len(records)-1]
}

// mustDeliver checks the records of a topic, given as words of OFFSET:VALUE.
func mustDeliver(t *testing.T, b *brokerproc.Broker, topic rawclient.Topic, want string) {
	t.Helper()
	var got []string
	for _, r := range delivered(t, b, topic) {
		got = append(got, fmt.Sprintf("%d:%s", r.Offset, r.Value))
	}
	if strings.Join(got, " ") != want {
		t.Errorf("a consumer gets %q, want %q", got, want)
	}
}

// mustReject sends a batch that must fail with a code, and with a message that contains text. It
// returns the indexes of the records that the response names.
func mustReject(t *testing.T, c *rawclient.Client, topic rawclient.Topic, records []byte, code int16, text string) (named []int32) {
	t.Helper()
	resp, err := rawclient.Roundtrip[*kmsg.ProduceResponse](c, rawclient.ProduceRequest(rawclient.ProduceVersion, topic, 0, records))
	noError(t, err)
	if a, _ := rawclient.ProduceResultOf(resp); a.Code != code || a.Base != -1 || !strings.Contains(a.Text, text) {
		t.Fatalf("produce = %+v, want code %d and %q", a, code, text)
	}
	for _, r := range resp.Topics[0].Partitions[0].ErrorRecords {
		named = append(named, r.RelativeOffset)
	}
	return named
}

// describedKeys is the part of `oncemq topic describe --json` about the keys of a partition.
type describedKeys struct {
	Held       int64 `json:"keys_held"`
	Window     int64 `json:"effective_window_ms"`
	Duplicates int64 `json:"duplicates"`
	Conflicts  int64 `json:"conflicts"`
}

func describeKeys(t *testing.T, b *brokerproc.Broker, topic rawclient.Topic) describedKeys {
	t.Helper()
	var out struct {
		Partitions []struct{ Dedup describedKeys }
	}
	noError(t, json.Unmarshal([]byte(mustRun(t, b, "", "topic", "describe", topic.Name, "--json")), &out))
	return out.Partitions[0].Dedup
}

// Duplicates at the start, in the middle and at the end of a batch leave gaps, whichever codec the
// producer and the topic use, and even if the broker does not check compressed batches.
func TestKeysDropDuplicatesInEveryCodec(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: []string{"log.message.compressed.check.enable=false"}})
	c := dial(t, b)
	for i, codec := range codectest.Codecs {
		for _, stored := range []string{"producer", []string{"zstd", "uncompressed", "lz4", "gzip", "snappy", "gzip"}[i]} {
			topic := newKeyedTopic(t, c, "compression.type="+stored)
			one, two := newProducerID(t, c), newProducerID(t, c)
			steps := []struct {
				raw  []byte
				base batch.Offset
			}{
				{keyedFrom(one, 0, "a b c"), 0},
				{keyedFrom(two, 0, "a d b d e c"), 3},
				{keyedFrom(two, 6, "b c"), 1},
				{keyedFrom(two, 8, "c a"), scatteredBase},
				{keyedFrom(two, 10, "f"), 9},
			}
			for _, s := range slices.Concat(steps, steps) { // each retry gets the same response
				mustStore(t, c, topic, codec.Compress(s.raw), s.base)
			}
			mustStore(t, c, topic, codec.Compress(keyed("e")), 7)
			mustDeliver(t, b, topic, "0:a 1:b 2:c 4:d 7:e 9:f")
		}
	}
}

func TestKeysByRecordKeyAndContent(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	pairs := rawclient.Plain([]byte("1"), []byte("2"), []byte("1"), []byte("1"), []byte("b1"), []byte("1"))
	pairs.Keys, pairs.Timestamp = [][]byte{[]byte("ab"), []byte("ab"), []byte("ab"), []byte("c"), []byte("a")}, time.Now().UnixMilli()
	for by, want := range map[string]string{"key": "0:1 3:1 4:b1 5:1", "content": "0:1 1:2 3:1 4:b1 5:1"} {
		topic := newKeyedTopic(t, c, "dedup.by="+by, dropConflicts, storeMissing)
		mustStore(t, c, topic, pairs.Bytes(), 0)
		mustDeliver(t, b, topic, want)
	}
}

// Keys outlive their records and the process: in the memtable, and in the runs behind deleted
// segments.
func TestKeysSurviveRestartsAndRetention(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: append([]string{"log.segment.entries=16"}, frequentChecks...)})
	c := dial(t, b)
	topic := newKeyedTopic(t, c)
	const keys = 60
	resendAll := func() {
		t.Helper()
		mustStore(t, c, topic, keyedFrom(newProducerID(t, c), 0, numberedKeys(0, keys)), 0)
	}
	for n := range keys {
		mustStore(t, c, topic, keyed(numberedKeys(n, n+1)), batch.Offset(n))
	}
	b = restart(t, b, syscall.SIGKILL)
	c = dial(t, b)
	resendAll()

	mustAlter(t, c, topic, "retention.ms", "1")
	eventually(t, func() (bool, string) {
		start, _, err := c.Offsets(topic, 0)
		segments, _ := filepath.Glob(filepath.Join(b.Config().Data, "groups", "0000000000000001", "*.log"))
		return err == nil && start == keys && len(segments) <= 2, fmt.Sprintf("log starts at %d in %d segments, %v", start, len(segments), err)
	})
	mustAlter(t, c, topic, "retention.ms", "-1")
	resendAll()
	for _, stop := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		b = restart(t, b, stop)
		c = dial(t, b)
		resendAll()
	}
	mustStore(t, c, topic, keyed("n59 n60 n0"), keys)
	mustDeliver(t, b, topic, "61:n60")
}

func TestMissingEmptyAndHugeKeys(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	topic := newKeyedTopic(t, c, storeMissing, partitionScope)
	huge := strings.Repeat("h", 400_000)
	mustStore(t, c, topic, keyed("-x -x =y =y"), 0)
	mustStore(t, c, topic, keyed(huge+"1=one "+huge+"2=two"), 4)
	mustStore(t, c, topic, keyed(huge+"2=two"), 5)
	twice := keyedRecords("first=both")
	twice[0].Headers = append(twice[0].Headers, kmsg.Header{Key: "idempotency-key", Value: []byte("last")})
	mustStore(t, c, topic, encodeRecords(rawclient.Plain(), twice), 6)
	mustStore(t, c, topic, keyed("last=both first"), 7)

	id := newProducerID(t, c)
	stored := keyedFrom(id, 0, "-z")
	mustStore(t, c, topic, stored, 9)
	mustAlter(t, c, topic, "dedup.missing", "reject")
	mustStore(t, c, topic, stored, 9) // a retry is not judged again
	for _, codec := range codectest.Codecs[:2] {
		if named := mustReject(t, c, topic, codec.Compress(keyedFrom(id, 1, "a -x b =y")), 87, "dedup.missing=reject"); !slices.Equal(named, []int32{1, 3}) {
			t.Errorf("the response names records %v, want 1 and 3", named)
		}
	}
	// The fingerprints of this batch are larger than its request, so they wait for its memory claim.
	dense := codectest.Codecs[1].Compress(keyed(strings.Repeat("a ", 5000) + "-x"))
	if named := mustReject(t, c, topic, dense, 87, "dedup.missing=reject"); !slices.Equal(named, []int32{5000}) {
		t.Errorf("the response names records %v, want 5000", named)
	}
	mustStore(t, c, topic, keyedFrom(id, 1, "a"), 10) // the rejected batch left no key behind
	mustDeliver(t, b, topic, "0:x 1:x 2:y 3:y 4:one 5:two 6:both 8:first 9:z 10:a")
}

// Operators see conflicts, duplicates and the keys held in the log, the metrics and the commands.
func TestKeyConflictsAreReported(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	c := dial(t, b)
	topic, plain := newKeyedTopic(t, c, "dedup.window.ms=3600000", dropConflicts, storeMissing, partitionScope), newTopic(t, c, 1)
	id := newProducerID(t, c)
	mustStore(t, c, topic, keyedFrom(id, 0, "private=1 b -c"), 0)
	mustStore(t, c, topic, keyedFrom(id, 3, "private=2 b"), 0)
	mustAlter(t, c, topic, "dedup.conflict", "reject")
	if named := mustReject(t, c, topic, keyed("d private=3"), 87, "dedup.conflict=reject"); !slices.Equal(named, []int32{1}) {
		t.Errorf("the response names records %v, want 1", named)
	}
	unkeyed := keyedRecords("private=1 d")
	unkeyed[1].Key = nil
	mustStore(t, c, topic, encodeRecords(rawclient.Plain(), unkeyed), 3)

	if got, want := describeKeys(t, b, topic), (describedKeys{Held: 3, Window: 3_600_000, Duplicates: 3, Conflicts: 2}); got != want {
		t.Errorf("described keys = %+v, want %+v", got, want)
	}
	for name, want := range map[string]float64{
		"oncemq_dedup_duplicates_total": 3, "oncemq_dedup_conflicts_total": 2, "oncemq_dedup_missing_keys_total": 1,
		"oncemq_dedup_keys_without_record_key_total": 1, "oncemq_dedup_early_evictions_total": 0,
		"oncemq_stored_records_total": 4,
		// These include the partition of __dedup_conflicts that has the rejected conflict.
		"oncemq_dedup_keys": 3 + 1, "oncemq_dedup_effective_window_seconds": 3600 + 86400,
	} {
		if got := brokerMetric(t, b, name); got != want {
			t.Errorf("%s = %v, want %v", name, got, want)
		}
	}
	for args, want := range map[string]string{
		"topic describe " + topic.Name: "PARTITION KEYS HELD EFFECTIVE WINDOW DROPPED CONFLICTS 0 3 1h 3 2 PARTITION TOTAL STORED TOTAL DUPLICATE TOTAL CONFLICTING TOTAL UNCHECKED 0 3 2 1 1",
		"producers " + topic.Name:      "0-2 @ 0, 3-4 duplicates",
	} {
		if out := mustRun(t, b, "", strings.Fields(args)...); !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("oncemq %s prints\n%swant %q", args, out, want)
		}
	}
	mustDeliver(t, b, topic, "0:1 1:b 2:c 4:d")

	const moved = "topic with idempotency keys"
	for name, warns := range map[string]bool{plain.Name: false, topic.Name: true} {
		if e := runCLI(t, b, nil, "topic", "alter", name, "-p", "2"); e.code != 0 || strings.Contains(e.stderr, "make keys move") != warns {
			t.Errorf("adding a partition: code %d and %q, want a warning: %t", e.code, e.stderr, warns)
		}
	}
	terminate(t, b)
	if log := b.Output(); strings.Count(log, moved) != 1 || strings.Count(log, "another payload") == 0 || strings.Contains(log, "private") {
		t.Errorf("the log must have the conflict without its key, and one warning about partitions:\n%s", log)
	}
}

// A flood of new keys evicts old ones or is rejected, but no new record is dropped.
func TestFloodOfKeysIsLimited(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	topic := newKeyedTopic(t, c, "dedup.keys.max=100")
	mustStore(t, c, topic, keyed(numberedKeys(0, 100)), 0)
	mustReject(t, c, topic, keyed("new"), 19, "dedup.keys.max")
	mustReject(t, c, topic, keyed(numberedKeys(100, 201)), 10, "dedup.keys.max")
	mustStore(t, c, topic, keyed("n7"), 7)

	mustAlter(t, c, topic, "dedup.window.min.ms", "0")
	for n := 100; n < 1000; n += 50 {
		mustStore(t, c, topic, keyed(numberedKeys(n, n+50)), batch.Offset(n))
	}
	if got := describeKeys(t, b, topic); got.Held == 0 || got.Held > 100 || got.Window >= (24*time.Hour).Milliseconds() {
		t.Errorf("described keys = %+v, want at most 100 and a shortened window", got)
	}
	mustStore(t, c, topic, keyed("n999"), 999)
	mustStore(t, c, topic, keyed("n0"), 1000)

	unlimited := newKeyedTopic(t, c, "dedup.by=content", "max.message.bytes=8000000")
	many := rawclient.Plain(make([][]byte, 262_145)...)
	for i := range many.Records {
		many.Records[i] = []byte("v")
	}
	mustReject(t, c, unlimited, many.Bytes(), 10, "262144")
}

// Beyond dedup.memory.bytes the keys move to disk, and are still exact.
func TestKeyMemoryIsLimited(t *testing.T) {
	t.Parallel()
	const limit, step, keys = 1 << 20, 5000, 50_000
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: []string{fmt.Sprint("dedup.memory.bytes=", limit)}})
	c := dial(t, b)
	topic := newKeyedTopic(t, c)
	for range 2 {
		for n := 0; n < keys; n += step {
			mustStore(t, c, topic, keyed(numberedKeys(n, n+step)), batch.Offset(n))
		}
	}
	eventually(t, func() (bool, string) {
		memory, disk := brokerMetric(t, b, "oncemq_dedup_memory_bytes"), brokerMetric(t, b, "oncemq_dedup_disk_bytes")
		return memory <= limit && disk > 0, fmt.Sprintf("%v bytes in memory and %v on disk", memory, disk)
	})
}

// While dedup.by and the other settings change, every batch is acknowledged, each new key is
// delivered, and the batch after a change obeys it.
func TestKeySettingsChangeUnderLoad(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c, load := dial(t, b), dial(t, b)
	topic := newKeyedTopic(t, c, storeMissing)
	id, stop, sent := newProducerID(t, load), make(chan struct{}), make(chan int)
	go func() {
		n := 0
		defer func() { sent <- n }()
		for ; ; n += 10 {
			select {
			case <-stop:
				return
			default:
			}
			raw := codectest.Codecs[2].Compress(keyedFrom(id, batch.Sequence(n), numberedKeys(n, n+10)))
			if a, err := load.Produce(rawclient.ProduceVersion, topic, 0, raw); err != nil || a.Code != 0 {
				t.Errorf("batch at sequence %d: %+v, %v", n, a, err)
				return
			}
		}
	}()
	for i, step := range []struct {
		name, value string
		drops       bool
	}{
		{"dedup.by", "none", false}, {"dedup.by", "content", true}, {"dedup.window.ms", "60000", true}, {"dedup.by", "header", true},
		{"dedup.header", "other", false}, {"dedup.header", "idempotency-key", true}, {"dedup.by", "none", false}, {"dedup.by", "header", true},
	} {
		mustAlter(t, c, topic, step.name, step.value)
		probe := keyed(fmt.Sprint("probe", i))
		if one, two := produce(t, c, topic, probe), produce(t, c, topic, probe); one.Code != 0 || two.Code != 0 || (one.Base == two.Base) != step.drops {
			t.Errorf("after %s=%s: %+v, then %+v; want a duplicate: %t", step.name, step.value, one, two, step.drops)
		}
	}
	close(stop)
	want := strings.Fields(numberedKeys(0, <-sent))
	var got []string
	for _, r := range delivered(t, b, topic) {
		if r.Value[0] == 'n' {
			got = append(got, string(r.Value))
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("a consumer gets %d of the %d records with new keys", len(got), len(want))
	}
}

// An only replica with a corrupt key file rejects a batch instead of guessing. It then writes the file
// again from its log, and still knows every key.
func TestCorruptKeyFileStopsWritesUntilItIsRepaired(t *testing.T) {
	t.Parallel()
	// The scrubber could otherwise have the file repaired before the batch arrives.
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: []string{"log.segment.entries=16", "log.scrub.rate=0"}})
	c := dial(t, b)
	topic, other := newKeyedTopic(t, c), newKeyedTopic(t, c)
	for n := 0; n < 1000; n += 50 {
		mustStore(t, c, topic, keyed(numberedKeys(n, n+50)), batch.Offset(n))
	}
	eventually(t, func() (bool, string) { return brokerMetric(t, b, "oncemq_dedup_disk_bytes") > 0, "no key file" })
	terminate(t, b)
	corruptKeyRuns(t, b.Config().Data)

	b = ownBroker(t, b.Config())
	c = dial(t, b)
	mustReject(t, c, topic, keyed(numberedKeys(0, 1001)), 56, "")
	mustStore(t, c, other, keyed("a"), 0)

	eventually(t, func() (bool, string) { return produce(t, c, topic, keyed(numberedKeys(0, 1001))).Code == 0, b.Output() })
	if stored := strings.Count(mustRun(t, b, "", "consume", topic.Name, "-e", "-f", `%o\n`), "\n"); stored != 1001 {
		t.Errorf("%d records after the repair, want 1001", stored)
	}
}

func TestUserWhoMayOnlyDescribeSeesKeys(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.expect(0, "oncemq topic create pay --config dedup.by=content && printf 'a\\na\\n' | oncemq produce pay")
	w.expect(0, "oncemq user create app --password-file app.pw && oncemq acl allow app --operation describe -t pay")
	w.expect(0, "oncemq profile create app -b $BROKER --tls-ca ca.crt --user app --password-file app.pw")
	w.expect(1, "ONCEMQ_PROFILE=app oncemq consume __dedup_conflicts -e", "only a super user")
	// Configs and sizes need further rights, so the exit code is 1.
	w.expect(1, "ONCEMQ_PROFILE=app oncemq topic describe pay --json", `"dedup":{"keys_held":1,"effective_window_ms":86400000,"duplicates":1,"conflicts":0,"totals":{"stored":1,"duplicate":1,"conflicting":0,"unchecked":0}}`)
}
