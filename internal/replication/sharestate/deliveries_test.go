package sharestate

import (
	"encoding/hex"
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// imported returns the state that a replica has after the frame for a position.
func imported(t *testing.T, start batch.Offset, d share.Deliveries) *Group {
	t.Helper()
	sent := Frame{Group: "g", Position: share.Position{ID: testID, Start: start, Deliveries: d}}
	f, err := ParseFrame(sent.AppendTo(nil))
	if err != nil {
		t.Fatalf("frame with the deliveries %x: %v", d, err)
	}

	var s State
	s.Apply(f)
	return s.Find(testID)
}

func TestDeliveriesMoveAStateWhole(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		g := NewGroup("g", share.Position{ID: testID, Start: batch.Offset(rng.IntN(10))})
		for range rng.IntN(12) {
			g.Apply(randomChange(rng))
		}

		start := g.Position().Start
		d := g.Deliveries(start)
		if got := imported(t, start, d); records(got) != records(g) || got.Next != g.Next || d != "" && d.Next() != g.Next {
			t.Fatalf("the state %v has arrived as %v", records(g), records(got))
		}

		// An operator's loss can lower the start offset.
		if got := imported(t, 0, d); start > 0 && records(got)[start-1] != (Record{}) {
			t.Fatalf("the deliveries from %d on have changed the offset before: %v", start, records(got))
		}
	}
}

func TestDeliveriesFitTheirLimitAtTheMostLocks(t *testing.T) {
	const locksMax, between = 10_000, 1 << 40
	g := NewGroup("g", share.Position{ID: testID})
	for range locksMax {
		g.Apply(change(g.Next, g.Next+1, Exhausted, 25))
		g.Apply(change(g.Next, g.Next+between, Finished, 0))
	}

	if got := imported(t, 0, g.Deliveries(0)); got.UnfinishedCount() != locksMax {
		t.Errorf("%d unfinished records have arrived, want %d", got.UnfinishedCount(), locksMax)
	}
}

func TestDeliveriesHaveOneEncoding(t *testing.T) {
	g := NewGroup("g", share.Position{ID: testID, Start: 3})
	g.Apply(change(3, 4, Open, 2))
	g.Apply(change(4, 9, Finished, 0))

	const want = "03" + "ab000000000000000000000000000000" + "03" + "0167" + "01" + "0903" + "010002" + "050300"
	f := Frame{Group: "g", Position: share.Position{ID: testID, Start: 3, Deliveries: g.Deliveries(3)}}
	if got := hex.EncodeToString(f.AppendTo(nil)); got != want {
		t.Errorf("frame = %s, want %s", got, want)
	}

	for name, encoded := range map[string]string{
		"unknown form":     "02" + "0903" + "010002" + "050300",
		"no runs":          "01" + "0303",
		"missing run":      "01" + "0903" + "010002",
		"run beyond next":  "01" + "0903" + "010002" + "060300",
		"empty run":        "01" + "0903" + "000001" + "010002" + "050300",
		"unmerged runs":    "01" + "0903" + "010300" + "050300",
		"unknown status":   "01" + "0903" + "060400",
		"start above next": "01" + "0309" + "010300",
	} {
		if b, _ := hex.DecodeString(encoded); ValidDeliveries(share.Deliveries(b)) {
			t.Errorf("deliveries with %s are accepted", name)
		}
	}
}
