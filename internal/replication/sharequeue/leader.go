package sharequeue

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// Leader serves the share groups of a partition during one leadership. It works in steps: any number
// of requests and posted tasks, and then EndStep. It is not safe for concurrent use.
type Leader struct {
	partition Partition
	host      Host
	budget    *Budget
	logger    *slog.Logger
	log       Log

	queues []*queue // ascending by name
	// touched has the queues that take part in the current step.
	touched []*queue
	closed  bool
}

// NewLeader returns a Leader without sessions, so all unfinished records are available.
func NewLeader(cfg Config) *Leader {
	l := &Leader{partition: cfg.Partition, host: cfg.Host, budget: cfg.Host.Budget(), logger: cfg.Logger, log: cfg.Log}
	for _, g := range cfg.State.Groups() {
		l.queues = append(l.queues, newQueue(l, g.Name, g.Clone()))
	}
	return l
}

// Fetch lets a fetch wait for its turn.
func (l *Leader) Fetch(now time.Time, f Fetch) {
	q := l.touch(now, f.Group)
	q.calls.place.principal = f.Principal
	q.wait(now, f)
}

// Acquire locks records, and ends the session's turn.
func (l *Leader) Acquire(now time.Time, a Acquisition) { l.touch(now, a.Group).acquire(now, a) }

// Acknowledge applies a request's acknowledgments.
func (l *Leader) Acknowledge(now time.Time, a Acknowledgment) {
	l.touch(now, a.Group).acknowledge(now, a)
}

// EndSession returns a session's records, as if their locks had expired, and forgets the session.
func (l *Leader) EndSession(now time.Time, s Session) { l.touch(now, s.Group).endSession(now, s.ID) }

// Maintain has every group report to its coordinator, and finish the records that need no member.
func (l *Leader) Maintain(now time.Time) {
	for _, q := range l.queues {
		q.touch(now)
		q.calls.reportDue = true
		q.letters.due = true
	}
}

// EndStep starts the work that the step has made due, and proposes its frames.
func (l *Leader) EndStep(now time.Time) {
	for _, q := range l.touched {
		if !l.closed {
			q.endStep(now)
		}
	}

	if slices.ContainsFunc(l.touched, (*queue).unused) {
		l.queues = slices.DeleteFunc(l.queues, (*queue).unused)
	}
	clear(l.touched)
	l.touched = l.touched[:0]
}

// Observe tells the Leader what fetches can read from now on. It is called between steps.
func (l *Leader) Observe(now time.Time, log Log) {
	grown := log.HighWatermark != l.log.HighWatermark || log.LastStable != l.log.LastStable
	l.log = log
	if !grown {
		return
	}

	for _, q := range l.queues {
		q.offerTurn(now)
	}
}

// Close ends all waiting requests with share.ErrNotLeader. No other method may be called afterward.
func (l *Leader) Close() {
	l.closed = true
	for _, q := range l.queues {
		q.rejectFetches(share.ErrNotLeader)
		q.frames.abandon()
		q.dropLocks()
		q.dropCursors()
		q.charge(0)
	}
}

// Progress describes the groups of the committed state, ascending by name.
func (l *Leader) Progress() (all []share.Progress) {
	for _, g := range l.partition.Committed().Groups() {
		all = append(all, l.progressOf(g))
	}
	return all
}

// Export describes one group of the committed state, with its Deliveries. The result is zero if the
// group has no state.
func (l *Leader) Export(now time.Time, group string) share.Progress {
	g := l.committedGroup(group)
	if g == nil {
		return share.Progress{}
	}

	p := l.progressOf(g)
	p.Deliveries = g.Deliveries(p.Start)

	// An earlier leader may have written a dead letter without finishing its record. Only this cluster
	// would recognize a second one, so that must not wait for Maintain.
	if p.DeadLetters > 0 {
		l.touch(now, group)
	}
	return p
}

// committedGroup returns a group's committed state, or nil.
func (l *Leader) committedGroup(name string) *sharestate.Group {
	for _, g := range l.partition.Committed().Groups() {
		if g.Name == name {
			return g
		}
	}
	return nil
}

func (l *Leader) progressOf(g *sharestate.Group) share.Progress {
	p := share.Progress{Group: g.Name, Position: g.Position()}
	p.Lag, p.DeadLetters = g.Backlog(l.log.offsets(), l.log.Gaps)
	p.Held, p.Blocked = g.Holds(l.log.offsets())
	if at, found := l.search(g.Name); found {
		q := l.queues[at]
		p.Delayed = int64(q.pool.delays.Len())
		p.Locked = q.locks.Offsets()
		p.Stop = q.stop()
	}

	// Records that retention has passed are finished soon, unless they have failed or others wait for them.
	p.Start = max(p.Start, l.log.Start)
	for span := range g.Unfinished(share.Range{Next: l.log.Start}) {
		if span.Value.Status != sharestate.Open || span.Value.Last > 0 {
			p.Start = span.First
			break
		}
	}
	return p
}

// records returns how many offsets of r are not known to be gaps.
func (l *Leader) records(r share.Range) int64 {
	if r.Len() == 0 {
		return 0
	}
	return l.log.Gaps.Records(r.First, r.Next)
}

// touch returns a group's queue, which it creates if necessary, and adds it to the step.
func (l *Leader) touch(now time.Time, group string) *queue {
	at, found := l.search(group)
	if !found {
		l.queues = slices.Insert(l.queues, at, newQueue(l, group, nil))
	}

	q := l.queues[at]
	q.touch(now)
	return q
}

func (l *Leader) search(group string) (at int, found bool) {
	return slices.BinarySearchFunc(l.queues, group, func(q *queue, name string) int { return cmp.Compare(q.name, name) })
}
