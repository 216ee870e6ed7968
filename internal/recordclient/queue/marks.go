package queue

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// This file closes the dead letters that do not go to the retry topic.

// openMarks fails unless the caller can write marks. That is checked before a hold ends, whose dead letter
// would otherwise stay open.
func (r *run) openMarks(ctx context.Context) error {
	if r.marksOpen {
		return nil
	}
	if err := r.checkRight(ctx, kmsg.ACLOperationWrite, []string{r.letters.Name}); err != nil {
		return err
	}

	topic, err := adminclient.Read(ctx, r.Client, func(ctx context.Context) (recordclient.Topic, error) {
		return recordclient.LookUp(ctx, r.Client.Kafka, r.letters.Name, true)
	})
	r.letters.Keys = topic.Keys
	r.marksOpen = err == nil
	return topicError(err, kmsg.ACLOperationDescribe, r.letters.Name, "get the metadata of")
}

// mark gives dead letters of a partition the status that the run aims for. A repeated mark changes nothing.
func (r *run) mark(ctx context.Context, partition int32, letters []*Letter) error {
	var ids []letterlog.ID
	for _, l := range letters {
		if l.id != (letterlog.ID{}) {
			ids = append(ids, l.id)
		}
	}

	if len(ids) > 0 {
		if err := r.writeMark(ctx, partition, ids); err != nil {
			return err
		}
	}
	for _, l := range letters {
		l.Sent = true
		l.close(r.goal)
	}
	return nil
}

func (r *run) writeMark(ctx context.Context, partition int32, ids []letterlog.ID) error {
	if err := r.openMarks(ctx); err != nil {
		return err
	}

	state := letterlog.Retried
	if r.goal == Skipped {
		state = letterlog.Skipped
	}
	keyHeader := r.letters.Keys.Header
	if r.letters.Keys.By != recordclient.ByHeader {
		keyHeader = letterKeyHeader
	}
	encoded := letterlog.AppendMark(make([]byte, batch.HeaderSize), r.Group, state, ids, keyHeader)
	batch.PutHeader(encoded, 1, r.Now().UnixMilli())

	if _, _, err := r.letters.Store(ctx, partition, encoded); err != nil {
		return fmt.Errorf("mark dead letters as %s: %w", r.goal, topicError(err, kmsg.ACLOperationWrite, r.letters.Name, "write to"))
	}
	return nil
}
