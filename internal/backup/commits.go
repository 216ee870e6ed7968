package backup

import (
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// commitReader collects the committed offsets in a partition of __consumer_offsets, as its
// coordinator would, while it passes the log on.
type commitReader struct {
	logVisitor
	log     *logCopy
	logs    map[store.Partition]*restoredLog
	commits *store.CommitSet
}

func newCommitReader(next logVisitor, log *logCopy, logs map[store.Partition]*restoredLog) *commitReader {
	return &commitReader{next, log, logs, store.NewCommitSet(func(p store.Partition) (id [16]byte, exists bool) {
		if l, exists := logs[p]; exists {
			return l.TopicID, true
		}
		return id, false
	})}
}

func (c *commitReader) entry(e seglog.Entry) error {
	if h, ok := batch.ParseHeader(e.Data); e.Kind == seglog.KindBatch && ok && h.NextOffset() > c.log.LogStart && h.Codec() == 0 {
		for r, err := range record.All(e.Data[batch.HeaderSize:], h) {
			if err == nil {
				c.commits.Replay(store.Record{Key: r.Key, Value: r.Value})
			}
		}
	}
	return c.logVisitor.entry(e)
}

// move appends a commit for each offset beyond the end of its log, at which the consumer group would skip
// the records that reuse those offsets. It does the same for an offset among the records that are lost at
// the start, from which auto.offset.reset could skip all the others.
func (c *commitReader) move() (moved []LoweredOffset, err error) {
	end := c.log.End
	for _, p := range c.commits.Partitions() {
		l := c.logs[p]
		for _, clamp := range c.commits.Of(p).Clamp(int64(l.loss.Head.First), int64(l.loss.Head.Next), int64(l.End.Offset)) {
			b := record.Append(make([]byte, batch.HeaderSize), 0, clamp.Record.Key, clamp.Record.Value)
			batch.PutHeader(b, 1, clamp.Committed)
			batch.SetOffsetAndTerm(b, end.Offset, end.Term)
			end.Offset++
			if err := c.logVisitor.entry(seglog.Entry{Kind: seglog.KindBatch, Term: end.Term, Data: b}); err != nil {
				return nil, err
			}
			moved = append(moved, LoweredOffset{clamp.Group, p.Topic, p.Index, clamp.From, clamp.To})
		}
	}
	return moved, nil
}
