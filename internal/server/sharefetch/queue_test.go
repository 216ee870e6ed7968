package sharefetch_test

import (
	"crypto/sha256"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
)

// commitTime is how long a queue takes for a commit, unless a test changes that.
const commitTime = time.Millisecond

// queue runs the real rules of a leader on a fake partition, in virtual time. Groups start at
// offset 0.
type queue struct {
	*fakenode.Partition
	node *fakenode.Node

	turns, frames, joins atomic.Int64 // counts
	// fetchDelay makes the partition lose the race for a fetch.
	fetchDelay atomic.Int64

	mailbox sync.Mutex
	tasks   []func(now time.Time)

	// step guards the fields below.
	step        sync.Mutex
	leader      *sharequeue.Leader
	state       sharestate.State
	uncommitted []func(now time.Time)
	commitTime  time.Duration
	diskFull    bool
	joinErr     error
}

func newQueue(node *fakenode.Node, p *fakenode.Partition) *queue {
	q := &queue{Partition: p, node: node, commitTime: commitTime}
	q.lead()
	p.ShareQueue = q
	q.Changed()
	return q
}

func (q *queue) lead() {
	q.leader = sharequeue.NewLeader(sharequeue.Config{
		Partition: q, Host: q, Logger: slog.New(slog.DiscardHandler), State: &q.state, Log: q.log(),
	})
}

func (q *queue) log() sharequeue.Log {
	s := q.Status()
	return sharequeue.Log{Start: s.LogStart, LastStable: s.LastStable, HighWatermark: s.HighWatermark}
}

// do runs f in a step of the queue, and waits for all that follows at once.
func (q *queue) do(f func()) {
	q.Post(func(time.Time) { f() })
	synctest.Wait()
}

// reelect starts another leadership, and drops the frames in flight.
func (q *queue) reelect() {
	q.do(func() {
		q.leader.Close()
		q.uncommitted = nil
		q.lead()
	})
}

// locks returns the number of locked records.
func (q *queue) locks() (n int64) {
	synctest.Wait()
	q.do(func() {
		for _, p := range q.leader.Progress() {
			n += p.Locked
		}
	})
	return n
}

func (q *queue) Changed() {
	q.Post(func(now time.Time) {
		q.Watch(q)
		q.leader.Observe(now, q.log())
	})
}

// The methods of request.Shares.

func (q *queue) Fetch(a *sharequeue.Acknowledgment, f sharequeue.Fetch) {
	task := func(now time.Time) {
		if a != nil {
			q.leader.Acknowledge(now, *a)
		}
		q.leader.Fetch(now, f)
	}
	if delay := time.Duration(q.fetchDelay.Load()); delay > 0 {
		q.After(delay, func() { q.Post(task) })
		return
	}
	q.Post(task)
}

func (q *queue) Acknowledge(a sharequeue.Acknowledgment) {
	q.Post(func(now time.Time) { q.leader.Acknowledge(now, a) })
}

func (q *queue) Acquire(a sharequeue.Acquisition) {
	q.turns.Add(1)
	q.Post(func(now time.Time) { q.leader.Acquire(now, a) })
}

func (q *queue) EndSession(s sharequeue.Session) {
	q.Post(func(now time.Time) { q.leader.EndSession(now, s) })
}

func (q *queue) TurnBytes(turn share.Range, maxBytes int) (size int, _ error) {
	q.Mu.Lock()
	defer q.Mu.Unlock()

	for _, b := range q.Batches {
		switch h := b.Header; {
		case h.NextOffset() <= turn.First:
		case size > 0 && (h.BaseOffset >= turn.Next || size+h.Size > maxBytes):
			return size, nil
		default:
			size += h.Size
		}
	}
	return size, nil
}

// The methods of sharequeue.Partition.

func (q *queue) Committed() *sharestate.State    { return &q.state }
func (q *queue) MetadataStale() bool             { return false }
func (q *queue) ClaimSpace(int) bool             { return !q.diskFull }
func (q *queue) After(d time.Duration, f func()) { time.AfterFunc(d, f) }

func (q *queue) Propose(f sharestate.Frame, committed func(now time.Time)) {
	q.frames.Add(1)
	q.uncommitted = append(q.uncommitted, func(now time.Time) {
		q.state.Apply(f)
		committed(now)
	})

	proposer := q.leader
	q.After(q.commitTime, func() {
		q.Post(func(now time.Time) {
			if q.leader == proposer {
				commit := q.uncommitted[0]
				q.uncommitted = q.uncommitted[1:]
				commit(now)
			}
		})
	})
}

func (q *queue) Post(task func(now time.Time)) {
	q.mailbox.Lock()
	defer q.mailbox.Unlock()
	q.tasks = append(q.tasks, task)
	go q.runStep()
}

func (q *queue) runStep() {
	q.step.Lock()
	defer q.step.Unlock()

	q.mailbox.Lock()
	tasks := q.tasks
	q.tasks = nil
	q.mailbox.Unlock()

	for _, task := range tasks {
		task(time.Now())
	}
	q.leader.EndStep(time.Now())
}

// The methods of sharequeue.Host.

func (q *queue) Settings(group string, defaults settings.ShareDefaults) share.Settings {
	return share.ConfigOf(new(settings.Defaults()), q.node.Topics().ShareSettings(group, defaults)).Settings
}

func (q *queue) Join(group string, done func(share.Reported, error)) {
	q.joins.Add(1)
	id := sha256.Sum256([]byte(group))
	done(share.Reported{Position: share.Position{ID: share.StateID(id[:])}}, q.joinErr)
}

func (q *queue) Report(_ string, p share.Position, done func(share.Position, error)) { done(p, nil) }

func (q *queue) Park(_ string, p share.Position, done func(share.Position, bool, error)) {
	done(p, false, nil)
}

func (q *queue) Time() time.Time { return time.Now() }

func (q *queue) Budget() *sharequeue.Budget { return sharequeue.NewBudget(1<<20, 1<<30) }

func (q *queue) GroupsMax() int { return share.GroupsPerPartition }

func (q *queue) LogLimit(string, sharedlimit.Event) {}

func (q *queue) WriteDeadLetters(letters share.DeadLetters, done func(batch.Offset, error)) {
	done(letters.Records[len(letters.Records)-1].Next, nil)
}

func (q *queue) Count(string, share.Outcome, int64) {}
