package e2e

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

// After a clean stop or a kill, all data keeps its offsets, each producer's last five batches are
// deduplicated, older ones are rejected, the next one is stored, and no producer ID is reused. The
// broker binds its address again, although connections were open when it stopped.
func TestRestartKeepsDataAndProducerState(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	first := newProducerOn(t, b)
	producers := []*producer{first, first.sibling()}
	given := []batch.ProducerID{producers[0].id, producers[1].id}

	// The producers send the same sequences in turn.
	type storedBatch struct {
		sequence batch.Sequence
		records  int
		bases    []batch.Offset // by producer
	}
	var stored []storedBatch
	var next batch.Sequence
	produceSome := func() {
		for i := range 7 {
			s := storedBatch{sequence: next, records: 1 + i%3}
			for _, p := range producers {
				s.bases = append(s.bases, p.next())
				p.store(0, s.sequence, s.records)
			}
			stored = append(stored, s)
			next += batch.Sequence(s.records)
		}
		first.mustHold(t, first.c, 0)
	}

	produceSome()
	for _, stop := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL, syscall.SIGTERM} {
		before := readRaw(t, first.c, first.topic)
		noError(t, b.Signal(stop))
		want := map[syscall.Signal]int{syscall.SIGTERM: 0, syscall.SIGKILL: -1}[stop]
		if code, err := waitExit(t, b); err != nil || code != want {
			t.Fatalf("%v: exit code = %d, %v, want %d:\n%s", stop, code, err, want, b.Output())
		}
		noError(t, first.c.AwaitClose())

		b = ownBroker(t, b.Config())
		if !bytes.Equal(readRaw(t, dial(t, b), first.topic), before) {
			t.Errorf("%v: log bytes changed", stop)
		}
		for i, p := range producers {
			p.c = dial(t, b)
			for _, s := range slices.Repeat(stored[len(stored)-5:], 2) {
				p.retry(0, s.sequence, s.records, s.bases[i])
			}
			old := stored[len(stored)-6]
			p.rejected(0, old.sequence, old.records, codeOutOfOrder)
			p.rejected(0, next+1, 1, codeOutOfOrder)
		}

		for range 3 {
			id := newProducerID(t, first.c)
			if slices.Contains(given, id) {
				t.Errorf("%v: producer ID %d was reused", stop, id)
			}
			given = append(given, id)
		}
		produceSome()
	}
}

func waitExit(t *testing.T, b *brokerproc.Broker) (int, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	return b.Wait(ctx)
}

// readRaw returns the concatenated batches of partition 0.
func readRaw(t *testing.T, c *rawclient.Client, topic rawclient.Topic) []byte {
	t.Helper()
	log, _, err := c.ReadLog(rawclient.FetchVersion, topic, 0)
	if err != nil {
		t.Fatal(err)
	}
	var all []byte
	for _, b := range log {
		all = append(all, b.Raw...)
	}
	return all
}

// writer is a producer that records its batches in a history.
type writer struct {
	*rawproducer.Serial
	name  int32
	log   *history.History
	sends []history.SendID // by batch
}

const inFlightMax = rawproducer.Window

// load produces until the connection fails. It calls started after 100 responses, or on return.
func (w *writer) load(c *rawclient.Client, started func()) {
	started = sync.OnceFunc(started)
	defer started()
	first := len(w.sends)
	for oldest := first; ; oldest++ {
		for len(w.sends) < oldest+inFlightMax {
			w.sends = append(w.sends, w.log.Invoke(w.name, int64(w.Next()), 1))
			if c.SendAll(w.Last(1)...) != nil {
				return
			}
		}
		if w.Receive(c, oldest) != nil {
			return
		}
		w.log.Stored(w.sends[oldest], w.Offsets[oldest])
		if oldest+1 == first+100 {
			started()
		}
	}
}

// On SIGTERM under load from four producers, the broker exits with 0, acknowledged batches are
// stored, and unacknowledged batches are stored once after a retry.
func TestStopUnderLoad(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	topic := newTopic(t, dial(t, b), 1)
	log := history.New()
	var writers []*writer
	for name := range int32(4) {
		w := &writer{Serial: newSerial(t, dial(t, b), topic), name: name, log: log}
		w.Value = func(n int) []byte {
			return history.AppendPayload(nil, history.Value{Producer: name, Number: int64(n)}, 200)
		}
		writers = append(writers, w)
	}
	for range 3 {
		var started, ended sync.WaitGroup
		for _, w := range writers {
			c := dial(t, b)
			started.Add(1)
			ended.Go(func() { w.load(c, started.Done) })
		}
		started.Wait()
		terminate(t, b)
		ended.Wait()
		b = ownBroker(t, brokerproc.Config{Data: b.Config().Data})
		for _, w := range writers {
			c := dial(t, b)
			for n := max(0, len(w.sends)-inFlightMax); n < len(w.sends); n++ {
				if err := w.Send(c, n); err != nil {
					t.Fatalf("retry of a batch of producer %d: %v", w.name, err)
				}
				log.Stored(w.sends[n], w.Offsets[n])
			}
		}
	}
	batches, end, err := dial(t, b).ReadLog(rawclient.FetchVersion, topic, 0)
	if err != nil {
		t.Fatal(err)
	}
	read := history.Read{End: end}
	for _, b := range batches {
		value, err := history.ParsePayload(b.Records[0])
		if err != nil {
			t.Fatal(err)
		}
		read.Records = append(read.Records, history.Record{Offset: b.BaseOffset, Value: value})
	}
	log.Read(read)
	if v := log.CheckRealTime(); !v.OK() || v.Unknown > 0 {
		t.Errorf("%d batches were never acknowledged; %v", v.Unknown, v)
	}
}

// Regression test for a sequence that was recorded before the write, so that the retry of a failed
// write counted as a duplicate and the record was lost (nisshi-io/nisshi issue 742, Apache Kafka
// KAFKA-6683). An acknowledged batch is stored once at the returned offset, and a rejected batch
// consumes no sequence. This test kills the broker at each stage of a produce request.
func TestRetryAfterKillIsStoredOnce(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	p := newProducerOn(t, b)
	sequence := batch.Sequence(0)
	for ; sequence < 15; sequence += 3 { // fills the window
		p.store(0, sequence, 3)
	}
	for _, moment := range []struct {
		name string
		wait func(frame []byte)
	}{
		{"request half sent", func(frame []byte) { noError(t, p.c.SendRaw(frame[:len(frame)/2])) }},
		{"request sent", func(frame []byte) { noError(t, p.c.SendRaw(frame)) }},
		{"request sent, second time", func(frame []byte) { noError(t, p.c.SendRaw(frame)) }},
		{"request sent, another request completed", func(frame []byte) {
			noError(t, p.c.SendRaw(frame))
			newProducerID(t, dial(t, b))
		}},
		{"batch stored", func(frame []byte) {
			noError(t, p.c.SendRaw(frame))
			awaitHighWatermark(t, dial(t, b), p.topic, p.next(), p.next()+3)
		}},
		{"response received", func(frame []byte) {
			noError(t, p.c.SendRaw(frame))
			if _, err := p.c.ReceiveFrame(); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		frame, _ := p.c.Frame(p.request(p.bytes(0, sequence, 3)))
		moment.wait(frame)
		base := p.next()
		b = restart(t, b, syscall.SIGKILL)
		p.c = dial(t, b)
		p.expect(moment.name, p.bytes(0, sequence, 3), 0, base)
		p.markStored(0, sequence, 3)
		for back := range batch.Sequence(5) {
			p.retry(0, sequence-3*back, 3, base-3*batch.Offset(back))
		}
		p.rejected(0, sequence-15, 3, codeOutOfOrder)
		p.mustHold(t, p.c, 0)
		sequence += 3
	}
	p.store(0, sequence, 1)
}
