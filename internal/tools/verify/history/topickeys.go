package history

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Copy is a record of a topic whose idempotency keys hold in all partitions. Value.Number is its
// key, so two copies that differ only in Value.Producer conflict.
type Copy struct {
	Value     Value
	Partition int32
	Offset    batch.Offset // in an acknowledgment, negative if the client reported none
}

// TopicContent is what a topic with dedup.scope=topic holds.
type TopicContent struct {
	Logs      []Read // by partition, each from offset 0 to its end
	Conflicts []Value
}

// Copies returns the stored records by key.
func (t TopicContent) Copies() map[int64][]Copy {
	copies := make(map[int64][]Copy)
	for partition, log := range t.Logs {
		for _, r := range log.Records {
			copies[r.Value.Number] = append(copies[r.Value.Number], Copy{r.Value, int32(partition), r.Offset})
		}
	}
	return copies
}

// Check requires that each acknowledged key is stored once, that each acknowledged conflict is kept
// once, and that each reported offset is negative, a gap or that of a record with the key.
// It ignores the keys without an acknowledgment. Result.Sends counts records.
func (t TopicContent) Check(acknowledged []Copy) Result {
	result := Result{Sends: len(acknowledged)}
	copies, kept := t.Copies(), make(map[Value]int)
	for _, v := range t.Conflicts {
		kept[v]++
	}
	seenKeys, seenValues := make(map[int64]bool), make(map[Value]bool)
	for _, a := range acknowledged {
		stored := copies[a.Value.Number]
		switch {
		case seenKeys[a.Value.Number]:
			result.Repeats++
		case len(stored) == 0:
			result.add(&result.Lost, a.example(Lost, "was acknowledged but is in no partition"))
		default:
			result.Records += len(stored)
			for _, other := range stored[1:] {
				result.add(&result.Duplicate, a.example(Duplicate, "is at %s and at %s", stored[0].place(), other.place()))
			}
		}
		switch {
		case seenValues[a.Value] || len(stored) != 1 || stored[0].Value == a.Value:
		case kept[a.Value] == 0:
			result.add(&result.Lost, a.example(Lost, "was acknowledged with another payload, which was not kept as a conflict"))
		case kept[a.Value] > 1:
			result.add(&result.Duplicate, a.example(Duplicate, "has %d kept conflicts with the same payload", kept[a.Value]))
		}
		seenKeys[a.Value.Number], seenValues[a.Value] = true, true
	}
	t.checkOffsets(acknowledged, &result)
	return result
}

// checkOffsets requires that each reported offset lies in its log, and belongs to only one key.
func (t TopicContent) checkOffsets(acknowledged []Copy, result *Result) {
	owners := make([]map[batch.Offset]int64, len(t.Logs))
	for partition, log := range t.Logs {
		owners[partition] = make(map[batch.Offset]int64)
		for _, r := range log.Records {
			owners[partition][r.Offset] = r.Value.Number
		}
	}
	for _, a := range acknowledged {
		switch owner, taken := owners[a.Partition][a.Offset]; {
		case a.Offset < 0:
		case a.Offset >= t.Logs[a.Partition].End:
			result.add(&result.WrongOffset, a.example(WrongOffset, "was acknowledged at %s, beyond the end of the log", a.place()))
		case taken && owner != a.Value.Number:
			result.add(&result.WrongOffset, a.example(WrongOffset, "was acknowledged at %s, which belongs to key %d", a.place(), owner))
		default:
			owners[a.Partition][a.Offset] = a.Value.Number
		}
	}
}

func (c Copy) place() string { return fmt.Sprintf("offset %d of partition %d", c.Offset, c.Partition) }

func (c Copy) example(kind Kind, format string, args ...any) Example {
	return newExample(kind, nil, "key %d %s", c.Value.Number, fmt.Sprintf(format, args...))
}
