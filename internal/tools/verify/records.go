package verify

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// AppendRecords appends to dst the records of batches that are at or after from. It passes a record
// that parse rejects to corrupt instead.
func AppendRecords(dst []history.Record, batches []rawclient.Batch, from batch.Offset,
	parse func([]byte) (history.Value, error), corrupt func(batch.Offset, error),
) []history.Record {
	for _, b := range batches {
		for i, payload := range b.Records {
			offset := b.Offset(i)
			if offset < from {
				continue
			}
			value, err := parse(payload)
			if err != nil {
				corrupt(offset, err)
				continue
			}
			dst = append(dst, history.Record{Offset: offset, Value: value})
		}
	}
	return dst
}
