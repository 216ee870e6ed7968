package fetch_test

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/server/fetch"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A fetched partition is written as LAST_STABLE_OFFSET/HIGH_WATERMARK, the base offsets of its
// batches, and its aborted transactions as PRODUCER@FIRST_OFFSET. So "7/11 [0 1 2] 2@0" has three
// batches, and producer 2 has aborted a transaction that began at offset 0.

// appendWords appends one batch for each word. "-" is a plain record, "1" a transactional one of
// producer 1, and "1c" and "1a" are its markers. A batch's timestamp is 1000 plus its offset.
func appendWords(p *fakenode.Partition, words string) {
	for word := range strings.FieldsSeq(words) {
		id, at := batch.ProducerID(word[0]-'0'), 1000+int64(p.Status().NextOffset)
		b := kafkatest.Plain(1, "")
		switch {
		case len(word) == 2:
			b, _ = batch.NewMarker(id, 0, word[1] == 'c', 1, at)
		case word != "-":
			b = kafkatest.Transactional(kafkatest.Batch(id, 0, 0, 1, ""))
		}
		binary.BigEndian.PutUint64(b[rawclient.FieldBaseTimestamp:], uint64(at))
		batch.SetMaxTimestamp(b, at)
		p.Append(b)
	}
}

func withWords(words string) (*fakenode.Node, *fakenode.Partition) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	appendWords(node.At("t", 0), words)
	return node, node.At("t", 0)
}

// describeFetch formats each partition as lastStable/highWatermark, the base offsets of its
// batches, and its aborted transactions as producer@offset.
func describeFetch(resp *kmsg.FetchResponse) (text string) {
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			var offsets []batch.Offset
			for rest := p.RecordBatches; len(rest) > 0; {
				h, _ := batch.ParseHeader(rest)
				offsets, rest = append(offsets, h.BaseOffset), rest[h.Size:]
			}
			text += fmt.Sprintf("%d/%d %v", p.LastStableOffset, p.HighWatermark, offsets)
			for _, a := range p.AbortedTransactions {
				text += fmt.Sprintf(" %d@%d", a.ProducerID, a.FirstOffset)
			}
		}
	}
	return text
}

func wantDescribed(t *testing.T, c *kafkatest.Client, req *kmsg.FetchRequest, isolation int8, want string, wait time.Duration) (session int32) {
	t.Helper()
	req.IsolationLevel = isolation
	began := time.Now()
	resp := kafkatest.Ask[*kmsg.FetchResponse](c, req)
	if got, took := describeFetch(resp), time.Since(began); got != want || took != wait {
		t.Errorf("v%d, isolation level %d: %q after %v, want %q after %v", req.Version, isolation, got, took, want, wait)
	}
	return resp.SessionID
}

func TestReadCommittedEndsAtTheLastStableOffset(t *testing.T) {
	node, _ := withWords("2 1 - 1a 2a 1 1c 3 - 1 1a")
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		for v := int16(4); v <= 17; v++ {
			wantDescribed(t, c, kafkatest.Fetch(v, 0), 0, "7/11 [0 1 2 3 4 5 6 7 8 9 10]", 0)
			wantDescribed(t, c, kafkatest.Fetch(v, 0), 1, "7/11 [0 1 2 3 4 5 6] 2@0 1@1", 0)
		}
		for from, want := range map[int64]string{2: "[2 3 4 5 6] 1@3 2@4", 5: "[5 6]", 7: "[]", 9: "[]", 11: "[]"} {
			wantDescribed(t, c, kafkatest.Fetch(12, from), 1, "7/11 "+want, 0)
		}
		first := kafkatest.Fetch(12, 0)
		first.MaxBytes = 1
		wantDescribed(t, c, first, 1, "7/11 [0] 2@0", 0)
	})
}

func TestFollowerServesReadCommitted(t *testing.T) {
	node := following()
	appendWords(node.At("t", 0), "1 1a 2")
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		wantDescribed(t, c, fetchFrom("a", 9), 1, "11/12 [9 10] 1@9", 0)
	})
}

// The records of an open transaction do not count toward the minimum, and its marker ends the wait.
func TestReadCommittedWaitsForTheMarker(t *testing.T) {
	node, p := withWords("- 1 1 1")
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		req := kafkatest.Fetch(12, 0)
		req.MinBytes, req.MaxWaitMillis = 2*batch.HeaderSize, 5000
		wantDescribed(t, c, req, 1, "1/4 [0]", 5*time.Second)
		time.AfterFunc(time.Second, func() { appendWords(p, "1") })
		time.AfterFunc(2*time.Second, func() { appendWords(p, "1c") })
		wantDescribed(t, c, req, 1, "6/6 [0 1 2 3 4 5]", 2*time.Second)
	})
}

func TestSessionFollowsTheLastStableOffset(t *testing.T) {
	node, p := withWords("- 1 1 1")
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		var id, epoch int32
		next := func(words string, isolation int8, want string) {
			t.Helper()
			id = wantDescribed(t, c, kafkatest.SessionFetch(13, id, epoch, words), isolation, want, 0)
			epoch++
		}
		next("t/0@3", 1, "1/4 []")
		next("", 1, "")
		next("", 0, "1/4 [3]") // the partition was idle only for read_committed
		next("", 1, "")
		appendWords(p, "1a")
		next("", 1, "5/5 [3 4] 1@3")
		next("t/0@5", 1, "")
		// An open transaction without records, and then the state without it.
		p.SetStatus(func(*partition.Status) { _ = p.Transactions.Begin(txnstate.Begin{}, 4) })
		next("", 1, "4/5 []")
		p.SetStatus(func(*partition.Status) { p.Transactions = txnstate.State{} })
		next("", 1, "5/5 []")
	})
}

// A gap that ends at the last stable offset is the last one for a read_committed consumer.
func TestReadCommittedFromAGapBeforeAnOpenTransaction(t *testing.T) {
	node, p := withWords("")
	p.Append(gappedBatch(kafkatest.Codec("none")))
	appendWords(p, "1")
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		req := kafkatest.Fetch(10, 3) // without gap markers
		req.MaxWaitMillis = 5000
		wantDescribed(t, c, req, 0, "5/6 [5]", 0)
		wantDescribed(t, c, req, 1, "5/6 [0]", 5*time.Second)
	})
}

// Compaction can replace the planned records by later ones, for whose list there is no room.
func TestUnplannedAbortedRecordsWaitForTheNextFetch(t *testing.T) {
	node, p := withWords("- -")
	p.OnRead = func() {
		p.OnRead, p.Batches = nil, nil
		appendWords(p, "1 1a")
	}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		wantDescribed(t, c, kafkatest.Fetch(12, 0), 1, "4/4 []", 0)
		wantDescribed(t, c, kafkatest.Fetch(12, 0), 1, "4/4 [2 3] 1@2", 0)
	})
}

// The reservation covers the list of aborted transactions, also when memory is short.
func TestAbortedTransactionsCountTowardResponseMemory(t *testing.T) {
	node, _ := withWords(strings.Repeat("1 1a ", 1700)) // just below 256 KiB without the list
	for _, limit := range []int64{1 << 20, 160 << 10} {
		servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			h.Server.Budgets.Responses.SetLimit(limit)
			req := kafkatest.Fetch(12, 0)
			req.IsolationLevel = 1
			c.Send(req)
			synctest.Wait()
			reserved := h.Server.Budgets.Responses.Reserved()
			resp := c.Receive().(*kmsg.FetchResponse)
			size, p := int64(len(resp.AppendTo(nil))), resp.Topics[0].Partitions[0]
			if size > reserved+request.UnmeteredBytes || reserved > limit || len(p.AbortedTransactions) < 300 {
				t.Errorf("limit %d: %d bytes with %d aborted transactions, but %d are reserved", limit, size, len(p.AbortedTransactions), reserved)
			}
		})
	}
}

func TestListOffsetsByIsolationLevel(t *testing.T) {
	node, _ := withWords("1 1a 2 - -")
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		for timestamp, want := range map[int64][2]int64{
			fetch.TimestampLatest: {5, 2}, fetch.TimestampEarliest: {0, 0}, fetch.TimestampNewest: {4, 1},
			1000: {0, 0}, 1001: {1, 1}, 1002: {2, -1}, 1005: {-1, -1},
		} {
			for isolation, offset := range want {
				req, p := kmsg.NewPtrListOffsetsRequest(), kmsg.NewListOffsetsRequestTopicPartition()
				req.Version, req.IsolationLevel, p.Timestamp = 7, int8(isolation), timestamp
				req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
				if got := kafkatest.Ask[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions[0]; got.Offset != offset || got.ErrorCode != 0 {
					t.Errorf("timestamp %d, isolation level %d: %+v, want offset %d", timestamp, isolation, got, offset)
				}
			}
		}
	})
}
