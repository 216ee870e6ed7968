package partition

import (
	"context"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Producers is the producer state of a partition. It is shared and must not be modified.
type Producers struct {
	List []dedupe.ProducerState // ascending by ID
	// LogTime is the partition's time in milliseconds, the reference for the clocks in List.
	LogTime int64
}

// producerScanner lists the producers on the loop goroutine, one chunk per turn, so that other work
// continues. One scan runs at a time, and all requests that arrive before it starts share it, so
// more requests add no work.
type producerScanner struct {
	mu   sync.Mutex
	busy bool          // a scan is running or posted
	next *producerScan // for requests since the current scan started, or nil

	// Owned by the loop goroutine.
	current *producerScan
	from    uint64
}

type producerScan struct {
	done      chan struct{} // closed when producers and err are set
	sort      sync.Once
	producers Producers
	err       error
}

// Producers returns each producer's state as of some time after the call, including all batches
// that this replica has applied before it. It fails with raftgroup.ErrOffline or ErrStopped, or the
// context's error.
func (r *Replica) Producers(ctx context.Context) (Producers, error) {
	if r.loop == nil {
		return Producers{}, r.offline()
	}
	l := r.scanner.join(r.Status().Producers, func() bool { return r.loop.Post(r.scanProducers) })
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

// join returns the next scan, or nil if the loop is closed. It preallocates the list, so that the
// loop does not have to.
func (s *producerScanner) join(producers int, post func() bool) *producerScan {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil && (s.busy || post()) {
		s.busy = true
		s.next = &producerScan{
			done:      make(chan struct{}),
			producers: Producers{List: make([]dedupe.ProducerState, 0, producers)},
		}
	}
	return s.next
}

// begin makes the next scan current. It returns false if there is none.
func (s *producerScanner) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current, s.next = s.next, nil
	s.busy = s.current != nil
	return s.busy
}

// scanProducers scans one chunk of producers on the loop goroutine.
func (r *Replica) scanProducers(now time.Time) {
	s := &r.scanner
	if s.current == nil && !s.begin() {
		return
	}
	l := s.current
	if r.sm.raft.Offline() != nil {
		l.err = r.sm.raft.OfflineError()
	} else {
		l.producers.List, s.from = r.sm.table.AppendProducerStates(l.producers.List, s.from)
	}
	if l.err != nil || s.from == 0 {
		l.producers.LogTime = r.sm.logTime(now)
		s.current, s.from = nil, 0
		close(l.done)
	}
	for !r.loop.Post(r.scanProducers) && (s.current != nil || s.begin()) {
		s.current.err = raftgroup.ErrStopped
		close(s.current.done)
		s.current = nil
	}
}
