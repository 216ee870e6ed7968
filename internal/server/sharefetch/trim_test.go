package sharefetch_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// member_test.go explains the texts of requests and responses.

const paymentBytes = 200

// payments returns a batch of producer 7 whose records have different keys and times, and do not compress.
func payments(records int) []byte {
	random := rand.NewChaCha8([32]byte{})
	b := rawclient.Idempotent(7, 2, 40)
	b.Term = 3 // that of the partitions
	for i := range records {
		value := make([]byte, paymentBytes)
		_, _ = random.Read(value) // it never fails
		b.Records = append(b.Records, value)
		b.Keys = append(b.Keys, fmt.Append(nil, i))
		b.Times = append(b.Times, int64(5000+i))
	}
	return b.Bytes()
}

// sameValues returns a batch that compresses very well.
func sameValues(records int) []byte {
	return rawclient.Plain(slices.Repeat([][]byte{make([]byte, paymentBytes)}, records)...).Bytes()
}

// fetchBatches is fetch for one partition, and returns its batches.
func (m *member) fetchBatches(clauses, want string) []byte {
	m.T.Helper()
	resp := kafkatest.Ask[*kmsg.ShareFetchResponse](m.Client, m.fetchRequest(clauses))
	if got := format(m.T, resp); got != want {
		m.T.Fatalf("ShareFetch %q = %q, want %q", clauses, got, want)
	}
	return resp.Topics[0].Partitions[0].Records
}

// clientRecords returns all that franz-go tells about each record of uncompressed batches.
func clientRecords(t *testing.T, batches []byte) (records []string) {
	t.Helper()
	p, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{},
		&kmsg.FetchResponseTopicPartition{RecordBatches: batches}, nil, nil)
	if p.Err != nil {
		t.Fatal(p.Err)
	}

	for _, r := range p.Records {
		records = append(records, fmt.Sprintln(r.Offset, r.Key, r.Value, r.Timestamp, r.Attrs.TimestampType(),
			r.Attrs.IsTransactional(), r.ProducerID, r.ProducerEpoch, r.LeaderEpoch))
	}
	return records
}

// countReads counts the reads of partition 0's log.
func (h *harness) countReads() *atomic.Int64 {
	reads := new(atomic.Int64)
	h.queues[0].OnRead = func() { reads.Add(1) }
	return reads
}

func TestResponseHasOnlyTheAcquiredRecordsOfALargeBatch(t *testing.T) {
	appendTime := payments(400)
	batch.SetAppendTime(appendTime, 9000)
	batches := map[string][]byte{
		"create time": payments(400), "log append time": appendTime, "transactional": kafkatest.Transactional(payments(400)),
	}

	for name, b := range batches {
		for _, codec := range codectest.Codecs {
			run(t, func(t *testing.T, h *harness) {
				h.configure("share.isolation.level", "read_uncommitted")
				h.configure("share.fetch.max.records", "10")
				compressed := codec.Compress(b)
				compressed[rawclient.FieldAttributes+1] |= b[rawclient.FieldAttributes+1]
				h.produceBatches(kafkatest.Seal(compressed))
				stored := clientRecords(t, b)
				reads := h.countReads()

				m := h.member("a")
				for first := 0; first < 400; first += 10 {
					sent := m.fetchBatches("partition 0", fmt.Sprintf("partition 0: offsets %d-%d (attempt 1)", first, first+9))
					if len(sent) > 11*(paymentBytes+10) || !slices.Equal(clientRecords(t, sent), stored[first:first+10]) {
						t.Fatalf("%s, %s: the %d bytes at offset %d are not just ten stored records", name, codec.Name, len(sent), first)
					}
				}
				if n := reads.Load(); n != 1 {
					t.Errorf("%s, %s: the batch was read %d times, want once", name, codec.Name, n)
				}
			})
		}
	}
}

// The leader locks fewer records than the fetch has read.
func TestResponseIsTrimmedAtTheLimitOfLocks(t *testing.T) {
	for _, codec := range []string{"none", "zstd"} {
		run(t, func(t *testing.T, h *harness) {
			h.configure("share.partition.max.record.locks", "100")
			h.produceBatches(kafkatest.Codec(codec).Compress(payments(400)))
			m := h.member("a")
			m.next.MaxRecords = 50

			sent := m.fetchBatches("partition 0", "partition 0: offsets 0-99 (attempt 1)")
			if got := clientRecords(t, sent); !slices.Equal(got, clientRecords(t, payments(100))) {
				t.Errorf("%s: the response has %d records, want the first 100", codec, len(got))
			}
		})
	}
}

func TestCompressedBatchIsSentWholeIfThatIsSmaller(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produceBatches(kafkatest.Codec("zstd").Compress(sameValues(100)))
		m := h.member("a").limit(10)
		for _, want := range []string{"partition 0: offsets 0-9 (attempt 1)", "partition 0: offsets 10-19 (attempt 1)"} {
			if sent := m.fetchBatches("partition 0", want); !slices.Equal(sent, h.queues[0].Data) {
				t.Errorf("the response has %d bytes, want the %d of the stored batch", len(sent), len(h.queues[0].Data))
			}
		}
	})
}

func TestCachedBatchIsReadAgainOnceTheLogMayHaveChanged(t *testing.T) {
	setStatus := func(change func(*partition.Status)) func(*harness) {
		return func(h *harness) { h.queues[0].SetStatus(change) }
	}
	for name, change := range map[string]func(*harness){
		"new term":          setStatus(func(s *partition.Status) { s.Term++ }),
		"compaction target": setStatus(func(s *partition.Status) { s.Compaction.Target = 100 }),
		"withheld records":  setStatus(func(s *partition.Status) { s.Withholding = true }),
		"isolation level":   func(h *harness) { h.configure("share.isolation.level", "read_committed") },
		"time":              func(*harness) { elapse(cacheTime) },
	} {
		run(t, func(t *testing.T, h *harness) {
			h.configure("share.isolation.level", "read_uncommitted")
			h.produceBatches(payments(100))
			reads := h.countReads()
			m := h.member("a").limit(1)
			m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")

			change(h)
			m.fetch(samePartitions, "partition 0: offset 1 (attempt 1)")
			if n := reads.Load(); n != 2 {
				t.Errorf("%s: the batch was read %d times, want twice", name, n)
			}
		})
	}
}

// A recreated topic differs from its predecessor as these partitions do: by its replica.
func TestCachedBatchServesOnlyItsReplica(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produceBatches(payments(100))
		h.queues[1].Append(sameValues(100))
		h.member("a").limit(1).fetch("partition 0", "partition 0: offset 0 (attempt 1)")

		sent := h.member("b").limit(1).fetchBatches("partition 1", "partition 1: offset 0 (attempt 1)")
		if got := clientRecords(t, sent); !slices.Equal(got, clientRecords(t, h.queues[1].Data)[:1]) {
			t.Errorf("records = %v, want the first of partition 1", got)
		}
	})
}

func TestDeletedRecordIsNotDeliveredFromTheCache(t *testing.T) {
	run(t, func(_ *testing.T, h *harness) {
		q := h.queues[0]
		h.produceBatches(payments(100))
		m := h.member("a").limit(1)
		m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")

		// The leader offers turns from the old start until it observes the new one.
		q.Unwatch(q)
		q.SetStatus(func(s *partition.Status) { s.LogStart = 50 })
		m.fetch(samePartitions, nothing)
		q.Changed()
		m.fetch(samePartitions, "partition 0: offset 50 (attempt 1)")
	})
}
