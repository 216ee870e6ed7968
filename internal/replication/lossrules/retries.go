package lossrules

import (
	"bytes"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// This file takes lost batches out of the producers' windows, so that their retries are not acknowledged.
//
// Suppose that a window has the batches A, B and C, and that A is lost. If the producer were only
// expired, a retry of B would be stored twice. So the expire entry is followed by a duplicates frame for
// each of B and C, which enters the batch into a new window with its original offset as the response.
// Every replica gets the same state from these entries.

// ForgetLost implements offlinelog.LossRules.
func (Rules) ForgetLost(snap snapshot.Snapshot, loss offlinelog.Loss, keyFloor batch.Offset, entries offlinelog.EntryWalk) ([]seglog.Entry, error) {
	s, err := load(snap)
	if err != nil {
		return nil, err
	}
	result, err := s.replayToEnd(loss, entries)
	if err != nil {
		return nil, err
	}

	if c, must := s.Keys.Forget(keyFloor); must {
		result = append(result, seglog.Entry{Kind: seglog.KindKeySettings, Data: c.AppendTo(nil)})
	}

	var forgotten []dedupe.ExpiredProducer
	for _, p := range producers(s.table) {
		switch frames, changes := s.remainingWindow(&p, loss); {
		case len(frames) > 0:
			result = append(append(result, expireEntry(expired(&p))), frames...)
		case changes:
			forgotten = append(forgotten, expired(&p))
		}
	}
	for some := range slices.Chunk(forgotten, dedupe.MaxExpiredPerEntry) {
		result = append(result, expireEntry(some...))
	}
	return result, nil
}

// replayToEnd applies the entries. If a crash has cut off the frames that follow an expire entry of
// ForgetLost, it applies the missing ones too, and returns them.
func (s *state) replayToEnd(loss offlinelog.Loss, entries offlinelog.EntryWalk) (missing []seglog.Entry, err error) {
	err = entries(func(e seglog.Entry, h batch.Header) error {
		switch {
		case e.Kind == seglog.KindExpire:
			missing = s.framesAfter(e, loss)
		case e.Kind == seglog.KindDuplicates && len(missing) > 0 && bytes.Equal(e.Data, missing[0].Data):
			missing = missing[1:]
		case e.Kind.IsProduced() || e.Kind == seglog.KindEmpty: // the replica has run since
			missing = nil
		}
		return s.Apply(e, h)
	})
	for i := 0; err == nil && i < len(missing); i++ {
		err = s.Apply(missing[i], batch.Header{})
	}
	return missing, err
}

// framesAfter returns the frames that ForgetLost would put after an expire entry that is not applied yet.
func (s *state) framesAfter(expire seglog.Entry, loss offlinelog.Loss) (frames []seglog.Entry) {
	if list, _ := dedupe.ParseExpired(expire.Data); len(list) == 1 {
		if p, ok := s.table.ProducerStateBelow(list[0].ID, math.MaxInt64); ok && expired(&p) == list[0] {
			frames, _ = s.remainingWindow(&p, loss)
		}
	}
	return frames
}

// remainingWindow reports whether the loss changes a producer's window, and then returns the frames for
// the new one. A window has no gaps, so it gets the newest consecutive batches that remain. The window
// stays as it is if frames cannot express them.
func (s *state) remainingWindow(p *dedupe.ProducerState, loss offlinelog.Loss) (frames []seglog.Entry, changes bool) {
	expressible, complete := true, false
	for i := p.Batches() - 1; i >= 0 && !complete; i-- {
		frame, lost := s.batchOf(p, i, loss)
		if lost {
			changes, complete = true, len(frames) > 0
			continue
		}
		expressible = expressible && s.table.Rules() >= dedupe.Rules2 && frame.LastDelta() < keyrules.MaxKeysPerBatch
		frames = slices.Insert(frames, 0, seglog.Entry{Kind: seglog.KindDuplicates, Data: frame.AppendTo(nil)})
	}
	if !changes || !expressible {
		return nil, false
	}
	return frames, true
}

// batchOf returns the identity and the response of batch i of a window, and whether it is lost. Without
// idempotency keys, a batch that the window has as dropped is a stored one that a frame has entered again.
func (s *state) batchOf(p *dedupe.ProducerState, i int, loss offlinelog.Loss) (frame keyrules.Duplicates, lost bool) {
	first, last, base := p.Batch(i)
	frame.Identity = batch.Identity{ID: p.ID, Epoch: p.Epoch(), First: first, Last: last}
	frame.Response = p.Decide(frame.Identity).Base
	return frame, isLost(frame, base < 0 && s.Keys.Enabled(), loss)
}

// isLost reports whether the response to a batch names a lost record. One without offsets never does.
//
// The originals of a dropped batch can be lost in part. A stored batch is lost as a whole, so only its first
// offset from the log start on counts: a gap may cover the end that compaction had removed from it.
func isLost(frame keyrules.Duplicates, dropped bool, loss offlinelog.Loss) bool {
	offsets := offlinelog.OffsetRange{First: max(frame.Response, loss.Head.First), Next: frame.Response + frame.LastDelta() + 1}
	if !dropped {
		offsets.Next = min(offsets.Next, offsets.First+1)
	}
	return loss.Skips(offsets)
}

func expireEntry(list ...dedupe.ExpiredProducer) seglog.Entry {
	return seglog.Entry{Kind: seglog.KindExpire, Data: dedupe.AppendExpired(nil, list)}
}
