package mirrorrules

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// stableBatches returns the whole and stable batches of the response to a read_committed fetch at the
// offset from. With an error, it returns those that precede the bad one.
func stableBatches(r recordclient.Response, from batch.Offset) (list []recordclient.Batch, _ error) {
	next := from
	for b, err := range r.Batches(from) {
		if err != nil {
			return list, err
		}

		// The CRC does not cover the base offset, so either batch of an overlap may be the wrong
		// one.
		if b.LastOffset() < from || len(list) > 0 && b.BaseOffset < next {
			reason := fmt.Sprintf("it has the offsets %d to %d, which overlap the previous batch", b.BaseOffset, b.LastOffset())
			return list[:max(len(list)-1, 0)], recordclient.BadBatchError{Offset: next, Reason: reason}
		}

		// Kafka notes the last stable offset before it reads, so the batches can go beyond it.
		if b.BaseOffset >= r.LastStable() && len(list) == 0 && from < r.LastStable() {
			reason := fmt.Sprintf("it starts at offset %d, but the last stable offset is %d", b.BaseOffset, r.LastStable())
			return nil, recordclient.BadBatchError{Offset: next, Reason: reason}
		}
		if b.LastOffset() >= r.LastStable() {
			break
		}

		list = append(list, b)
		next = b.NextOffset()
	}
	return list, nil
}
