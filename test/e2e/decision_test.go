package e2e

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	codeOutOfOrder   = 45
	codeFenced       = 47
	codeTooLarge     = 10
	maxMessageBytes  = 1048588
	noOffset         = batch.Offset(-1)
	smallPayloadSize = 20
)

// decisionRun is one producer on one partition, with the log that its batches must produce.
type decisionRun struct {
	t              *testing.T
	c              *rawclient.Client
	produceVersion int16
	topic          rawclient.Topic
	id             batch.ProducerID
	sent           int
	log            [][]byte // expected record values
}

// send sends a batch with unique payloads, so that the log shows whether it was written.
func (w *decisionRun) send(epoch batch.Epoch, sequence batch.Sequence, count, payloadSize int) (rawclient.ProduceResult, [][]byte) {
	w.t.Helper()
	w.sent++
	var records [][]byte
	for i := range count {
		p := fmt.Appendf(nil, "batch %d record %d ", w.sent, i)
		records = append(records, append(p, bytes.Repeat([]byte("."), max(0, payloadSize-len(p)))...))
	}
	return w.produce(epoch, sequence, records), records
}

func (w *decisionRun) produce(epoch batch.Epoch, sequence batch.Sequence, records [][]byte) rawclient.ProduceResult {
	w.t.Helper()
	raw := rawclient.Idempotent(w.id, epoch, sequence, records...).Bytes()
	a, err := w.c.Produce(w.produceVersion, w.topic, 0, raw)
	if err != nil {
		w.t.Fatal(err)
	}
	if a.AppendTime != -1 {
		w.t.Errorf("sequence %d: append time = %d, want -1 for a CreateTime topic", sequence, a.AppendTime)
	}
	return a
}

// stored expects the batch to be appended.
func (w *decisionRun) stored(epoch batch.Epoch, sequence batch.Sequence, count int) {
	w.t.Helper()
	a, records := w.send(epoch, sequence, count, smallPayloadSize)
	w.expect("in order", epoch, sequence, count, a, 0, batch.Offset(len(w.log)))
	w.log = append(w.log, records...)
}

// duplicate sends the records at an offset again, and expects that offset and no write.
func (w *decisionRun) duplicate(epoch batch.Epoch, sequence batch.Sequence, count int, original batch.Offset) {
	w.t.Helper()
	a := w.produce(epoch, sequence, w.log[original:][:count])
	w.expect("retry", epoch, sequence, count, a, 0, original)
}

// rejected expects an error and no write.
func (w *decisionRun) rejected(epoch batch.Epoch, sequence batch.Sequence, count int, code int16) {
	w.t.Helper()
	a, _ := w.send(epoch, sequence, count, smallPayloadSize)
	w.expect("invalid", epoch, sequence, count, a, code, noOffset)
}

func (w *decisionRun) expect(what string, epoch batch.Epoch, sequence batch.Sequence, count int, a rawclient.ProduceResult, code int16, base batch.Offset) {
	w.t.Helper()
	if a.Code != code || a.Base != base {
		w.t.Fatalf("epoch %d sequence %d, %d records, %s: got code %d offset %d (%s), want code %d offset %d",
			epoch, sequence, count, what, a.Code, a.Base, a.Text, code, base)
	}
}

// alter changes one setting and returns the error code and message.
func alter(t *testing.T, c *rawclient.Client, kind kmsg.ConfigResourceType, resource, name, value string) (int16, string) {
	t.Helper()
	req, row := kmsg.NewPtrIncrementalAlterConfigsRequest(), kmsg.NewIncrementalAlterConfigsRequestResource()
	req.Version, row.ResourceType, row.ResourceName = 1, kind, resource
	row.Configs = []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}}
	req.Resources = append(req.Resources, row)
	a, err := rawclient.Roundtrip[*kmsg.IncrementalAlterConfigsResponse](c, req)
	if err != nil || len(a.Resources) != 1 {
		t.Fatalf("%+v, %v", a, err)
	}
	if a.Resources[0].ErrorMessage == nil {
		return a.Resources[0].ErrorCode, ""
	}
	return a.Resources[0].ErrorCode, *a.Resources[0].ErrorMessage
}

// decisions has one scenario for each row of the deduplication decision table.
var decisions = []struct {
	row string
	run func(*decisionRun)
}{
	{"epoch older than seen: fenced", func(w *decisionRun) {
		w.stored(0, 0, 3)
		w.stored(1, 0, 2)
		w.rejected(0, 3, 1, codeFenced) // would be next in the old epoch
		w.rejected(0, 0, 3, codeFenced) // was stored in the old epoch
		w.rejected(0, 9, 1, codeFenced) // would be a gap
		w.stored(1, 2, 1)
	}},
	{"epoch newer than seen: new incarnation, window reset", func(w *decisionRun) {
		w.stored(0, 0, 3)
		w.stored(0, 3, 2)
		w.stored(1, 0, 2)
		w.duplicate(1, 0, 2, 5)
		// in the old epoch's window, but sent with the new epoch
		w.rejected(1, 3, 2, codeOutOfOrder)
		w.stored(7, 0, 1) // epochs may jump
		w.rejected(1, 2, 1, codeFenced)
	}},
	{"base sequence is the next one: in order", func(w *decisionRun) {
		w.stored(0, 0, 1)
		w.stored(0, 1, 5)
		w.stored(0, 6, 100)
		w.stored(0, 106, 1)
	}},
	{"base sequence hits the window: duplicate, original offset", func(w *decisionRun) {
		w.stored(0, 0, 3)
		w.duplicate(0, 0, 3, 0)
		w.duplicate(0, 0, 3, 0)
		for i := range 4 {
			w.stored(0, batch.Sequence(3+i), 1)
		}
		for range 2 { // all five, oldest first and then newest first
			w.duplicate(0, 0, 3, 0)
			for i := range 4 {
				w.duplicate(0, batch.Sequence(3+i), 1, batch.Offset(3+i))
			}
			for i := range 4 {
				w.duplicate(0, batch.Sequence(6-i), 1, batch.Offset(6-i))
			}
		}
		w.stored(0, 7, 1)
	}},
	{"gap ahead: out of order", func(w *decisionRun) {
		w.rejected(0, 1, 1, codeOutOfOrder) // an unknown producer must start at 0
		w.rejected(0, 2147483647, 1, codeOutOfOrder)
		w.stored(0, 0, 3)
		w.rejected(0, 4, 1, codeOutOfOrder)
		w.rejected(0, 2147483647, 1, codeOutOfOrder)
		w.stored(0, 3, 1)
	}},
	{"stale beyond the window: out of order", func(w *decisionRun) {
		for i := range 6 {
			w.stored(0, batch.Sequence(i), 1)
		}
		w.rejected(0, 0, 1, codeOutOfOrder)
		w.duplicate(0, 1, 1, 1)
		w.stored(0, 6, 1)
		w.rejected(0, 1, 1, codeOutOfOrder)
	}},
	{"stricter: a duplicate matches at both ends", func(w *decisionRun) {
		w.stored(0, 0, 3)
		w.stored(0, 3, 2)
		w.rejected(0, 0, 2, codeOutOfOrder) // shorter
		w.rejected(0, 0, 4, codeOutOfOrder) // longer
		w.rejected(0, 1, 2, codeOutOfOrder) // same end
		w.rejected(0, 0, 5, codeOutOfOrder) // two batches in one
		w.rejected(0, 2, 2, codeOutOfOrder) // spans a batch boundary
		// longer than the newest: its last record was never stored
		w.rejected(0, 3, 3, codeOutOfOrder)
		w.duplicate(0, 3, 2, 3)
		w.stored(0, 5, 1)
	}},
	{"stricter: a newer epoch starts at 0", func(w *decisionRun) {
		w.stored(0, 0, 3)
		w.rejected(1, 3, 1, codeOutOfOrder)
		w.rejected(1, 1, 1, codeOutOfOrder)
		w.duplicate(0, 0, 3, 0) // the rejected batches changed nothing
		w.stored(0, 3, 1)
		w.stored(1, 0, 1)
	}},
	{"stricter: duplicates are detected before the size limit", func(w *decisionRun) {
		w.stored(0, 0, 3)
		if code, text := alter(w.t, w.c, kmsg.ConfigResourceTypeTopic, w.topic.Name, "max.message.bytes", "100"); code != 0 {
			w.t.Fatalf("lower max.message.bytes: code %d (%s)", code, text)
		}
		w.duplicate(0, 0, 3, 0)
		w.rejected(0, 3, 3, codeTooLarge)
		w.rejected(0, 6, 1, codeOutOfOrder) // the rejected batch consumed no sequence
		w.stored(0, 3, 1)
	}},
	{"stricter: other records with the sequences of a stored batch are no duplicate", func(w *decisionRun) {
		w.stored(0, 0, 3)
		w.rejected(0, 0, 3, codeOutOfOrder)
		w.duplicate(0, 0, 3, 0)
		w.stored(0, 3, 1)
	}},
	{"producers have separate state", func(w *decisionRun) {
		w.stored(0, 0, 3)
		first := w.id
		w.id = newProducerID(w.t, w.c)
		w.rejected(0, 3, 1, codeOutOfOrder)
		w.stored(0, 0, 3)
		w.duplicate(0, 0, 3, 3)
		w.id = first
		w.duplicate(0, 0, 3, 0)
		w.stored(0, 3, 1)
	}},
	{"no producer id: no check", func(w *decisionRun) {
		w.stored(0, 0, 3)
		with := w.id
		w.id = -1
		w.stored(-1, -1, 2)
		w.stored(-1, -1, 2)
		w.id = with
		w.duplicate(0, 0, 3, 0)
		w.stored(0, 3, 1)
	}},
}

// The decision table holds at every Produce version that changed the encoding, and the log reads
// the same by topic name (Fetch up to v12) and by topic ID.
func TestDecisionTable(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	for _, versions := range []struct{ produce, fetch int16 }{{3, 4}, {5, 7}, {8, 11}, {9, 12}, {12, 16}, {13, 17}} {
		for _, d := range decisions {
			t.Run(fmt.Sprintf("v%d/%s", versions.produce, d.row), func(t *testing.T) {
				c := dial(t, b)
				w := &decisionRun{t: t, c: c, produceVersion: versions.produce, topic: newTopic(t, c, 1), id: newProducerID(t, c)}
				d.run(w)
				mustHoldAt(t, c, versions.fetch, w.topic, 0, w.log)
			})
		}
	}
}

// After a lost response, an idempotent producer's retry is deduplicated. Without a producer ID,
// every attempt is stored.
func TestRetryAfterLostResponseIsStoredOnce(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	topic := newTopic(t, c, 1)
	log := payloads("before", 40)
	mustStore(t, c, topic, rawclient.Plain(log...).Bytes(), 0)
	id := newProducerID(t, c)

	// Attempt 1 is stored at 40 to 42, and the response is lost with the connection.
	invoice := payloads("charge of 40.00", 3)
	attempt := rawclient.Idempotent(id, 0, 0, invoice...).Bytes()
	lost := dial(t, b)
	if err := lost.Send(rawclient.ProduceRequest(rawclient.ProduceVersion, topic, 0, attempt)); err != nil {
		t.Fatal(err)
	}
	awaitHighWatermark(t, c, topic, 40, 43)
	if err := lost.Close(); err != nil {
		t.Fatal(err)
	}
	log = append(log, invoice...)
	mustHold(t, c, topic, log)

	// Attempt 2, the retry on a new connection, returns 40 and writes nothing.
	for range 2 {
		mustStore(t, dial(t, b), topic, attempt, 40)
		mustHold(t, c, topic, log)
	}

	// Attempt 3, the next batch, is stored at 43 and 44.
	next := payloads("next", 2)
	mustStore(t, c, topic, rawclient.Idempotent(id, 0, 3, next...).Bytes(), 43)
	log = append(log, next...)
	mustHold(t, c, topic, log)

	// Three attempts without a producer ID charge one invoice three times.
	without := newTopic(t, c, 1)
	for i := range 3 {
		mustStore(t, c, without, rawclient.Plain(invoice...).Bytes(), batch.Offset(3*i))
	}
	mustHold(t, c, without, slices.Concat(invoice, invoice, invoice))
}

// awaitHighWatermark waits until the high watermark of partition 0 moves from from to at least end.
func awaitHighWatermark(t *testing.T, c *rawclient.Client, topic rawclient.Topic, from, end batch.Offset) {
	t.Helper()
	for {
		a, err := c.Fetch(rawclient.FetchVersion, topic, 0, from, waitTimeout) // long poll
		if err != nil {
			t.Fatal(err)
		}
		if a.Code != 0 {
			t.Fatalf("fetch at %d: error code %d", from, a.Code)
		}
		if a.HighWatermark >= end {
			return
		}
	}
}
