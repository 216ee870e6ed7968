package wire

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"
)

func TestOutcomesReachTheClient(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := rapid.SliceOf(rapid.SampledFrom([]Outcome{OutcomeStored, OutcomeDuplicate, OutcomeConflict})).Draw(t, "outcomes")
		var dropped, conflicting []int32
		for i, outcome := range want {
			if outcome != OutcomeStored {
				dropped = append(dropped, int32(i))
			}
			if outcome == OutcomeConflict {
				conflicting = append(conflicting, int32(i))
			}
		}
		duplicate := rapid.Bool().Draw(t, "duplicate")

		e := ProduceEncoder{Version: 9}
		e.Begin(1)
		e.Topic("a", [16]byte{}, 2)
		e.Partition(ProduceResult{Duplicate: duplicate, Outcomes: NewOutcomes(dropped, conflicting)})
		e.Partition(ProduceResult{Index: 1, Duplicate: duplicate})
		e.EndTopic()
		e.End(nil)
		response := kmsg.ProduceResponse{Version: e.Version}
		if err := response.ReadFrom(e.Dst); err != nil {
			t.Fatal(err)
		}

		partitions := response.Topics[0].Partitions
		got := OutcomesOf(&partitions[0])
		if got == nil || OutcomesOf(&partitions[1]) != nil || IsDuplicate(&partitions[0]) != duplicate {
			t.Fatalf("partitions = %+v, want outcomes only in the first, and duplicate = %v", partitions, duplicate)
		}
		for i := range want {
			if got.Of(i) != want[i] {
				t.Fatalf("record %d: outcome %d, want %d", i, got.Of(i), want[i])
			}
		}
	})
}

func TestIsolationRequestCarriesTheKnownConflictsOfEachBatch(t *testing.T) {
	first, second := NewOutcomes([]int32{0}, []int32{0}), NewOutcomes([]int32{2, 900}, []int32{900})
	known := KnownConflicts(nil).Append(1, first).Append(2, first).Append(300, second)

	message := &kmsg.ProduceRequest{Version: 9}
	RequestIsolation(message, known)
	request, err := ParseProduce(9, message.AppendTo(nil))
	if err != nil || request.KeySource == nil || *request.KeySource != (KeySource{Outcomes: true, Isolates: true}) {
		t.Fatalf("KeySource = %+v, error = %v", request.KeySource, err)
	}

	for _, c := range []struct {
		position int
		want     Outcomes
	}{{0, nil}, {1, first}, {3, nil}, {300, second}, {301, nil}} {
		if got := request.KnownConflicts.Take(c.position); string(got) != string(c.want) {
			t.Errorf("Take(%d) = %x, want %x", c.position, got, c.want)
		}
	}

	if truncated := known[:len(known)-1]; truncated.Take(300) != nil {
		t.Error("a truncated entry was taken")
	}
}
