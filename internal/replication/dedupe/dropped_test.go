package dedupe

import (
	"bytes"
	"encoding/binary"
	"math"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// withDropped returns a table of Rules1 after a batch at offsets 0 to 2 and a dropped one.
func withDropped(response batch.Offset) *Table {
	t := New(Rules1, 0)
	t.Record(batch.Identity{ID: 7, Last: 2}, 0, 0)
	t.RecordDuplicates(batch.Identity{ID: 7, First: 3, Last: 4}, 3, response)
	return t
}

func TestDroppedBatchKeepsItsResponseAndHasNoOffset(t *testing.T) {
	table := withDropped(1)
	states, _ := table.AppendProducerStates(nil, 0)
	d := states[0].Decide(batch.Identity{ID: 7, First: 3, Last: 4})
	if table.Rules() != Rules2 || !d.Dropped || d.Base != 1 || d.AppendTime != 0 || d.Expected != 5 {
		t.Errorf("rules %d, retry = %+v; want Rules2 and a dropped batch with the response 1", table.Rules(), d)
	}
	if first, last, base := states[0].Batch(1); first != 3 || last != 4 || base != -1 {
		t.Errorf("Batch(1) = %d, %d, %d, want 3, 4, -1", first, last, base)
	}
}

func TestParseRejectsInvalidDroppedBatches(t *testing.T) {
	valid := withDropped(1).AppendTo(nil)
	response, flags := len(valid)-extraBytes, len(valid)-2*extraBytes-1
	for value, ok := range map[batch.Offset]bool{NoOffset: true, 2: true, 3: false, -1: false} {
		b := binary.BigEndian.AppendUint64(bytes.Clone(valid[:response]), uint64(value))
		if _, err := Parse(b); (err == nil) != ok {
			t.Errorf("response %d: Parse returned %v", value, err)
		}
	}
	for _, value := range []byte{0b0001, 0b1101} { // overlapping offsets; a third batch
		b := bytes.Clone(valid)
		b[flags] = value
		if _, err := Parse(b); err == nil {
			t.Errorf("Parse accepted the flags %b", value)
		}
	}
}

// When the sequences wrap within one window, two of its batches can start or end at the same sequence.
func TestRetryGetsItsOwnAppendTimeAfterWrap(t *testing.T) {
	table := New(RulesVersion, 0)
	window := []batch.Identity{{ID: 7, Last: 4}, {ID: 7, First: 5, Last: math.MaxInt32}, {ID: 7, Last: 1}, {ID: 7, First: 2, Last: 4}}
	for i, id := range window {
		table.Record(id, batch.Offset(i)<<32, int64(1000+i))
	}
	for i, id := range window {
		if d := table.Decide(id); d.Outcome != Duplicate || d.AppendTime != int64(1000+i) {
			t.Errorf("the retry of batch %d gets %+v, want a duplicate with time %d", i, d, 1000+i)
		}
	}
}

func TestDroppedBatchNeedsAnEarlierOffset(t *testing.T) {
	const next = 3
	for response, valid := range map[batch.Offset]bool{NoOffset: true, 0: true, next - 1: true, next: false, -7: false} {
		func() {
			defer func() {
				if r := recover(); (r == nil) != valid {
					t.Errorf("response %d: panic = %v, want valid = %t", response, r, valid)
				}
			}()
			droppedBefore(next, response)
		}()
	}
}
