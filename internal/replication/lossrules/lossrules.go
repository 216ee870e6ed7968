// Package lossrules derives a partition's state for the records that remain after an operator has
// given up others. It is pure, and implements raftlog.LossRules.
//
// # Invariants
//
//  1. Every entry that remains applies to a derived state, and is decided as it was before.
//  2. A producer is forgotten only if none of the batches in its window remains, or if the replay of
//     the log brings it back.
//  3. A replay gives the same producer state and key state as package partition does when it applies
//     the same entries.
package lossrules

import (
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Rules are the rules for a topic.
type Rules struct {
	// Version is the version of the deduplication rules that the topic was created with.
	Version uint16
}

// KeyRows implements raftlog.LossRules.
func (Rules) KeyRows(dst []keyindex.Row, frame []byte, h batch.Header) []keyindex.Row {
	return keyrules.AppendFrameRows(dst, frame, h)
}

// Empty implements raftlog.LossRules.
func (r Rules) Empty() []byte {
	table := dedupe.New(r.Version, 0)
	table.RaiseAllWatermarks()
	return table.AppendTo(nil)
}

// Rewind implements raftlog.LossRules. It takes out of the later state what the entries add again:
// their producers, which then resume at any sequence, and the count of their idempotency keys. It also
// forgets the producers that have only lost batches, before a later batch makes them stay. The others
// keep their exact state, so no batch that remains can be stored twice.
func (Rules) Rewind(later raftlog.Snapshot, start batch.Offset, loss raftlog.Loss, entries raftlog.EntryWalk) (body, keys []byte, err error) {
	s, err := load(later)
	if err != nil {
		return nil, nil, err
	}
	replayed := map[batch.ProducerID]bool{}
	var frameKeys, replayedKeys int64
	err = entries(func(e seglog.Entry, h batch.Header) (err error) {
		added := frameKeys
		switch frameKeys = 0; e.Kind {
		case seglog.KindBatch:
			if replayed[h.ProducerID] = true; h.NextOffset() > s.keys.Floor() {
				replayedKeys += added
			}
		case seglog.KindKeys:
			var frame keyrules.KeysFrame
			frame, err = keyrules.ParseKeys(e.Data)
			frameKeys = int64(frame.Len())
		case seglog.KindDuplicates:
			var frame keyrules.Duplicates
			frame, err = keyrules.ParseDuplicates(e.Data)
			replayed[frame.Identity.ID] = true
		}
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	s.table.Expire(selectProducers(s.table, func(p *dedupe.ProducerState) bool { return replayed[p.ID] || hasOnlyLost(p, loss) }))
	s.table.RaiseAllWatermarks()
	s.keys = s.keys.Rewind(start, replayedKeys)
	body, keys = s.Encode()
	return body, keys, nil
}

// ExpireLost implements raftlog.LossRules. A producer with a remaining batch in its window stays,
// because a retry of that batch would be stored twice.
func (Rules) ExpireLost(body []byte, loss raftlog.Loss) (payloads [][]byte, _ error) {
	table, err := dedupe.Parse(body)
	if err != nil {
		return nil, err
	}
	lost := selectProducers(table, func(p *dedupe.ProducerState) bool { return hasOnlyLost(p, loss) })
	for some := range slices.Chunk(lost, dedupe.MaxExpiredPerEntry) {
		payloads = append(payloads, dedupe.AppendExpired(nil, some))
	}
	return payloads, nil
}

// hasOnlyLost reports whether a producer's window has a lost batch, and none that remains.
func hasOnlyLost(p *dedupe.ProducerState, loss raftlog.Loss) (lost bool) {
	for i := range p.Batches() {
		if _, _, base := p.Batch(i); loss.Skips(base) {
			lost = true
		} else if base >= loss.Kept().First {
			return false
		}
	}
	return lost
}

// selectProducers lists the producers that which selects, by ID, as an expire entry does.
func selectProducers(table *dedupe.Table, which func(*dedupe.ProducerState) bool) (list []dedupe.ExpiredProducer) {
	states, next := table.AppendProducerStates(nil, 0)
	for next != 0 {
		states, next = table.AppendProducerStates(states, next)
	}
	dedupe.SortProducerStates(states)
	for i := range states {
		if p := &states[i]; which(p) {
			list = append(list, dedupe.ExpiredProducer{ID: p.ID, Epoch: p.Epoch(), NextSequence: batch.AddSequence(p.LastSequence(), 1)})
		}
	}
	return list
}
