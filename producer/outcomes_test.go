package producer

import (
	"slices"
	"testing"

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
