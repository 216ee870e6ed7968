package share

import (
	"encoding/binary"
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Deliveries is a group's delivery state in one partition from its start offset on, in the form in
// which it moves to another cluster: which records are finished or await a dead letter, and how often
// the others were delivered. It is empty if the start offset says all of that. Equal states have equal
// Deliveries.
//
// Every form of it begins with its number and the result of Next. Only package sharestate reads the rest.
type Deliveries string

// DeliveriesBytesMax limits Deliveries. It allows 33 bytes for each of UnfinishedMax records. A record
// needs about 6 if its neighbors are finished, and the head of a key about 18.
const DeliveriesBytesMax = 4 << 20

// Next returns the first offset about which d says nothing, which is 0 if d is empty.
func (d Deliveries) Next() batch.Offset {
	if d == "" {
		return 0
	}

	next, _ := binary.Uvarint([]byte(d[1:min(len(d), 1+binary.MaxVarintLen64)]))
	return batch.Offset(min(next, math.MaxInt64))
}
