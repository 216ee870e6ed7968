package coordinator

import (
	"cmp"

	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/coordination"
)

// Caller describes the sender of a request. Closing either channel cancels the wait, but not the
// request.
type Caller struct {
	// Principal becomes the owner of a group that the request makes grow; see store.Store.Owner.
	Principal         string
	Stopping, Aborted <-chan struct{}
	// Taken, if not nil, is called once the request's memory is no longer needed. The response may
	// take minutes longer during a rebalance.
	Taken func()
	// Large, if not nil, is called at most once, before a read gathers more than a few thousand
	// groups, members or offsets that the request does not name. It may block to limit memory, and
	// returns false to cancel the request.
	Large func() bool
	// Fence, if not nil, is called on the shard's goroutine before each step of a commit or a deletion
	// of offsets. If it returns false, the request fails with ErrNotCoordinator. It must not block.
	Fence func() bool
}

func (c Caller) cancel() coordination.Cancel { return coordination.Cancel{c.Stopping, c.Aborted} }

// handler executes a request on the shard's goroutine, and calls respond once, then or later.
type handler[A any] func(g *consumer.Groups, now store.Time, respond func(A))

// execute runs a request on its group's shard, as returned by find, and waits for the response.
func execute[A any](find func(string) (*shard, error), caller Caller, groupID string, needsReadIndex func(A) bool, handle handler[A]) (A, error) {
	s, err := find(groupID)
	if err != nil {
		return *new(A), err
	}
	return executeOn(s, caller, needsReadIndex, handle)
}

func executeOn[A any](s *shard, caller Caller, needsReadIndex func(A) bool, handle handler[A]) (A, error) {
	p, err := start(s, caller, needsReadIndex, handle)
	if err != nil {
		return *new(A), err
	}
	if caller.Taken != nil && p.Taken() == nil {
		caller.Taken()
	}
	return p.Await()
}

// start queues a request, as coordination.Start does.
func start[A any](s *shard, caller Caller, needsReadIndex func(A) bool, handle handler[A]) (coordination.Pending[A], error) {
	return coordination.Start(s.Shard, caller.cancel(), needsReadIndex, func(now coordination.Time, respond func(A)) {
		s.groups.SetCaller(caller.Principal)
		handle(s.groups, store.Time(now), respond)
		s.groups.SetCaller("")
	})
}

const (
	// stepItems is the number of groups, members or offsets that a shard handles for one request
	// before it serves others. Only the whole state of one group is never split.
	stepItems = 4096
	// gatheredMax limits the members and offsets that one request reads without naming them.
	gatheredMax = 1 << 20
)

// executeRows runs a request with n rows for one consumer group in steps. Each step handles the
// rows from first to next(first), and is committed before the next starts. The last one waits for a
// ReadIndex round if any step needs one.
func executeRows(s *shard, caller Caller, n int, next func(first int) int, needsReadIndex func(rowResults) bool,
	handle func(first, end int, respond func(rowResults)),
) ([]error, error) {
	rows := make([]error, 0, n)
	needed := false
	for {
		// The step has its own variables, because it may still run after a canceled wait.
		first := len(rows)
		end := next(first)
		neededEarlier := needed

		confirm := func(a rowResults) bool {
			return a.err != nil || end == n && (neededEarlier || needsReadIndex(a))
		}
		step := func(_ *consumer.Groups, _ store.Time, respond func(rowResults)) {
			if caller.Fence != nil && !caller.Fence() {
				respond(rowResults{err: ErrNotCoordinator})
				return
			}
			handle(first, end, respond)
		}
		a, err := executeOn(s, caller, confirm, step)
		if err = cmp.Or(err, a.err); err != nil {
			return nil, err
		}

		rows = append(rows, a.rows...)
		needed = needed || needsReadIndex(a)
		if end == n {
			return rows, nil
		}
	}
}

// Result is the outcome for one of the consumer groups of a request. Value is zero if Err is set.
type Result[V any] struct {
	Value V
	Err   error
}

// bulk is a request with items for any number of consumer groups. It needs one ReadIndex round per
// shard, all of which run at the same time, and no goroutine.
type bulk[I, V any] struct {
	items  []I
	writes bool
	group  func(I) string
	// cost returns the members and offsets that run will handle, and how many of them it will
	// return although the request does not name them.
	cost func(*shard, I) (handled, gathered int)
	run  func(*shard, I) (V, error)
}

// gathering counts what a request has read. large is set once Caller.Large has admitted it.
type gathering struct {
	count int
	large bool
}

// admit calls Caller.Large.
func (t *gathering) admit(caller Caller) error {
	if caller.Large != nil && !caller.Large() {
		return ErrNotCoordinator
	}
	t.large = true
	return nil
}

// execute returns one result per item.
func (b *bulk[I, V]) execute(c *Coordinator, caller Caller) []Result[V] {
	results := make([]Result[V], len(b.items))
	partitions := c.shards.Partitions()
	if partitions == 0 {
		for i := range results {
			results[i].Err = ErrNotCoordinator
		}
		return results
	}
	type part struct {
		indexes []int // into b.items
		last    coordination.Pending[bool]
		err     error
	}
	parts := make([]part, partitions)
	for i, item := range b.items {
		p := &parts[coordination.PartitionOf(b.group(item), len(parts))]
		p.indexes = append(p.indexes, i)
	}
	var total gathering
	for i := range parts {
		if p := &parts[i]; len(p.indexes) > 0 {
			var s *shard
			s, p.err = c.shards.FindPartition(int32(i))
			if p.err == nil {
				p.last, p.err = b.executeOn(s, caller, p.indexes, &total, results)
			}
		}
	}
	for _, p := range parts {
		if len(p.indexes) > 0 && p.err == nil {
			_, p.err = p.last.Await()
		}
		for i := 0; p.err != nil && i < len(p.indexes); i++ {
			results[p.indexes[i]] = Result[V]{Err: p.err}
		}
	}
	return results
}

// executeOn runs the items of one shard in steps and fills in their results. These are valid once
// the returned last step has its response.
func (b *bulk[I, V]) executeOn(s *shard, caller Caller, indexes []int, total *gathering, results []Result[V]) (last coordination.Pending[bool], err error) {
	for len(indexes) > 0 {
		if b.writes && s.c.shards.DiskFull() {
			return last, ErrDiskFull
		}
		// The step has its own variables, because it may still run after a canceled wait.
		rest, after := indexes, *total
		var done []Result[V]
		last, err = start(s, caller, func(isLast bool) bool { return isLast }, func(_ *consumer.Groups, _ store.Time, respond func(bool)) {
			done = b.step(s, rest, &after)
			respond(len(done) == len(rest))
		})
		if err == nil {
			err = last.Taken()
		}
		if err != nil {
			return last, err
		}
		for i, r := range done {
			results[indexes[i]] = r
		}
		*total, indexes = after, indexes[len(done):]
		switch {
		case len(done) == 0:
			err = total.admit(caller)
		case b.writes && len(indexes) > 0: // other groups would wait behind all the records
			_, err = last.Await()
		}
		if err != nil {
			return last, err
		}
	}
	return last, nil
}

// step runs the first items and returns their results. It returns none if the first item needs
// Caller.Large.
func (b *bulk[I, V]) step(s *shard, indexes []int, total *gathering) (done []Result[V]) {
	work := 0
	for _, i := range indexes {
		handled, gathered := b.cost(s, b.items[i])
		if work += 1 + handled; len(done) > 0 && work > stepItems || !total.large && total.count+gathered > stepItems {
			break
		}
		if gathered > 0 && total.count > 0 && total.count+gathered > gatheredMax {
			work -= handled
			done = append(done, Result[V]{Err: ErrResponseFull})
			continue
		}
		total.count += gathered
		value, err := b.run(s, b.items[i])
		done = append(done, Result[V]{value, err})
	}
	return done
}
