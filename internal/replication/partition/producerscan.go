package partition

import (
	"context"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Producers is what a partition remembers of its producers. Nobody may change it: others have it too.
type Producers struct {
	List []dedupe.ProducerState // ascending by id
	// LogTime is the partition's time in milliseconds, with which the clocks in the list are to be compared.
	LogTime int64
}

// survey has the loop look at all producers, a part of them a turn, so that it goes on meanwhile with what it has to do. One look
// is taken at a time, and all who ask before it begins share it: however many ask, it does not become more.
type producerScanner struct {
	mu   sync.Mutex
	busy bool          // the loop looks, or is going to
	next *producerScan // for those who have asked since it began; nil: nobody

	// Of the loop.
	current *producerScan
	from    uint64
}

type producerScan struct {
	done      chan struct{} // closed when the rest is there
	sort      sync.Once
	producers Producers
	err       error
}

// Producers returns what the partition remembers of its producers, each as it was at a moment after the call, all batches
// counted in that were committed before. Errors: ErrNotLeader, ErrOffline, ErrStopped, and that of a ctx that ends first.
func (p *Replica) Producers(ctx context.Context) (Producers, error) {
	if p.loop == nil {
		return Producers{}, p.offline()
	}
	l := p.scanner.join(p.Status().Producers, func() bool { return p.loop.Post(p.scanProducers) })
	if l == nil {
		return Producers{}, raftgroup.ErrStopped
	}
	select {
	case <-l.done:
	case <-ctx.Done():
		return Producers{}, context.Cause(ctx)
	}
	if l.err != nil {
		return Producers{}, l.err
	}
	l.sort.Do(func() { dedupe.SortProducerStates(l.producers.List) })
	return l.producers, nil
}

// join returns the next look, which has room for so many producers, so that the loop need not make it; nil: the loop takes
// none any more.
func (s *producerScanner) join(producers int, post func() bool) *producerScan {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil && (s.busy || post()) {
		s.busy, s.next = true, &producerScan{done: make(chan struct{}), producers: Producers{List: make([]dedupe.ProducerState, 0, producers)}}
	}
	return s.next
}

// begin makes the next look the current one; false: there is none.
func (s *producerScanner) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current, s.next = s.next, nil
	s.busy = s.current != nil
	return s.busy
}

// look looks at a part of the producers, in the loop.
func (p *Replica) scanProducers(now time.Time) {
	s := &p.scanner
	if s.current == nil && !s.begin() {
		return
	}
	l := s.current
	if l.err = p.sm.CheckReady(); l.err == nil {
		l.producers.List, s.from = p.sm.table.AppendProducerStates(l.producers.List, s.from)
	}
	if l.err != nil || s.from == 0 {
		l.producers.LogTime = p.sm.logTime(now)
		s.current, s.from = nil, 0
		close(l.done)
	}
	for !p.loop.Post(p.scanProducers) && (s.current != nil || s.begin()) {
		s.current.err = raftgroup.ErrStopped
		close(s.current.done)
		s.current = nil
	}
}
