package partition

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// This file passes the requests about idempotency keys to the loop goroutine.

// CheckKeys replies to the query of another partition of the topic. It does not block. It calls
// done once, on the loop goroutine or before it returns, and done must not block either. A slow
// disk can delay that without limit.
func (r *Replica) CheckKeys(q keyround.Query, done func(keyround.Reply)) {
	if reply := r.peekReply(&q); reply.OK {
		done(reply)
		return
	}
	r.inquire(keydedup.NewQuery(q, done))
}

// peekReply returns the reply to a query, or the zero Reply if that needs a turn of the loop.
func (r *Replica) peekReply(q *keyround.Query) (reply keyround.Reply) {
	if r.loop != nil && keydedup.MayPeek(q) {
		r.loop.Peek(func() { reply = r.sm.keys.PeekReply(q) })
	}
	return reply
}

// LookUpKey returns where a confirmed leader holds an idempotency key, or nil if it does not, as
// always with dedup.by=content. It waits while the key's batch is in flight. The errors are
// ErrNotEnoughReplicas, keydedup.ErrKeysBehind, the context's error, and those of package
// raftgroup.
func (r *Replica) LookUpKey(ctx context.Context, key []byte) (*keydedup.HeldKey, error) {
	var held *keydedup.HeldKey
	ended := make(chan error, 1)
	r.inquire(keydedup.NewLookup(ctx, key, func(found *keydedup.HeldKey, err error) {
		held = found
		ended <- err
	}))

	select {
	case err := <-ended:
		if errors.Is(err, keydedup.ErrUnreplicated) {
			return nil, ErrNotEnoughReplicas
		}
		return held, err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// inquire passes an inquiry to the loop goroutine, or fails it.
func (r *Replica) inquire(in *keydedup.Inquiry) {
	if r.loop == nil {
		in.Fail(r.offline())
		return
	}
	if r.postedInquiryBytes.Load() >= keydedup.MaxInquiryBytes {
		in.Fail(keydedup.ErrKeysBehind)
		return
	}

	r.postedInquiryBytes.Add(in.Bytes())
	posted := r.loop.Post(func(now time.Time) {
		r.postedInquiryBytes.Add(-in.Bytes())
		r.sm.raft.SetNow(now)
		if r.sm.keys == nil {
			in.Fail(cmp.Or(r.sm.raft.CheckReady(), keydedup.ErrSource))
		} else if err := r.sm.keys.Admit(now, in); err != nil {
			in.Fail(err)
		}
	})
	if !posted {
		r.postedInquiryBytes.Add(-in.Bytes())
		in.Fail(raftgroup.ErrStopped)
	}
}

var errCannotLearn = fmt.Errorf("%w: the partition cannot learn idempotency keys now", raftgroup.ErrNotLeader)

// LearnKeys makes a mirror's leader start to learn the keys of its records from an offset on, as
// far as dedup.keys.max allows. KeyCoverage shows the progress. It fails with
// raftgroup.ErrNotLeader unless fence returns true and the partition has KeyCoverage.Learns.
func (r *Replica) LearnKeys(ctx context.Context, from batch.Offset, fence Fence) error {
	if r.loop == nil {
		return r.offline()
	}

	rejection, err := raftgroup.Query(ctx, r.loop, func() error { return r.startLearning(from, fence) })
	if err != nil {
		return err
	}
	return rejection
}

func (r *Replica) startLearning(goal batch.Offset, fence Fence) error {
	sm := r.sm
	if err := sm.checkCanDecide(sm.host.MetadataStale()); err != nil {
		return err
	}
	if !fence() || !sm.keys.Learn(goal) {
		return errCannotLearn
	}
	return nil
}

// KeyCoverage says which applied records have their idempotency keys, and counts those from an
// offset on. The keys that the topic's settings end do not count, even before the log has those
// settings.
func (r *Replica) KeyCoverage(ctx context.Context, from batch.Offset) (wire.KeyCoverage, error) {
	if r.loop == nil {
		return wire.KeyCoverage{}, r.offline()
	}
	return raftgroup.Query(ctx, r.loop, func() wire.KeyCoverage { return r.sm.keyCoverage(from) })
}

func (sm *stateMachine) keyCoverage(from batch.Offset) wire.KeyCoverage {
	return keydedup.Coverage(keyPartition{sm}, sm.host, sm.keys.Applied(), sm.raft.Now(), from)
}

// keyStatus fills in the fields for idempotency keys.
func (sm *stateMachine) keyStatus(s *Status, now time.Time) {
	applied := sm.keys.Applied()
	s.KeysHeld = applied.Held()
	s.KeyScheme = applied.Scheme()
	s.KeyTotals = applied.Counts()
	s.keysRevision = applied.Revision()
	if applied.Learning() {
		s.KeysUnread = int64(max(applied.Floor()-sm.LogStart(), 0))
	}
	if s.Ready {
		s.KeyScheme = sm.keys.Pending().Scheme()
	}
	s.KeyWindow = applied.EffectiveWindow(sm.settings.Keys, sm.logTime(now))
}

// KeyBytes returns the size of the key runs in bytes, or 0 if the log failed to open.
func (r *Replica) KeyBytes() int64 {
	if r.prefix == nil {
		return 0
	}
	return r.prefix.Manifest().KeyBytes()
}

// unreadOffsets returns Status.KeysUnread for the latest settings, which the loop may not have
// seen.
func (s *Status) unreadOffsets(latest keyrules.Settings) int64 {
	if latest.AsksToLearn(s.keysRevision) {
		return int64(max(s.NextOffset-s.LogStart, 0))
	}
	return s.KeysUnread
}
