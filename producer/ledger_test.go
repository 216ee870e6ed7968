package producer

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// traffic shows a ledger the batches of one partition. Each letter of a string is a record's value.
type traffic struct {
	*ledger
	partition partitionID
	number    uint64 // of all records
	timestamp int64
	inFlight  []*requestBatch
}

func newTraffic() *traffic {
	tr := &traffic{partition: partitionID{topic: "t"}, number: 1}
	tr.ledger = newLedger(func() uint64 { return tr.number }, new(sync.Map))
	return tr
}

func encodeRecords(records string) []byte {
	return rawclient.Plain(bytes.Split([]byte(records), nil)...).Bytes()[batch.HeaderSize:]
}

func (tr *traffic) encode(records string) {
	watchingCompressor{ledger: tr.ledger}.Compress(nil, encodeRecords(records))
}

func (tr *traffic) write(records string) {
	b := &requestBatch{timestamp: tr.timestamp, payload: addChecksum(0, encodeRecords(records))}
	tr.inFlight = append(tr.inFlight, b)
	tr.beginRequest(requestBatches{tr.partition: b})
}

func (tr *traffic) send(batches ...string) {
	for _, records := range batches {
		tr.encode(records)
		tr.write(records)
	}
}

func (tr *traffic) respond(responses ...*kerr.Error) {
	for _, err := range responses {
		if err == lost {
			tr.endRequest(requestBatches{tr.partition: tr.inFlight[0]}, inDoubt, nil)
		} else {
			tr.noteResponse(tr.partition, tr.inFlight[0], err, "")
		}
		tr.inFlight = tr.inFlight[1:]
	}
}

func (tr *traffic) failed(value rune, cause error) *send {
	r := kgo.Record{Topic: "t", Value: []byte{byte(value)}, Timestamp: time.UnixMilli(tr.timestamp)}
	return &send{record: r, key: keyOf(&r), number: tr.number, failure: newSendError("t", true, cause)}
}

// inDoubt fails the records in order, and returns those that may be stored.
func (tr *traffic) inDoubt(records string) (doubtful string) {
	for _, value := range records {
		if tr.outcomeOf(tr.failed(value, context.Canceled)) != notStored {
			doubtful += string(value)
		}
	}
	return doubtful
}

func TestDoubtIsLimitedToTheBatch(t *testing.T) {
	rejected := kerr.NotEnoughReplicas
	for name, c := range map[string]struct {
		traffic func(*traffic)
		want    string
	}{
		"nothing encoded":           {func(*traffic) {}, ""},
		"encoded":                   {func(tr *traffic) { tr.encode("ab") }, "ab"},
		"encoded twice":             {func(tr *traffic) { tr.encode("ab"); tr.send("ab"); tr.respond(rejected) }, "ab"},
		"in flight":                 {func(tr *traffic) { tr.send("ab", "cde") }, "abcde"},
		"lost between rejections":   {func(tr *traffic) { tr.send("ab", "cd", "e"); tr.respond(rejected, lost, rejected) }, "cd"},
		"stored behind an error":    {func(tr *traffic) { tr.send("ab", "c"); tr.respond(rejected, nil) }, "c"},
		"behind an unwritten batch": {func(tr *traffic) { tr.send("cd"); tr.respond(nil) }, "cd"},
		"rejected after a success":  {func(tr *traffic) { tr.send("ab", "ab"); tr.respond(nil, rejected) }, "ab"},
		"equal first records":       {func(tr *traffic) { tr.send("abc", "a"); tr.respond(lost, rejected) }, "abc"},
		"another timestamp":         {func(tr *traffic) { tr.send("ab"); tr.timestamp++ }, ""},
		"sent after the write":      {func(tr *traffic) { tr.send("ab"); tr.number++; tr.respond(lost) }, ""},
		"colliding checksums": {func(tr *traffic) {
			tr.encode("ab")
			tr.noteEncoded(addChecksum(0, encodeRecords("ab")), batchContent{})
		}, "abcdef"},
	} {
		tr := newTraffic()
		c.traffic(tr)
		tr.sweep()
		if got := tr.inDoubt("abcdef"); got != c.want {
			t.Errorf("%s: records in doubt = %q, want %q", name, got, c.want)
		}
	}
}

// A record fails behind a rejected batch, while its own is encoded but not yet written.
func TestUndecidedRecordAwaitsItsBatch(t *testing.T) {
	gap := kerr.OutOfOrderSequenceNumber
	for name, c := range map[string]struct {
		then func(*traffic)
		want outcome
	}{
		"not written":          {func(*traffic) {}, undecided},
		"in flight":            {func(tr *traffic) { tr.write("b") }, undecided},
		"rejected":             {func(tr *traffic) { tr.write("b"); synctest.Wait(); tr.respond(gap) }, notStored},
		"stored":               {func(tr *traffic) { tr.write("b"); tr.respond(nil) }, inDoubt},
		"second of two stored": {func(tr *traffic) { tr.write("b"); tr.send("b"); tr.respond(gap, nil) }, inDoubt},
		"of another partition": {func(tr *traffic) { tr.partition.index++; tr.write("b") }, notStored},
		"delivery timeout":     {func(tr *traffic) { tr.stopWaiting() }, inDoubt},
		"unexpected traffic":   {func(tr *traffic) { tr.doubtAll() }, inDoubt},
	} {
		synctest.Test(t, func(t *testing.T) {
			tr := newTraffic()
			defer tr.doubtAll()
			tr.encode("b")
			got := undecided
			go func() { got = tr.awaitOutcome(tr.failed('b', kerr.InvalidRecord)) }()
			synctest.Wait()
			c.then(tr)
			if synctest.Wait(); got != c.want {
				t.Errorf("%s: outcome = %v, want %v", name, got, c.want)
			}
		})
	}
}

func TestLedgerIsBoundedAndDoubtsWhatItForgot(t *testing.T) {
	for completing, limit := range map[bool]int{true: 2 * sweepBatchesMin, false: 2 * keptBatchesMax} {
		tr := newTraffic()
		first := tr.failed('a', context.Canceled)
		for range limit + 1 {
			tr.send("a")
			if tr.respond(nil); completing {
				tr.noteCompleted(first.partitionName(), tr.number)
			}
			tr.number++
			tr.timestamp++
		}
		if kept := len(tr.byID[tr.partition].batches); kept > limit {
			t.Errorf("the ledger keeps %d batches, want at most %d", kept, limit)
		}
		if tr.outcomeOf(first) != inDoubt || tr.inDoubt("a") != "" {
			t.Errorf("completing = %v: want the forgotten record in doubt, and a new one not", completing)
		}
	}
}
