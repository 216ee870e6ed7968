// Package lossrules derives a partition's state for the records that remain after an operator has
// given up others. It is pure, and implements offlinelog.LossRules. Its replay also gives
// raftlog.Log.Trim the state in the middle of a segment.
//
// # Invariants
//
//  1. Every entry that remains applies to a derived state, and is decided as it was before.
//  2. A producer is forgotten only if none of the batches in its window remains, or if the replay of
//     the log brings it back.
//  3. A replay gives the same producer state and sections as package partition does when it
//     applies the same entries.
package lossrules

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// Rules are the rules for a topic.
type Rules struct {
	// Version is the version of the deduplication rules that the topic was created with.
	Version uint16
}

// KeyRows implements offlinelog.LossRules.
func (Rules) KeyRows(dst []keyindex.Row, frame []byte, h batch.Header) []keyindex.Row {
	return keyrules.AppendFrameRows(dst, frame, h)
}

// Empty implements offlinelog.LossRules.
func (r Rules) Empty() []byte {
	table := dedupe.New(r.Version, 0)
	table.RaiseAllWatermarks()
	return table.AppendTo(nil)
}

// Rewind implements offlinelog.LossRules. It takes out of the later state what the entries add again:
// their batches in the producers' windows, their idempotency keys and their counts. It also forgets the
// producers that have only lost batches, before a later batch makes them stay.
func (Rules) Rewind(later snapshot.Snapshot, start batch.Offset, loss offlinelog.Loss, entries offlinelog.EntryWalk) (raftlog.ReplayedState, error) {
	s, err := load(later)
	if err != nil {
		return nil, err
	}
	replayed := map[batch.ProducerID]int{} // the number of batches
	var frameKeys, replayedKeys int64
	var frameCounts, counted keyrules.Counts
	err = entries(func(e seglog.Entry, h batch.Header) (err error) {
		added, counts := frameKeys, frameCounts
		switch frameKeys, frameCounts = 0, (keyrules.Counts{}); e.Kind {
		case seglog.KindBatch:
			replayed[h.Identity().ID]++
			counted = counted.Plus(counts)
			if h.NextOffset() > s.Keys.Floor() {
				replayedKeys += added
			}
		case seglog.KindKeys:
			var frame keyrules.KeysFrame
			frame, err = keyrules.ParseKeys(e.Data)
			frameKeys, frameCounts = int64(frame.Len()), frame.Counts
		case seglog.KindDuplicates:
			var frame keyrules.Duplicates
			frame, err = keyrules.ParseDuplicates(e.Data)
			replayed[frame.Identity.ID]++
			counted = counted.Plus(frame.Counts)
		case seglog.KindCompact:
			// The earlier value is unknown, but any such entry applies to the zero value.
			s.Compaction = sections.Compaction{}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, p := range producers(s.table) {
		if remaining, changes := s.remainingWindow(&p, loss); replayed[p.ID] > 0 || changes && len(remaining) == 0 {
			s.shortenWindow(&p, p.Batches()-replayed[p.ID], loss)
		}
	}
	s.table.RaiseAllWatermarks()
	s.Keys = s.Keys.Rewind(start, replayedKeys, counted)
	s.Transactions = s.Transactions.Rewind(start)
	s.Gaps = s.Gaps.Rewind(start)
	s.Shares.Rewind(start)
	s.AppendTimes = s.AppendTimes.UpTo(start)
	return s, nil
}

// shortenWindow leaves a producer only those of its first n batches that follow the last lost one. Without
// any, the producer resumes at any sequence.
func (s *state) shortenWindow(p *dedupe.ProducerState, n int, loss offlinelog.Loss) {
	first := n
	for ; first > 0; first-- {
		if _, lost := s.batchOf(p, first-1, loss); lost {
			break
		}
	}

	var kept []dedupe.BatchDigest
	for i := first; i < n; i++ {
		frame, _ := s.batchOf(p, i, loss)
		last := p.Decide(frame.Identity).Last
		if digest, _ := s.table.Digest(frame.Identity, last); digest != (dedupe.Digest{}) {
			kept = append(kept, dedupe.BatchDigest{Identity: frame.Identity, Last: last, Digest: digest})
		}
	}

	s.table.Expire([]dedupe.ExpiredProducer{expired(p)})
	for i := first; i < n; i++ {
		frame, _ := s.batchOf(p, i, loss)
		if d := p.Decide(frame.Identity); d.Dropped {
			s.table.RecordDuplicates(frame.Identity, d.Last+1, d.Base)
		} else {
			s.table.Record(frame.Identity, d.Base, d.AppendTime)
		}
	}
	if len(kept) > 0 {
		s.table.KeepDigests(kept)
	}
}

// producers returns the producers of a table in the order of an expire entry.
func producers(table *dedupe.Table) []dedupe.ProducerState {
	states, next := table.AppendProducerStates(nil, 0)
	for next != 0 {
		states, next = table.AppendProducerStates(states, next)
	}
	dedupe.SortProducerStates(states)
	return states
}

// expired returns the element of an expire entry that removes p.
func expired(p *dedupe.ProducerState) dedupe.ExpiredProducer {
	return dedupe.ExpiredProducer{ID: p.ID, Epoch: p.Epoch(), NextSequence: batch.AddSequence(p.LastSequence(), 1)}
}
