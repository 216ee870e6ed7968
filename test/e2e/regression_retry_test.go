//go:build integration

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Regression test for a broker that tracked only the last sequence and rejected older retries with
// OUT_OF_ORDER_SEQUENCE_NUMBER, making clients renumber and duplicate them (redpanda-data/redpanda
// issue 3039). Each of the last five batches gets its original offset, in any order, on any
// connection and after a lost response. TestRetryAfterKillIsStoredOnce adds kills.
func TestLastFiveBatchesAreDeduplicated(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	p := newProducerOn(t, b)
	for i := range 5 {
		p.store(0, batch.Sequence(3*i), 3)
	}
	for order := range permutations(5) {
		for _, i := range order {
			p.retry(0, batch.Sequence(3*i), 3, batch.Offset(3*i))
		}
	}
	p.mustHold(t, p.c, 0)

	// The response to the sixth batch is lost.
	proxy, err := faultproxy.Start(faultproxy.Options{Broker: b.Addr(), Rates: faultproxy.Rates{faultproxy.DropAndClose: 1}})
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	bad, err := rawclient.Dial(proxy.Addr(), rawclient.Options{Timeout: waitTimeout})
	if err != nil {
		t.Fatal(err)
	}
	defer bad.Close()
	if a, err := bad.Produce(rawclient.ProduceVersion, p.topic, 0, p.bytes(0, 15, 3)); err == nil {
		t.Fatalf("got response %+v, want the proxy to drop it", a)
	}
	p.markStored(0, 15, 3)
	for range 2 {
		p.c = dial(t, b)
		p.retry(0, 15, 3, 15)
	}
	p.mustHold(t, p.c, 0)
	p.store(0, 18, 1)
}

// permutations yields every permutation of 0 to n-1.
func permutations(n int) func(yield func([]int) bool) {
	return func(yield func([]int) bool) {
		var extend func(order []int) bool
		extend = func(order []int) bool {
			if len(order) == n {
				return yield(order)
			}
			for i := range n {
				if !slices.Contains(order, i) && !extend(append(slices.Clip(order), i)) {
					return false
				}
			}
			return true
		}
		extend(nil)
	}
}

// Regression test for a batch that timed out but was stored, after which the client reused its
// sequence and the broker dropped the new record as a duplicate (twmb/franz-go issue 1217).
// REQUEST_TIMED_OUT leaves the outcome open; a retry succeeds only once the original is readable,
// and gets its offset. The test uses a timeout of 1 ms on many connections at once.
func TestTimedOutBatchIsStoredOnce(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	p := newProducerOn(t, b)
	const connections, rounds = 8, 30
	var retries []*rawclient.Client
	for range connections {
		retries = append(retries, dial(t, b))
	}
	// Validating this batch for another topic uses up the timeout before the real one is submitted.
	gzip := codectest.Codecs[1]
	slow := rawclient.ProduceRequest(rawclient.ProduceVersion, newTopic(t, p.c, 1), 0, gzip.Compress(rawclient.Plain(make([]byte, 7<<20)).Bytes()))
	timedOut := 0
	var mu sync.Mutex
	for round := range batch.Sequence(rounds) {
		base := p.next()
		var done sync.WaitGroup
		for _, c := range retries {
			done.Go(func() {
				req := p.request(p.bytes(0, round, 1))
				req.TimeoutMillis, req.Topics = 1, slices.Concat(slow.Topics, req.Topics)
				resp, err := rawclient.Roundtrip[*kmsg.ProduceResponse](c, req)
				if err != nil {
					t.Error(err)
					return
				}
				switch a := resp.Topics[1].Partitions[0]; {
				case a.ErrorCode == codeTimedOut && a.BaseOffset == -1:
					mu.Lock()
					timedOut++
					mu.Unlock()
				case a.ErrorCode != 0 || a.BaseOffset != int64(base):
					t.Errorf("round %d: got code %d offset %d, want code %d, or 0 and offset %d", round, a.ErrorCode, a.BaseOffset, codeTimedOut, base)
				default:
					f, err := c.Fetch(rawclient.FetchVersion, p.topic, 0, base, 0)
					if err != nil || f.HighWatermark <= base || len(f.Batches) == 0 {
						t.Errorf("round %d: acknowledged offset %d is not readable: %+v, %v", round, base, f, err)
					}
				}
			})
		}
		done.Wait()
		p.markStored(0, round, 1)
		p.retry(0, round, 1, base)
	}
	t.Logf("%d of %d requests timed out", timedOut, connections*rounds)
	if timedOut == 0 {
		t.Error("no request timed out, so the test checked nothing")
	}
	p.mustHold(t, p.c, 0)
}

// The same regression through franz-go: callers cancel in-flight records while the broker is
// frozen. Acknowledged records are at their reported offsets, canceled records are stored at most
// once, and later records succeed.
func TestCanceledRecordsAreStoredAtMostOnce(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	topic := newTopic(t, dial(t, b), 1)
	client := newFranz(t, b, kgo.DefaultProduceTopic(topic.Name), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProduceRequestTimeout(200*time.Millisecond), kgo.RequestTimeoutOverhead(200*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }))
	var mu sync.Mutex
	reported := map[string]int64{}
	sent := 0
	produce := func(ctx context.Context, n int) {
		for range n {
			value := fmt.Sprint("record ", sent)
			sent++
			client.Produce(ctx, kgo.StringRecord(value), func(r *kgo.Record, err error) {
				if err == nil {
					mu.Lock()
					reported[value] = r.Offset
					mu.Unlock()
				}
			})
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for range 3 {
		produce(ctx, 50)
		if err := client.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		if err := b.Pause(); err != nil {
			t.Fatal(err)
		}
		shortCtx, giveUp := context.WithTimeout(ctx, 300*time.Millisecond)
		produce(shortCtx, 20)
		<-shortCtx.Done()
		giveUp()
		produce(ctx, 20)
		if err := b.Resume(); err != nil {
			t.Fatal(err)
		}
		if err := client.Flush(ctx); err != nil {
			t.Fatal(err)
		}
	}
	log, _, err := dial(t, b).ReadLog(rawclient.FetchVersion, topic, 0)
	if err != nil {
		t.Fatal(err)
	}
	at := map[string]int64{}
	for _, b := range log {
		for i, payload := range b.Records {
			if offset, twice := at[string(payload)]; twice {
				t.Errorf("%s is stored at both %d and %d", payload, offset, int64(b.BaseOffset)+int64(i))
			}
			at[string(payload)] = int64(b.BaseOffset) + int64(i)
		}
	}
	for value, offset := range reported {
		if got, stored := at[value]; !stored || got != offset {
			t.Errorf("%s was acknowledged at %d; stored: %v, at %d", value, offset, stored, got)
		}
	}
	if len(reported) < 3*(50+20) {
		t.Errorf("%d records were acknowledged, want at least the %d that were not canceled", len(reported), 3*(50+20))
	}
}

// Regression test for confluentinc/librdkafka issue 4953: after a retriable error, the rest of a
// pipeline was rejected as out of order, the client bumped its epoch on all partitions, and an
// unacknowledged batch on another partition was duplicated. Nothing after the failed batch is
// stored, the retries are stored in order, and the other partition's retry is deduplicated.
func TestBatchesAfterFailedBatchAreNotStored(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	p := newProducerOn(t, b)
	other := &producer{t: t, c: p.c, id: p.id, expectedLog: &expectedLog{topic: newTopic(t, p.c, 2), partition: 1}}
	p.store(0, 0, 1)
	for failed := range 5 { // position of the corrupt batch in the pipeline
		first := batch.Sequence(p.next())
		var bad, good []kmsg.Request
		want := make([]int16, 5)
		for i := range 5 {
			raw := p.bytes(0, first+batch.Sequence(i), 1)
			good = append(good, p.request(slices.Clone(raw)))
			switch {
			case i == failed:
				raw[rawclient.FieldCRC]++
				want[i] = codeCorrupt
			case i > failed:
				want[i] = codeOutOfOrder
			}
			bad = append(bad, p.request(raw))
		}
		// Meanwhile a batch on the other partition is unacknowledged.
		sequence := batch.Sequence(other.next())
		unacked := dial(t, b)
		if err := unacked.Send(other.request(other.bytes(0, sequence, 2))); err != nil {
			t.Fatal(err)
		}
		if err := p.c.SendAll(bad...); err != nil {
			t.Fatal(err)
		}
		if got := codes(p.responses(5)); !slices.Equal(got, want) {
			t.Fatalf("batch %d of five corrupt: codes = %v, want %v", failed, got, want)
		}
		if err := p.c.SendAll(good...); err != nil {
			t.Fatal(err)
		}
		for i, a := range p.responses(5) {
			if base := batch.Offset(first) + batch.Offset(i); a.Code != 0 || a.Base != base {
				t.Fatalf("retry of batch %d = code %d offset %d (%s), want 0 and %d", i, a.Code, a.Base, a.Text, base)
			}
			p.markStored(0, first+batch.Sequence(i), 1)
		}
		if err := unacked.Close(); err != nil {
			t.Fatal(err)
		}
		other.retry(0, sequence, 2, batch.Offset(sequence))
		other.markStored(0, sequence, 2)
	}
	p.mustHold(t, p.c, 0)
	other.mustHold(t, p.c, 0)
}

// A stopping or starting broker is the single-node analog of that deposed leader. A
// pipeline gets retriable errors or no response, and never OUT_OF_ORDER_SEQUENCE_NUMBER.
func TestPipelineAcrossRestartIsRetriable(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	p := newProducerOn(t, b)
	for round := range 12 {
		first := batch.Sequence(p.next())
		var pipeline []kmsg.Request
		for i := range batch.Sequence(5) {
			pipeline = append(pipeline, p.request(p.bytes(0, first+i, 1)))
			p.markStored(0, first+i, 1)
		}
		// Stop the broker after this many of the five responses.
		responded := round % 6
		moment, ended := make(chan struct{}), make(chan error, 1)
		go func() {
			ended <- pipelineUntilStored(b.Addr(), pipeline, batch.Offset(first), responded, sync.OnceFunc(func() { close(moment) }))
		}()
		<-moment
		b = restart(t, b, stopSignals[round/6])
		if err := <-ended; err != nil {
			t.Fatalf("%v after %d responses: %v", stopSignals[round/6], responded, err)
		}
		p.c = dial(t, b)
		p.mustHold(t, p.c, 0)
	}
}

// pipelineUntilStored resends a pipeline on new connections until all of it is stored from offset
// base on. Any error that is not retriable fails it. It calls trigger once an attempt has received
// the given number of responses, and again on return.
func pipelineUntilStored(addr string, pipeline []kmsg.Request, base batch.Offset, responses int, trigger func()) error {
	defer trigger()
	try := func() (stored int, err error) {
		c, err := rawclient.Dial(addr, rawclient.Options{Timeout: waitTimeout})
		if err != nil {
			return 0, nil // the broker is down
		}
		defer c.Close()
		if c.SendAll(pipeline...) != nil {
			return 0, nil
		}
		for i := range pipeline {
			if i == responses {
				trigger()
			}
			resp, err := c.Receive()
			if err != nil {
				return 0, nil
			}
			a, err := rawclient.ProduceResultOf(resp)
			switch want := base + batch.Offset(i); {
			case err != nil:
				return 0, err
			case a.Code == 0 && a.Base == want:
				stored++
			case a.Code != codeNotLeader && a.Code != codeTimedOut:
				return 0, fmt.Errorf("batch %d of the pipeline: code %d offset %d (%s), want offset %d", i, a.Code, a.Base, a.Text, want)
			}
		}
		return stored, nil
	}
	for began := time.Now(); time.Since(began) < waitTimeout; {
		if stored, err := try(); err != nil || stored == len(pipeline) {
			return err
		}
	}
	return errors.New("timed out waiting for the pipeline to be stored")
}

// Regression test for a broker that compared sequences across epochs after a client bumped its own
// epoch (redpanda-data/redpanda pulls 22687 and 22757). A new epoch must start at sequence 0, its
// sequences are new, and the old epoch is fenced, retries included. This survives a clean stop and
// a kill.
func TestEpochBumpFencesOldEpoch(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	p := newProducerOn(t, b)
	p.store(0, 0, 5)
	for epoch := range batch.Epoch(4) {
		base := p.next()
		p.rejected(epoch+1, 5, 1, codeOutOfOrder)
		p.retry(epoch, 0, 5, base-5) // the rejected batch changed nothing
		p.store(epoch+1, 0, 5)
		for range 2 {
			p.retry(epoch+1, 0, 5, base)
			p.rejected(epoch, 5, 1, codeFenced)
			p.rejected(epoch, 0, 5, codeFenced)
			b = restart(t, b, stopSignals[epoch%2])
			p.c = dial(t, b)
		}
	}
	p.store(30_000, 0, 1)
	p.store(32_767, 0, 1)
	p.rejected(30_000, 1, 1, codeFenced)
	p.mustHold(t, p.c, 0)
}
