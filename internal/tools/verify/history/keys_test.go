package history

import (
	"reflect"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

func TestKeyHistory(t *testing.T) {
	const pending, refused, gap = 1000, 1001, -1
	type sends map[int64][]batch.Offset // the outcomes of each key
	for name, c := range map[string]struct {
		sends sends
		log   []int64 // the key at each offset
		want  Result
	}{
		"original, gap and negative offset": {sends{0: {0, 0, 1, -1 << 31}, 1: {2, 3}}, []int64{0, gap, 1, gap}, Result{}},
		"killed sender stored it":           {sends{0: {pending, 1}, 1: {2}}, []int64{0, gap, 1}, Result{}},
		"killed sender left a gap":          {sends{0: {0, pending}, 1: {2}}, []int64{0, gap, 1}, Result{}},
		"killed sender stored nothing":      {sends{0: {pending, refused}}, nil, Result{Unknown: 1}},
		"stored twice":                      {sends{0: {0, 1}}, []int64{0, 0}, Result{Duplicate: 1}},
		"new key dropped":                   {sends{0: {0}, 1: {1}, 2: {-1 << 31}}, []int64{0, gap}, Result{Lost: 2}},
		"never sent":                        {sends{}, []int64{0}, Result{Phantom: 1}},
		"all sends rejected":                {sends{0: {refused, refused}}, []int64{0}, Result{Phantom: 1}},
		"offset of another record":          {sends{0: {0, 1}, 1: {1}}, []int64{0, 1}, Result{WrongOffset: 1}},
		"gap before the original":           {sends{0: {0, 1}}, []int64{gap, 0}, Result{WrongOffset: 1}},
		"one gap for two sends":             {sends{0: {0, 2}, 1: {1, 2}}, []int64{0, 1, gap}, Result{WrongOffset: 1}},
		"only send names a gap":             {sends{0: {1}}, []int64{0, gap}, Result{WrongOffset: 1}},
		"gap without a duplicate":           {sends{0: {pending}, 1: {2}}, []int64{0, gap, 1}, Result{Gap: 1}},
		"trailing gap without a duplicate":  {sends{0: {0}}, []int64{0, gap}, Result{Gap: 1}},
		"reordered":                         {sends{0: {1}, 1: {0}}, []int64{1, 0}, Result{Reordered: 1}},
	} {
		h := NewKeyHistory()
		for number, outcomes := range c.sends {
			acknowledged := 0
			for _, outcome := range outcomes {
				key := Value{Number: number}
				switch h.Invoke(key); outcome {
				case pending:
				case refused:
					h.Rejected(key)
				default:
					h.Acknowledged(key, outcome)
					c.want.Repeats += min(acknowledged, 1)
					acknowledged++
				}
				c.want.Sends++
			}
		}
		read := Read{End: batch.Offset(len(c.log))}
		for offset, number := range c.log {
			if number != gap {
				read.Records = append(read.Records, Record{batch.Offset(offset), Value{Number: number}})
			}
		}
		h.Read(read)
		got := h.CheckOrdered()
		if c.want.Records, c.want.Examples = len(read.Records), got.Examples; !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// A read must not skip a record that another read got, even if a duplicate could have left a gap.
func TestKeyHistoryReadSkipsRecord(t *testing.T) {
	h := NewKeyHistory()
	h.Invoke(Value{})
	h.Invoke(Value{})
	h.Acknowledged(Value{}, 0)
	h.Read(Read{End: 1, Records: []Record{{}}})
	h.Read(Read{End: 1})
	if got := h.Check(); got.Gap != 1 {
		t.Errorf("got %v, want one gap", got)
	}
}
