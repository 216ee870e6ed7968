package partition

import (
	"cmp"
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file tells a recovery which idempotency keys a replica has. It needs no leader, and so says
// only what this replica has stored.

// surveyReadBytes is the size of one read of the log.
const surveyReadBytes = 1 << 20

// EachUnappliedKey calls visit with the offset and the idempotency key of each record from an offset
// on that the replica has stored but not applied, until visit returns false. The key is valid only
// during the call.
func (r *Replica) EachUnappliedKey(ctx context.Context, from batch.Offset, visit func(batch.Offset, []byte) bool) error {
	var scheme *keyrules.Scheme
	var next raftid.Index
	err := r.inspect(ctx, func(sm *stateMachine) {
		// The settings entry may be unapplied too, and reading a key needs no secret.
		scheme = keyrules.NewScheme(sm.settings.Keys, keyrules.Secret{})
		next = sm.raft.Applied() + 1
	})
	if err != nil || scheme == nil {
		return cmp.Or(err, keydedup.ErrSource)
	}

	more := true
	visitRecord := func(offset batch.Offset, key []byte) {
		more = more && (offset < from || visit(offset, key))
	}
	for end := r.log.LastIndex() + 1; more && next < end; {
		entries, err := r.log.Entries(next, end, surveyReadBytes)
		if err = cmp.Or(err, context.Cause(ctx)); err != nil {
			return err
		}
		next += raftid.Index(len(entries))

		for _, e := range entries {
			h, ok := batch.ParseHeader(e.Data)
			if e.Kind != seglog.KindBatch || !ok || h.NextOffset() <= from {
				continue
			}
			if err := scheme.EachStoredKey(r.host.KeyCodecs(), e.Data, h, visitRecord); err != nil {
				return err
			}
		}
	}
	return nil
}

// FindAppliedKeys returns the offset at which the replica's applied state holds each idempotency
// key, or keydedup.NoOffset.
func (r *Replica) FindAppliedKeys(ctx context.Context, keys [][]byte) ([]batch.Offset, error) {
	return keydedup.FindApplied(keys, func(read func(*keydedup.State)) error {
		return r.inspect(ctx, func(sm *stateMachine) { read(sm.keys) })
	})
}

// inspect calls read on the loop goroutine, and waits for it. After an error read may still run, so
// the caller must not use what it writes.
func (r *Replica) inspect(ctx context.Context, read func(*stateMachine)) error {
	if r.Segments() == nil {
		return raftgroup.ErrStopped
	}

	done := make(chan struct{})
	posted := r.loop.Post(func(time.Time) {
		read(r.sm)
		close(done)
	})
	if !posted {
		return raftgroup.ErrStopped
	}

	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
