package partition

import (
	"context"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
)

// Shares is a replica's API for share groups. It is safe for concurrent use. Only the methods with a context
// block, so the caller must limit its requests in flight. One caller's requests are handled in call
// order. A replica that does not lead ends them with share.ErrNotLeader, possibly within the call.
type Shares struct{ r *Replica }

// Shares returns the replica's API for share groups.
func (r *Replica) Shares() Shares { return Shares{r} }

// Fetch is sharequeue.Leader.Fetch. If a is not nil, it is acknowledged first, and shares a frame with
// the records of a turn that follows at once. The caller must call EndSession later.
func (s Shares) Fetch(a *sharequeue.Acknowledgment, f sharequeue.Fetch) {
	s.r.postShareTask(func(now time.Time, l *sharequeue.Leader) {
		if a != nil {
			acknowledge(now, l, *a)
		}
		if l == nil {
			f.Offer(sharequeue.Offer{Err: share.ErrNotLeader})
			return
		}
		l.Fetch(now, f)
	})
}

// Acknowledge is sharequeue.Leader.Acknowledge.
func (s Shares) Acknowledge(a sharequeue.Acknowledgment) {
	s.r.postShareTask(func(now time.Time, l *sharequeue.Leader) { acknowledge(now, l, a) })
}

func acknowledge(now time.Time, l *sharequeue.Leader, a sharequeue.Acknowledgment) {
	if l == nil {
		a.Done(share.ErrNotLeader)
		return
	}
	l.Acknowledge(now, a)
}

// Acquire is sharequeue.Leader.Acquire.
func (s Shares) Acquire(a sharequeue.Acquisition) {
	s.r.postShareTask(func(now time.Time, l *sharequeue.Leader) {
		if l == nil {
			a.Done(nil, share.ErrNotLeader)
			return
		}
		l.Acquire(now, a)
	})
}

// EndSession is sharequeue.Leader.EndSession. It must be the session's last request.
func (s Shares) EndSession(session sharequeue.Session) {
	s.r.postShareTask(func(now time.Time, l *sharequeue.Leader) {
		if l != nil {
			l.EndSession(now, session)
		}
	})
}

// Maintain is sharequeue.Leader.Maintain. It does nothing unless the replica leads and has share
// groups, and does not wake a sleeping Raft group unless it has something to write.
func (s Shares) Maintain() {
	if status := s.r.Status(); !status.Ready || status.ShareGroups == 0 {
		return
	}

	s.r.postShareTask(func(now time.Time, l *sharequeue.Leader) {
		if l != nil {
			l.Maintain(now)
		}
	})
}

// Progress describes the partition's share groups, ascending by name. It fails with
// share.ErrNotLeader or the context's error. To exclude a deposed leader, call ReadIndex first.
func (s Shares) Progress(ctx context.Context) ([]share.Progress, error) {
	return askShareLeader(ctx, s.r, func(_ time.Time, l *sharequeue.Leader) []share.Progress { return l.Progress() })
}

// Export is sharequeue.Leader.Export, and otherwise like Progress.
func (s Shares) Export(ctx context.Context, group string) (share.Progress, error) {
	return askShareLeader(ctx, s.r, func(now time.Time, l *sharequeue.Leader) share.Progress { return l.Export(now, group) })
}

// Holds is sharequeue.Leader.Holds, and otherwise like Progress.
func (s Shares) Holds(ctx context.Context, group string, from batch.Offset, limit int) (share.Holds, error) {
	return askShareLeader(ctx, s.r, func(_ time.Time, l *sharequeue.Leader) share.Holds { return l.Holds(group, from, limit) })
}

// Resolve is sharequeue.Leader.Resolve, and waits for its result. After share.ErrNotLeader or the
// context's error, the resolution may still be applied. To exclude a deposed leader, call ReadIndex first.
func (s Shares) Resolve(ctx context.Context, r share.Resolution) ([]share.Resolved, error) {
	var resolved []share.Resolved
	done := make(chan error, 1)
	s.r.postShareTask(func(now time.Time, l *sharequeue.Leader) {
		if l == nil {
			done <- share.ErrNotLeader
			return
		}
		l.Resolve(now, r, func(results []share.Resolved, err error) {
			resolved = results
			done <- err
		})
	})

	select {
	case err := <-done:
		return resolved, err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// askShareLeader runs ask in the Leader's next step, and waits for its result.
func askShareLeader[T any](ctx context.Context, r *Replica, ask func(time.Time, *sharequeue.Leader) T) (none T, _ error) {
	result := make(chan T, 1)
	r.postShareTask(func(now time.Time, l *sharequeue.Leader) {
		if l != nil {
			result <- ask(now, l)
		}
		close(result)
	})

	select {
	case value, leads := <-result:
		if !leads {
			return none, share.ErrNotLeader
		}
		return value, nil
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
}

// TurnBytes returns the size of the whole batches that hold the offsets of a turn, up to maxBytes
// but at least that of the first. It fails like Read.
func (s Shares) TurnBytes(turn share.Range, maxBytes int) (int, error) {
	whole, err := s.r.available(turn.First, turn.Next, maxBytes)
	if err != nil || whole.Bytes >= maxBytes || whole.Bytes > 0 && !whole.More {
		return whole.Bytes, err
	}

	// The turn ends inside a batch, which that search has left out.
	last, err := s.r.Available(turn.Next-1, 0)
	if err != nil || whole.Bytes == 0 {
		return last.Bytes, err
	}
	return min(whole.Bytes+last.Bytes, maxBytes), nil
}

// shareTask is a request or a result for the Leader. l is nil unless the replica leads.
type shareTask func(now time.Time, l *sharequeue.Leader)

// shareMailbox collects the tasks for the next step, so that they share their frames.
type shareMailbox struct {
	mu    sync.Mutex
	tasks []shareTask
}

func (r *Replica) postShareTask(task shareTask) {
	box := &r.shareTasks
	box.mu.Lock()
	posted := len(box.tasks) > 0 || r.loop != nil && r.loop.Post(r.runShareStep)
	if posted {
		box.tasks = append(box.tasks, task)
	}
	box.mu.Unlock()

	if !posted {
		task(time.Time{}, nil)
	}
}

func (r *Replica) runShareStep(now time.Time) {
	box := &r.shareTasks
	box.mu.Lock()
	tasks := box.tasks
	box.tasks = nil
	box.mu.Unlock()

	sm := r.sm
	sm.raft.SetNow(now)
	if sm.shares.leader == nil && sm.raft.CheckReady() == nil {
		r.startShareLeader()
	}

	// A dropped proposal closes the Leader, and the remaining tasks then get nil.
	for _, task := range tasks {
		task(now, sm.shares.leader)
	}
	if sm.shares.leader != nil {
		sm.shares.leader.EndStep(now)
	}
}
