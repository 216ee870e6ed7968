package backup

import (
	"io"
	"maps"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// commitReader collects the committed offsets in a partition of __consumer_offsets, as its
// coordinator would, while it passes the log on.
type commitReader struct {
	logVisitor
	log     *storedLog
	logs    map[store.Partition]*restoredLog
	commits *store.CommitSet
	next    batch.Offset // of the next record that is appended
}

func newCommitReader(next logVisitor, log *storedLog, logs map[store.Partition]*restoredLog) *commitReader {
	commits := store.NewCommitSet(func(p store.Partition) (id [16]byte, exists bool) {
		if l, exists := logs[p]; exists {
			return l.TopicID, true
		}
		return id, false
	})
	return &commitReader{logVisitor: next, log: log, logs: logs, commits: commits, next: log.End.Offset}
}

func (c *commitReader) entry(e seglog.Entry) error {
	h, ok := batch.ParseHeader(e.Data)
	readable := e.Kind == seglog.KindBatch && ok && h.Codec() == 0
	if readable && h.NextOffset() > c.log.LogStart {
		for r, err := range record.All(e.Data[batch.HeaderSize:], h) {
			if err == nil {
				c.commits.Replay(store.Record{Key: r.Key, Value: r.Value})
			}
		}
	}
	return c.logVisitor.entry(e)
}

// append adds a record with a timestamp to the end of the log.
func (c *commitReader) append(r store.Record, timestamp int64) error {
	b := record.Append(make([]byte, batch.HeaderSize), 0, r.Key, r.Value)
	batch.PutHeader(b, 1, timestamp)
	batch.SetOffsetAndTerm(b, c.next, c.log.End.Term)
	c.next++
	return c.logVisitor.entry(seglog.Entry{Kind: seglog.KindBatch, Term: c.log.End.Term, Data: b})
}

// advanceShares replaces the positions of share groups with those that the run got from their partitions.
func (c *commitReader) advanceShares() {
	for _, p := range c.commits.Partitions() {
		c.commits.Of(p).AdvancePositions(c.logs[p].sharePosition)
	}
}

// replaceStateIDs appends the positions of all share groups under new state IDs. The groups then start
// anew from those, and not from the later state in the downloaded partitions; see shares.go.
func (c *commitReader) replaceStateIDs(random io.Reader) error {
	for _, p := range c.commits.Partitions() {
		if err := c.commits.Of(p).ReplaceStateIDs(random, c.append); err != nil {
			return err
		}
	}
	return nil
}

// move appends a commit for each offset beyond the end of its log, at which the consumer group
// would skip the records that reuse those offsets. It does the same for an offset among the records
// that are lost at the start, from which auto.offset.reset could skip all the others.
func (c *commitReader) move() (moved []LoweredOffset, err error) {
	c.commits.IncludeAdded(maps.Keys(c.logs))
	for _, p := range c.commits.Partitions() {
		l := c.logs[p]
		lost := l.loss.Head
		clamps := c.commits.Of(p).Clamp(int64(lost.First), int64(lost.Next), int64(l.End.Offset))

		for _, clamp := range clamps {
			if err := c.append(clamp.Record, clamp.Committed); err != nil {
				return nil, err
			}
			moved = append(moved, LoweredOffset{
				Group:     clamp.Group,
				Topic:     p.Topic,
				Partition: p.Index,
				From:      clamp.From,
				To:        clamp.To,
			})
		}
	}
	return moved, nil
}
