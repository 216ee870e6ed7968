//go:build integration

package e2e

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// layout is one way to batch and compress four records with timestamps 2, 4, 6 and 8.
type layout struct {
	name    string
	batches [][]int64 // record timestamps of each batch
	codec   codectest.Codec
}

func layouts() (all []layout) {
	for _, codec := range codectest.Codecs {
		all = append(all,
			layout{"four batches, " + codec.Name, [][]int64{{2}, {4}, {6}, {8}}, codec},
			layout{"two batches, " + codec.Name, [][]int64{{2, 4, 6}, {8}}, codec},
			layout{"one batch, " + codec.Name, [][]int64{{2, 4, 6, 8}}, codec})
	}
	return all
}

func (l layout) send(t *testing.T, c *rawclient.Client, topic rawclient.Topic) {
	t.Helper()
	next := 0
	for _, times := range l.batches {
		b := rawclient.Plain(payloads(l.name, len(times))...)
		b.Times = times
		mustStore(t, c, topic, l.codec.Compress(b.Bytes()), batch.Offset(next))
		next += len(times)
	}
}

// offsetAt looks up a timestamp with ListOffsets and returns "offset@timestamp".
func offsetAt(t *testing.T, c *rawclient.Client, topic rawclient.Topic, timestamp int64) string {
	t.Helper()
	a, err := rawclient.Roundtrip[*kmsg.ListOffsetsResponse](c, rawclient.ListOffsetsRequest(7, topic, 0, timestamp))
	if err != nil {
		t.Fatal(err)
	}
	p := a.Topics[0].Partitions[0]
	if p.ErrorCode != 0 || (p.LeaderEpoch < 0) != (p.Offset < 0) {
		t.Errorf("time %d: code %d, leader epoch %d", timestamp, p.ErrorCode, p.LeaderEpoch)
	}
	return fmt.Sprintf("%d@%d", p.Offset, p.Timestamp)
}

// Regression test for ListOffsets returning the earlier record or the batch start for a time
// between records, or breaking the Java client for a time after the last record (streamnative/kop
// issue 334, redpanda-data/redpanda issues 6604, 25769 and 4308). The result is the first record at
// or after the time, for any batching; finding none is not an error.
func TestOffsetsByTime(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	c := dial(t, b)
	empty := newTopic(t, c, 1)
	topics := make(map[string]rawclient.Topic)
	for _, l := range layouts() {
		topics[l.name] = newTopic(t, c, 1)
		l.send(t, c, topics[l.name])
	}
	check := func(name string, topic rawclient.Topic, want map[int64]string) {
		t.Helper()
		for timestamp, place := range want {
			if got := offsetAt(t, c, topic, timestamp); got != place {
				t.Errorf("%s, time %d: %s, want %s", name, timestamp, got, place)
			}
		}
	}
	for range 2 {
		check("empty", empty, map[int64]string{-1: "0@-1", -2: "0@-1", -3: "-1@-1", 0: "-1@-1", 5: "-1@-1"})
		for name, topic := range topics {
			check(name, topic, map[int64]string{
				0: "0@2", 1: "0@2", 2: "0@2", 3: "1@4", 4: "1@4", 5: "2@6", 6: "2@6", 7: "3@8", 8: "3@8", 9: "-1@-1", 1 << 62: "-1@-1",
				-1: "4@-1", -2: "0@-1", -3: "3@8",
			})
		}
		b = restart(t, b, syscall.SIGKILL) // the second pass uses the recovered log
		c = dial(t, b)
	}
	// A log start offset inside a batch hides only the records before it.
	for name, topic := range topics {
		if _, err := c.DeleteRecords(topic, 0, 2); err != nil {
			t.Fatal(err)
		}
		check(name, topic, map[int64]string{0: "2@6", 4: "2@6", 7: "3@8", 9: "-1@-1", -2: "2@-1", -3: "3@8"})
	}
}

// timedTopic fills a new topic with records one second apart. It returns timestamps to look up, at
// and between batch boundaries, by the offset that each must find.
func timedTopic(t *testing.T, b *brokerproc.Broker) (topic string, lookups map[int64]int64) {
	t.Helper()
	client := newFranz(t, b, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.AllowAutoTopicCreation())
	topic = freshName()
	began := time.Now().Add(-time.Hour).Truncate(time.Second)
	var records []*kgo.Record
	for i := range 1000 {
		records = append(records, &kgo.Record{Topic: topic, Value: fmt.Append(nil, i), Timestamp: began.Add(time.Duration(i) * time.Second)})
	}
	for part := range slices.Chunk(records, 300) {
		if err := client.ProduceSync(t.Context(), part...).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	lookups = make(map[int64]int64)
	for _, offset := range []int64{0, 1, 299, 300, 777, 999} {
		lookups[offset] = began.Add(time.Duration(offset)*time.Second - time.Millisecond).UnixMilli()
	}
	return topic, lookups
}

func TestFranzOffsetsByTime(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic, lookups := timedTopic(t, b)
	admin := kadm.NewClient(newFranz(t, b))
	for want, timestamp := range lookups {
		offsets, err := admin.ListOffsetsAfterMilli(t.Context(), timestamp, topic)
		if err != nil {
			t.Fatal(err)
		}
		if o, _ := offsets.Lookup(topic, 0); o.Err != nil || o.Offset != want {
			t.Errorf("offset = %d, %v, want %d", o.Offset, o.Err, want)
		}
	}
}

// A timestamp too far in the past or future is rejected. A retry of a stored batch still succeeds
// after the limits are tightened.
func TestTimestampLimits(t *testing.T) {
	t.Parallel()
	config := brokerproc.Config{Data: t.TempDir() + "/data"}
	b := ownBroker(t, config)
	p := newProducerOn(t, b)
	now := time.Now().UnixMilli()
	const hour = 3_600_000
	raw := func(sequence batch.Sequence, times ...int64) []byte {
		b := rawclient.Idempotent(p.id, 0, sequence, make([][]byte, len(times))...)
		b.Times = times
		return codectest.Codecs[int(sequence)%len(codectest.Codecs)].Compress(b.Bytes())
	}
	send := func(raw []byte, code int16, base batch.Offset) {
		t.Helper()
		if a := produce(t, p.c, p.topic, raw); a.Code != code || a.Base != base {
			t.Errorf("code %d offset %d (%s), want %d and %d", a.Code, a.Base, a.Text, code, base)
		}
	}
	send(raw(0, now, now+2*hour, now), codeInvalidTimestamp, noOffset)
	send(raw(0, 0, now+hour/2), 0, 0)
	send(raw(2, -1), 0, 2)
	if err := b.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if _, err := waitExit(t, b); err != nil {
		t.Fatal(err)
	}
	config.Set = []string{"log.message.timestamp.before.max.ms=3600000", "log.message.timestamp.after.max.ms=0"}
	p.c = dial(t, ownBroker(t, config))
	send(raw(3, now, now-2*hour, now), codeInvalidTimestamp, noOffset)
	send(raw(3, now+hour), codeInvalidTimestamp, noOffset)
	send(raw(0, 0, now+hour/2), 0, 0)
	send(raw(3, -1), 0, 3)
	send(raw(4, now-hour/2), 0, 4)
}
