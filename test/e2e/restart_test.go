package e2e

import (
	"bytes"
	"context"
	"fmt"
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
// deduplicated, older ones are rejected, the next one is stored, and no producer ID is reused.
func TestRestartKeepsDataAndProducerState(t *testing.T) {
	t.Parallel()
	stops := []struct {
		name   string
		signal syscall.Signal
		code   int
	}{
		{"SIGTERM", syscall.SIGTERM, 0},
		{"SIGKILL", syscall.SIGKILL, -1},
		{"SIGTERM again", syscall.SIGTERM, 0},
	}
	data := t.TempDir() + "/data"
	b := ownBroker(t, brokerproc.Config{Data: data})
	topic := newTopic(t, dial(t, b), 1)
	ids := []batch.ProducerID{newProducerID(t, dial(t, b)), newProducerID(t, dial(t, b))}
	given := slices.Clone(ids)
	var log [][]byte
	type stored struct {
		raw  []byte
		base batch.Offset
	}
	var batches [2][]stored // all batches of each producer
	var next [2]batch.Sequence
	produceSome := func(c *rawclient.Client, round, n int) {
		t.Helper()
		for i := range n {
			p := i % 2
			records := payloads(fmt.Sprintf("round %d batch %d", round, i), 1+i%3)
			raw := rawclient.Idempotent(ids[p], 0, next[p], records...).Bytes()
			base := batch.Offset(len(log))
			mustStore(t, c, topic, raw, base)
			batches[p] = append(batches[p], stored{raw, base})
			next[p] += batch.Sequence(len(records))
			log = append(log, records...)
		}
	}
	produceSome(dial(t, b), 0, 14)
	for round, stop := range stops {
		before := readRaw(t, dial(t, b), topic)
		if err := b.Signal(stop.signal); err != nil {
			t.Fatal(err)
		}
		if code, err := waitExit(t, b); err != nil || code != stop.code {
			t.Fatalf("%s: exit code = %d, %v, want %d:\n%s", stop.name, code, err, stop.code, b.Output())
		}
		b = ownBroker(t, brokerproc.Config{Data: data})
		c := dial(t, b)
		if !bytes.Equal(readRaw(t, c, topic), before) {
			t.Errorf("log bytes changed after %s", stop.name)
		}
		for p := range batches {
			all := batches[p]
			for range 2 {
				for _, s := range all[len(all)-5:] {
					mustStore(t, c, topic, s.raw, s.base)
				}
			}
			if a := produce(t, c, topic, all[len(all)-6].raw); a.Code != codeOutOfOrder {
				t.Errorf("after %s: batch outside the window got code %d, want %d", stop.name, a.Code, codeOutOfOrder)
			}
			gap := rawclient.Idempotent(ids[p], 0, next[p]+1, []byte("gap")).Bytes()
			if a := produce(t, c, topic, gap); a.Code != codeOutOfOrder {
				t.Errorf("after %s: batch with a sequence gap got code %d, want %d", stop.name, a.Code, codeOutOfOrder)
			}
		}
		for range 3 {
			id := newProducerID(t, c)
			if slices.Contains(given, id) {
				t.Errorf("after %s: producer ID %d was reused", stop.name, id)
			}
			given = append(given, id)
		}
		mustHold(t, c, topic, log)
		produceSome(c, round+1, 14)
		mustHold(t, c, topic, log)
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

// A broker can rebind its address even though connections were open when it stopped.
func TestRestartAtTheSameAddress(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	topic := newTopic(t, dial(t, b), 1)
	mustStore(t, dial(t, b), topic, rawclient.Plain([]byte("x")).Bytes(), 0)
	open := dial(t, b)
	terminate(t, b)
	if err := open.AwaitClose(); err != nil {
		t.Error(err)
	}
	mustHold(t, dial(t, ownBroker(t, b.Config())), topic, [][]byte{[]byte("x")})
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
	for _, moment := range []struct {
		name string
		wait func(frame []byte)
	}{
		{"request half sent", func(frame []byte) { mustSend(t, p.c, frame[:len(frame)/2]) }},
		{"request sent", func(frame []byte) { mustSend(t, p.c, frame) }},
		{"request sent, second time", func(frame []byte) { mustSend(t, p.c, frame) }},
		{"request sent, another request completed", func(frame []byte) {
			mustSend(t, p.c, frame)
			newProducerID(t, dial(t, b))
		}},
		{"batch stored", func(frame []byte) {
			mustSend(t, p.c, frame)
			awaitHighWatermark(t, dial(t, b), p.topic, p.next(), p.next()+3)
		}},
		{"response received", func(frame []byte) {
			mustSend(t, p.c, frame)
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
		if a := p.send(0, sequence, 3); a.Code != 0 || a.Base != base {
			t.Fatalf("%s: retry = code %d offset %d (%s), want 0 and %d", moment.name, a.Code, a.Base, a.Text, base)
		}
		p.markStored(0, sequence, 3)
		p.retry(0, sequence, 3, base)
		p.mustHold(t, p.c, 0)
		sequence += 3
	}
	p.store(0, sequence, 1)
}

func mustSend(t *testing.T, c *rawclient.Client, raw []byte) {
	t.Helper()
	if err := c.SendRaw(raw); err != nil {
		t.Fatal(err)
	}
}
