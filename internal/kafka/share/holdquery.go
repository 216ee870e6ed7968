package share

import "github.com/oncemq/oncemq/internal/kafka/batch"

// The limits on the record keys that accompany a page of held keys: their number, and the bytes that are
// shown of each.
const (
	KeysMax     = 100
	KeyBytesMax = 256
)

// HoldsQuery asks a partition's leader for a page of a group's held keys.
type HoldsQuery struct {
	Group string
	From  batch.Offset
	// Limit is from 1 to HoldsMax, or to KeysMax with RecordKeys.
	Limit      int
	RecordKeys bool
}

// Valid reports whether the query is within its limits.
func (q HoldsQuery) Valid() bool {
	return q.From >= 0 && q.Limit >= 1 && q.Limit <= HoldsMax && (!q.RecordKeys || q.Limit <= KeysMax)
}

// HoldsPage is the result of a HoldsQuery.
type HoldsPage struct {
	Holds
	// RecordKeys is nil unless they were asked for, and otherwise parallel to Keys. An element is nil if
	// its record could not be read. One with more than KeyBytesMax bytes is the start of a longer key.
	RecordKeys [][]byte
}
