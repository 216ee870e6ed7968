package producer

import (
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/oncemqtest"
)

func TestReceiptTellsConflictsOrSaysThatItCannot(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t)
	cluster.CreateTopicWithConfigs("t", 1, map[string]string{"dedup.by": "header", "dedup.conflict": "drop"})
	p := open(t, cluster.BootstrapServers(), "linger.ms=60000")

	// sendBatch sends pairs of idempotency key and value in one batch.
	sendBatch := func(want []Receipt, pairs ...string) {
		t.Helper()
		got := make([]Receipt, len(want))
		for i := range want {
			want[i].Topic = "t"
			record := Record{Topic: "t", IdempotencyKey: pairs[2*i], Value: []byte(pairs[2*i+1])}
			p.SendAsyncWithReceipt(t.Context(), record, func(r Receipt, _ error) { got[i] = r })
		}
		if err := p.Flush(t.Context()); err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: results %+v, error %v; want %+v", pairs, got, err, want)
		}
	}

	stored := func(offset int64) Receipt { return Receipt{Metadata: Metadata{Offset: offset}} }
	dropped := func(offset int64, conflict bool) Receipt {
		return Receipt{Metadata: Metadata{Offset: offset, Duplicate: true}, Conflict: conflict}
	}
	unclear := func(offset int64) Receipt { return Receipt{Metadata: Metadata{Offset: offset}, ConflictUnknown: true} }

	sendBatch([]Receipt{stored(0), dropped(-1, true), dropped(-1, false), stored(3)}, "a", "10", "a", "999", "a", "10", "b", "20")
	sendBatch([]Receipt{dropped(3, true)}, "b", "999")
	cluster.DropNextProduceResponse()
	sendBatch([]Receipt{unclear(4), unclear(5)}, "c", "30", "a", "999")

	// The topic finds the key in a header, whoever has put it there.
	record := Record{Topic: "t", Headers: []Header{{Key: "idempotency-key", Value: []byte("a")}}}
	p = open(t, cluster.BootstrapServers(), "")
	if got, err := p.SendWithReceipt(t.Context(), record); err != nil || !got.Conflict {
		t.Errorf("SendWithReceipt() = %+v, %v; want a conflict", got, err)
	}
	cluster.DropNextProduceResponse()
	if got, err := p.SendWithReceipt(t.Context(), record); err != nil || !got.ConflictUnknown {
		t.Errorf("after a lost response: SendWithReceipt() = %+v, %v; want an unknown outcome", got, err)
	}
}

// franz-go ignores the response for a batch if an earlier one of its partition has failed.
func TestOutcomeTableForgetsIgnoredResponses(t *testing.T) {
	var table outcomeTable
	add := func(partition int32, base int64) int64 {
		return table.add(describedBatch{partition: partitionID{index: partition}, records: 1, base: base, hasNew: true})
	}
	ignored, other, retried := add(0, 10), add(1, 20), add(0, 30)

	for _, c := range []struct {
		ticket, offset int64
		known          bool
	}{
		{ticket: retried, offset: 30, known: true},
		{ticket: ignored, offset: unknown, known: false},
		{ticket: other, offset: 20, known: true},
		{ticket: 7, offset: 7, known: false},
	} {
		if r, known := table.take(c.ticket); r.offset != c.offset || r.outcome != wire.OutcomeStored || known != c.known {
			t.Errorf("take(%d) = %d, %d, %v; want offset %d, known %v", c.ticket, r.offset, r.outcome, known, c.offset, c.known)
		}
	}
	if len(table.batches) > 0 {
		t.Errorf("the table still has %+v", table.batches)
	}
}
