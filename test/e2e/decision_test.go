package e2e

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	codeOutOfOrder  = 45
	codeFenced      = 47
	codeTooLarge    = 10
	maxMessageBytes = 1048588
	noOffset        = batch.Offset(-1)
)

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
	run func(*producer)
}{
	{"epoch older than seen: fenced", func(p *producer) {
		p.store(0, 0, 3)
		p.store(1, 0, 2)
		p.rejected(0, 3, 1, codeFenced) // would be next in the old epoch
		p.rejected(0, 0, 3, codeFenced) // was stored in the old epoch
		p.rejected(0, 9, 1, codeFenced) // would be a gap
		p.store(1, 2, 1)
	}},
	{"epoch newer than seen: new incarnation, window reset", func(p *producer) {
		p.store(0, 0, 3)
		p.store(0, 3, 2)
		p.store(1, 0, 2)
		p.retry(1, 0, 2, 5)
		// in the old epoch's window, but sent with the new epoch
		p.rejected(1, 3, 2, codeOutOfOrder)
		p.store(7, 0, 1) // epochs may jump
		p.rejected(1, 2, 1, codeFenced)
	}},
	{"base sequence is the next one: in order", func(p *producer) {
		p.store(0, 0, 1)
		p.store(0, 1, 5)
		p.store(0, 6, 100)
		p.store(0, 106, 1)
	}},
	{"base sequence hits the window: duplicate, original offset", func(p *producer) {
		p.store(0, 0, 3)
		p.retry(0, 0, 3, 0)
		p.retry(0, 0, 3, 0)
		for i := range 4 {
			p.store(0, batch.Sequence(3+i), 1)
		}
		for range 2 { // all five, oldest first and then newest first
			p.retry(0, 0, 3, 0)
			for i := range 4 {
				p.retry(0, batch.Sequence(3+i), 1, batch.Offset(3+i))
			}
			for i := range 4 {
				p.retry(0, batch.Sequence(6-i), 1, batch.Offset(6-i))
			}
		}
		p.store(0, 7, 1)
	}},
	{"gap ahead: out of order", func(p *producer) {
		p.rejected(0, 1, 1, codeOutOfOrder) // an unknown producer must start at 0
		p.rejected(0, 2147483647, 1, codeOutOfOrder)
		p.store(0, 0, 3)
		p.rejected(0, 4, 1, codeOutOfOrder)
		p.rejected(0, 2147483647, 1, codeOutOfOrder)
		p.store(0, 3, 1)
	}},
	{"stale beyond the window: out of order", func(p *producer) {
		for i := range 6 {
			p.store(0, batch.Sequence(i), 1)
		}
		p.rejected(0, 0, 1, codeOutOfOrder)
		p.retry(0, 1, 1, 1)
		p.store(0, 6, 1)
		p.rejected(0, 1, 1, codeOutOfOrder)
	}},
	{"stricter: a duplicate matches at both ends", func(p *producer) {
		p.store(0, 0, 3)
		p.store(0, 3, 2)
		p.rejected(0, 0, 2, codeOutOfOrder) // shorter
		p.rejected(0, 0, 4, codeOutOfOrder) // longer
		p.rejected(0, 1, 2, codeOutOfOrder) // same end
		p.rejected(0, 0, 5, codeOutOfOrder) // two batches in one
		p.rejected(0, 2, 2, codeOutOfOrder) // spans a batch boundary
		// longer than the newest: its last record was never stored
		p.rejected(0, 3, 3, codeOutOfOrder)
		p.retry(0, 3, 2, 3)
		p.store(0, 5, 1)
	}},
	{"stricter: a newer epoch starts at 0", func(p *producer) {
		p.store(0, 0, 3)
		p.rejected(1, 3, 1, codeOutOfOrder)
		p.rejected(1, 1, 1, codeOutOfOrder)
		p.retry(0, 0, 3, 0) // the rejected batches changed nothing
		p.store(0, 3, 1)
		p.store(1, 0, 1)
	}},
	{"stricter: duplicates are detected before the size limit", func(p *producer) {
		p.store(0, 0, 3)
		if code, text := alter(p.t, p.c, kmsg.ConfigResourceTypeTopic, p.topic.Name, "max.message.bytes", "130"); code != 0 {
			p.t.Fatalf("lower max.message.bytes: code %d (%s)", code, text)
		}
		p.retry(0, 0, 3, 0)
		p.rejected(0, 3, 3, codeTooLarge)
		p.rejected(0, 6, 1, codeOutOfOrder) // the rejected batch consumed no sequence
		p.store(0, 3, 1)
	}},
	{"stricter: other records with the sequences of a stored batch are no duplicate", func(p *producer) {
		p.store(0, 0, 3)
		other := rawclient.Idempotent(p.id, 0, 0, payloads("other", 3)...).Bytes()
		p.expect("other records with sequence 0", other, codeOutOfOrder, noOffset)
		p.retry(0, 0, 3, 0)
		p.store(0, 3, 1)
	}},
	{"producers have separate state", func(p *producer) {
		p.store(0, 0, 3)
		second := p.sibling()
		second.rejected(0, 3, 1, codeOutOfOrder)
		second.store(0, 0, 3)
		second.retry(0, 0, 3, 3)
		p.retry(0, 0, 3, 0)
		p.store(0, 3, 1)
	}},
	{"no producer id: no check", func(p *producer) {
		p.store(0, 0, 3)
		anonymous := *p
		anonymous.id = -1
		for range 3 { // the same bytes are stored each time
			anonymous.store(-1, -1, 2)
		}
		p.retry(0, 0, 3, 0)
		p.store(0, 3, 1)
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
				p := newProducerOn(t, b)
				p.produceVersion = versions.produce
				d.run(p)
				mustHoldAt(t, p.c, versions.fetch, p.topic, 0, p.records)
			})
		}
	}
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
