package wiretap

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// CheckLog compares a partition's log with the requests and responses seen, and then discards
// those.
func (w *Tap) CheckLog(topic string, partition int32, log []rawclient.Batch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	type producer struct {
		epoch batch.Epoch
		next  int64
	}
	producers := make(map[batch.ProducerID]producer)
	stored := make(map[batchKey]bool)
	for _, l := range log {
		k, crc, err := keyOf(topic, partition, l.Raw)
		if err != nil {
			w.problem("offset %d: %v", l.BaseOffset, err)
			continue
		}
		if stored[k] {
			w.problem("offset %d: stored twice: %v", l.BaseOffset, k)
		}
		stored[k] = true
		switch b := w.batches[k]; {
		case b == nil:
			w.problem("offset %d: never sent: %v", l.BaseOffset, k)
		case b.crc != crc:
			w.problem("offset %d: content differs from the request: %v", l.BaseOffset, k)
		case b.acks > b.duplicates && b.base != l.BaseOffset:
			w.problem("offset %d: acknowledged at %d: %v", l.BaseOffset, b.base, k)
		}
		last, known := producers[k.id]
		if next := last.next & (1<<31 - 1); known && k.epoch == last.epoch && int64(k.first) != next {
			w.problem("offset %d: want sequence %d: %v", l.BaseOffset, next, k)
		}
		if (!known || k.epoch != last.epoch) && k.first != 0 || known && k.epoch < last.epoch {
			w.problem("offset %d: invalid start of an epoch: %v", l.BaseOffset, k)
		}
		producers[k.id] = producer{epoch: k.epoch, next: int64(k.first) + int64(k.count)}
	}
	for k, b := range w.batches {
		if k.topic != topic || k.partition != partition {
			continue
		}
		if b.acks > 0 && !stored[k] {
			w.problem("acknowledged at offset %d but not in the log: %v", b.base, k)
		}
		delete(w.batches, k)
		delete(w.ends, k.end())
	}
}
