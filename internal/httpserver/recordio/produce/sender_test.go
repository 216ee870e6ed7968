package produce

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// fakeTopic is a topic with dedup.by=key and dedup.conflict=reject, which rejects a batch that has
// the value "invalid" without naming the record.
type fakeTopic struct {
	mu       sync.Mutex
	leaders  []int32
	batching Batching
	// fault, if set, can make a batch fail: with a *kerr.Error before the partition decides on it, and
	// with any other error afterward.
	fault func(partition int32) error

	logs      map[int32][]kmsg.Record
	accepted  map[string]recordclient.Ack // by batch identity
	producers int64
	batches   int
}

func newFakeTopic(leaders ...int32) *fakeTopic {
	return &fakeTopic{
		leaders: leaders, batching: Batching{BytesMax: 1 << 20},
		logs: make(map[int32][]kmsg.Record), accepted: make(map[string]recordclient.Ack),
	}
}

func (f *fakeTopic) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	<-time.After(time.Millisecond)
	f.mu.Lock()
	defer f.mu.Unlock()
	resp := req.ResponseKind()
	switch resp := resp.(type) {
	case *kmsg.InitProducerIDResponse:
		f.producers++
		resp.ProducerID = f.producers
	case *kmsg.MetadataResponse:
		resp.Topics = make([]kmsg.MetadataResponseTopic, 1)
		for _, leader := range f.leaders {
			resp.Topics[0].Partitions = append(resp.Topics[0].Partitions, kmsg.MetadataResponseTopicPartition{Leader: leader})
		}
		wire.SetKeySource(&resp.Topics[0], wire.KeySource{By: recordclient.ByKey})
	case *kmsg.ProduceResponse:
		f.batches++
		p, err := written(req), ctx.Err()
		if f.fault != nil {
			err = f.fault(p.Partition)
		}
		resp.Topics = []kmsg.ProduceResponseTopic{{Partitions: make([]recordclient.Ack, 1)}}
		if code, ok := errors.AsType[*kerr.Error](err); ok {
			resp.Topics[0].Partitions[0].ErrorCode = code.Code
			break
		}
		resp.Topics[0].Partitions[0] = f.decide(p.Partition, p.Records)
		return resp, err
	}
	return resp, nil
}

// decide follows the rules of a partition for an unmixed batch, but names no originals.
func (f *fakeTopic) decide(partition int32, encoded []byte) (result recordclient.Ack) {
	var b kmsg.RecordBatch
	_ = b.ReadFrom(encoded)
	id := fmt.Sprint(partition, b.ProducerID, b.ProducerEpoch, b.FirstSequence)
	if earlier, retry := f.accepted[id]; retry {
		return earlier
	}
	log := slices.Clip(f.logs[partition])
	var duplicates, conflicts []kmsg.ProduceResponseTopicPartitionErrorRecord
	for i, rest := int32(0), b.Records; i < b.NumRecords; i++ {
		var r kmsg.Record
		_ = r.ReadFrom(rest)
		rest = rest[len(r.AppendTo(nil)):]
		if string(r.Value) == "invalid" {
			return recordclient.Ack{ErrorCode: kerr.InvalidRecord.Code}
		}
		at := slices.IndexFunc(log, func(old kmsg.Record) bool { return r.Key != nil && slices.Equal(old.Key, r.Key) })
		if at < 0 {
			log = append(log, r)
			continue
		}
		duplicates = append(duplicates, kmsg.ProduceResponseTopicPartitionErrorRecord{RelativeOffset: i, ErrorMessage: new(errcode.MsgKeyDuplicate)})
		if !slices.Equal(log[at].Value, r.Value) {
			conflicts = append(conflicts, kmsg.ProduceResponseTopicPartitionErrorRecord{RelativeOffset: i, ErrorMessage: new(errcode.MsgKeyConflict)})
		}
	}
	switch {
	case len(duplicates) == 0:
		result.BaseOffset, f.logs[partition] = int64(len(f.logs[partition])), log
	case len(duplicates) < int(b.NumRecords):
		return recordclient.Ack{ErrorCode: kerr.InvalidRecord.Code, ErrorRecords: duplicates}
	case len(conflicts) > 0:
		return recordclient.Ack{ErrorCode: kerr.InvalidRecord.Code, ErrorRecords: conflicts}
	default:
		const duplicateTag = 20304
		result.UnknownTags.Set(duplicateTag, nil)
	}
	f.accepted[id] = result
	return result
}

// produce runs concurrent calls in virtual time.
func (f *fakeTopic) produce(t *testing.T, timeout time.Duration, calls ...[]Record) [][]Result {
	results := make([][]Result, len(calls))
	synctest.Test(t, func(t *testing.T) {
		s := NewWriter(&ownNode{batching: f.batching}, time.Now)
		caller := &Caller{Borrow: func(context.Context, int32) (kmsg.Requestor, func(), error) { return f, func() {}, nil }}
		var running sync.WaitGroup
		for i, records := range calls {
			running.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout*time.Duration(i+1))
				defer cancel()
				var err error
				if results[i], err = s.Produce(ctx, caller, "t", records); err != nil {
					t.Error(err)
				}
			})
		}
		running.Wait()
		<-time.After(time.Second) // for a request that the calls have abandoned
	})
	return results
}

// numbered returns records without a key, whose values count from 0 and whose partitions take turns.
func numbered(count int, partitions int32) (records []Record) {
	for i := range int32(count) {
		records = append(records, Record{Partition: new(i % partitions), Value: fmt.Append(nil, i)})
	}
	return records
}

// Each seed has its own mix of records and faults. The values of a call are its number and their
// index, except that a true duplicate has the value of its original.
func TestResultsAndOrderHoldUnderFaults(t *testing.T) {
	seen := make(map[error]int)
	for seed := range uint64(150) {
		random, f := rand.New(rand.NewPCG(seed, 0)), newFakeTopic(1, 2)
		calls := make([][]Record, 3)
		for c := range calls {
			unkeyed := random.IntN(3) * 4
			for i := range 1 + random.IntN(30) {
				r := Record{Partition: new(random.Int32N(2)), Key: fmt.Append(nil, c, i), Value: fmt.Append(nil, c, i)}
				switch n := random.IntN(20); {
				case n < unkeyed:
					r.Key = nil
				case n == 19:
					r.Value = []byte("invalid")
				case n > 15 && i > 0:
					r.Key = fmt.Append(nil, c, random.IntN(i))
				case n > 12 && i > 0:
					if earlier := calls[c][random.IntN(i)]; earlier.Key != nil {
						r = earlier
					}
				}
				calls[c] = append(calls[c], r)
			}
		}
		f.batching.BytesMax = 200 + random.IntN(1500)
		faults := []error{io.EOF, io.EOF, kerr.NotLeaderForPartition, kerr.NotEnoughReplicas, kerr.RequestTimedOut}
		f.fault = func(int32) error {
			if n := random.IntN(15); n < len(faults) {
				return faults[n]
			}
			return nil
		}
		for c, results := range f.produce(t, time.Duration(50+random.IntN(1000))*time.Millisecond, calls...) {
			if err := f.check(calls[c], results, seen); err != nil {
				t.Fatalf("seed %d, call %d: %v", seed, c, err)
			}
		}
	}
	if len(seen) != 5 {
		t.Errorf("the kinds of results were only %v", seen)
	}
}

// check compares the results of a call with the logs, and counts their kinds in seen.
func (f *fakeTopic) check(records []Record, results []Result, seen map[error]int) error {
	var latest [2]int
	var stopped [2]bool
	keys := make(map[string]bool)
	for i, r := range records {
		result, p := results[i], *r.Partition
		var kind error
		for _, other := range []error{kerr.InvalidRecord, recordclient.ErrKeyConflict, ErrNotStored, recordclient.ErrOutcomeUnknown} {
			if errors.Is(result.Err, other) {
				kind = other
			}
		}
		seen[kind]++
		var at []int
		for offset, stored := range f.logs[p] {
			if slices.Equal(stored.Value, r.Value) {
				at = append(at, offset)
			}
		}
		id := fmt.Sprint(p, r.Key)
		repeated := r.Key != nil && keys[id]
		keys[id] = keys[id] || string(r.Value) != "invalid"
		switch {
		case len(at) > 1, kind == nil && (result.Err != nil || len(at) == 0):
			return fmt.Errorf("record %d has the result %+v, and is at the offsets %v", i, result, at)
		case repeated:
			if len(at) > 0 && !slices.ContainsFunc(records[:i], func(o Record) bool { return slices.Equal(o.Value, r.Value) }) {
				return fmt.Errorf("record %d is stored instead of the first with its key", i)
			}
		case len(at) == 0:
			stopped[p] = stopped[p] || (kind == ErrNotStored || kind == recordclient.ErrOutcomeUnknown) && string(r.Value) != "invalid"
		case stopped[p] || at[0] < latest[p]:
			return fmt.Errorf("record %d is stored out of order, at offset %d", i, at[0])
		case kind != nil && kind != recordclient.ErrOutcomeUnknown, kind == nil && !result.Duplicate && result.Offset != int64(at[0]):
			return fmt.Errorf("record %d has the result %+v, but is at offset %d", i, result, at[0])
		default:
			latest[p] = at[0]
		}
	}
	return nil
}

func TestPartitionsWithoutALeaderFailNoOther(t *testing.T) {
	f := newFakeTopic(slices.Repeat([]int32{-1, 1, 1}, 20)...)
	f.batching.BytesMax = 150
	f.fault = func(partition int32) error { return map[int32]error{1: kerr.NotEnoughReplicas}[partition%3] }
	for i, r := range f.produce(t, 25*time.Second, numbered(600, 60))[0] {
		if healthy := i%3 == 2; healthy && (r.Err != nil || r.Offset != int64(i/60)) || !healthy && !errors.Is(r.Err, ErrNotStored) {
			t.Fatalf("record %d: %+v", i, r)
		}
	}
}

func TestUnknownOutcomeStopsItsPartition(t *testing.T) {
	f := newFakeTopic(1)
	f.batching.BytesMax = batch.HeaderSize + 70 // two records
	f.fault = func(int32) error { return map[bool]error{true: io.EOF}[f.batches > 1] }
	for i, r := range f.produce(t, time.Minute, numbered(6, 1))[0] {
		if want := []error{nil, recordclient.ErrOutcomeUnknown, ErrNotStored}[i/2]; !errors.Is(r.Err, want) || i > 3 && errors.Is(r.Err, recordclient.ErrOutcomeUnknown) {
			t.Errorf("record %d: error %v, want %v", i, r.Err, want)
		}
	}
	if len(f.logs[0]) != 4 {
		t.Errorf("%d records are stored, want 4", len(f.logs[0]))
	}
}

// The first attempt may still arrive, and be stored once the key of its duplicate has expired. A new
// batch would then repeat the record without a key.
func TestRecordWithoutAKeyIsNotRegroupedAfterALostResponse(t *testing.T) {
	f, known := newFakeTopic(1), Record{Key: []byte("a")}
	f.logs[0] = []kmsg.Record{{Key: known.Key}}
	f.fault = func(int32) error { return map[int]error{1: io.EOF}[f.batches] }
	if r := f.produce(t, time.Minute, []Record{known, {}})[0][1]; !errors.Is(r.Err, recordclient.ErrOutcomeUnknown) || f.batches != 2 {
		t.Errorf("result %+v after %d batches, want an unknown outcome after 2", r, f.batches)
	}
}

// Each batch takes a second, so together they take longer than deliveryTimeout.
func TestSlowPartitionThatMakesProgressIsNotGivenUp(t *testing.T) {
	f := newFakeTopic(1)
	f.batching.BytesMax = 100
	f.fault = func(int32) error { return map[bool]error{true: kerr.NotEnoughReplicas}[f.batches%11 > 0] }
	if last := f.produce(t, 25*time.Second, numbered(20, 1))[0][19]; last.Err != nil || last.Offset != 19 {
		t.Errorf("the last record has %+v", last)
	}
}

func TestRecordsWithoutKeysMoveTogetherToAPartitionWithALeader(t *testing.T) {
	f := newFakeTopic(1, 1)
	f.fault = func(partition int32) error {
		if f.batches > 1 {
			return nil
		}
		f.leaders[partition] = -1
		return kerr.NotLeaderForPartition
	}
	for i, r := range f.produce(t, time.Minute, make([]Record, 3))[0] {
		if r.Err != nil || r.Offset != int64(i) || r.Deduplicated {
			t.Errorf("record %d: %+v", i, r)
		}
	}
}

func TestOneInvalidRecordAmongManyTakesFewBatches(t *testing.T) {
	f, records := newFakeTopic(1), numbered(1000, 1)
	records[700].Value = []byte("invalid")
	for i, r := range f.produce(t, time.Minute, records)[0] {
		if (i == 700) != (r.Err != nil) {
			t.Fatalf("record %d: %+v", i, r)
		}
	}
	if f.batches > 50 {
		t.Errorf("%d batches, want at most 50", f.batches)
	}
}

func TestRecordIsEncodedAsByFranzGo(t *testing.T) {
	keys := wire.KeySource{By: recordclient.ByHeader, Header: "id"}
	for _, size := range []int{0, 40, 100, 10_000, 2 << 20} {
		r := Record{Value: []byte(strings.Repeat("v", size)), Headers: []kgo.RecordHeader{{Key: "a"}}, IdempotencyKey: []byte("k")}
		want := kmsg.Record{OffsetDelta: 300, TimestampDelta64: -1 << 43, Value: r.Value, Headers: []kmsg.Header{{Key: "a"}, {Key: "id", Value: []byte("k")}}}
		want.Length = int32(len(want.AppendTo(nil)) - 1)
		if got := r.appendTo([]byte("x"), 300, -1<<43, keys); !slices.Equal(got, want.AppendTo([]byte("x"))) || len(got) > r.size(keys) {
			t.Errorf("a value of %d bytes is encoded as %.40x", size, got)
		}
	}
}
