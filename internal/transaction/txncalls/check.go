package txncalls

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// A coordinator sends markers until each participant has one, and then forgets the transaction. If
// either side later loses data, by a recovery or a restore, a transaction can be open in a
// participant that no coordinator will send a marker to. It would hold back read_committed
// consumers forever. So a leader checks its open transactions with their coordinators. It writes
// the marker of a decided one, and aborts an orphan, which is one that its coordinator does not
// know.

const (
	scanInterval = 30 * time.Second
	// A failed check is repeated after a pause that doubles from backoffMin to backoffMax.
	backoffMin, backoffMax = 50 * time.Millisecond, time.Second
)

// Check has the open transactions of a local partition checked soon, and again until that succeeds
// or the node no longer leads it. Requests for one partition are combined. It may be called before
// Start.
func (s *Service) Check(p txn.Participant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, running := s.checks[p]; !running && s.started {
		s.tasks.Go(func() { s.runChecks(p) })
	}
	s.checks[p] = true
}

// OrphansAborted returns how many transactions this node has aborted in a participant because no
// coordinator knew them.
func (s *Service) OrphansAborted() int64 { return s.orphansAborted.Load() }

func (s *Service) runScans() {
	workqueue.Repeat(s.running, scanInterval, nil, func() {
		view := s.parts.Node.Topics()
		if _, exists := view.ByName(metadata.TransactionsTopic); !exists {
			return
		}
		for _, t := range view.All() {
			for i := range int32(len(t.Partitions)) {
				if p := (txn.Participant{Topic: t.ID, Partition: i}); s.parts.Participants.HasOpen(p) {
					s.Check(p)
				}
			}
		}
	})
}

// runChecks checks a partition for as long as that is due. Each partition has its own goroutine, so
// one that hangs delays no other.
func (s *Service) runChecks(p txn.Participant) {
	for s.takeCheck(p) {
		for pause := backoffMin; s.check(p) != nil; pause = min(2*pause, backoffMax) {
			select {
			case <-s.running.Done():
				return
			case <-time.After(pause):
			}
			if s.leaderOf(p).node != s.parts.Node.NodeID() {
				break // the next leader checks
			}
		}
	}
}

// takeCheck reports whether a check is due. If not, the caller must end.
func (s *Service) takeCheck(p txn.Participant) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.checks[p] || !s.started {
		delete(s.checks, p)
		return false
	}
	s.checks[p] = false
	return true
}

// check returns the first error, but goes on with the other coordinators after one.
func (s *Service) check(p txn.Participant) error {
	open, err := s.openTransactions(p)
	byCoordinator := map[int32][]txn.Open{}
	for _, o := range open {
		byCoordinator[o.Coordinator] = append(byCoordinator[o.Coordinator], o)
	}
	for _, coordinator := range slices.Sorted(maps.Keys(byCoordinator)) {
		for some := range slices.Chunk(byCoordinator[coordinator], numbersMax) {
			err = cmp.Or(err, s.settle(p, coordinator, some))
		}
	}
	return err
}

func (s *Service) openTransactions(p txn.Participant) ([]txn.Open, error) {
	ctx, cancel := context.WithTimeoutCause(s.running, callTimeout, errTimeout)
	defer cancel()
	return s.parts.Participants.OpenTransactions(ctx, p)
}

// settle ends those open transactions of one coordinator that are not ongoing.
func (s *Service) settle(p txn.Participant, coordinator int32, open []txn.Open) error {
	outcomes, err := s.outcomes(coordinator, open)
	if err != nil || !slices.ContainsFunc(outcomes, func(o txn.Outcome) bool { return o != txn.Ongoing }) {
		return err
	}
	// A transaction that has ended normally since it was listed is unknown too, but no orphan.
	current, err := s.openTransactions(p)
	if err != nil {
		return err
	}
	stillOpen := make(map[txn.Open]bool, len(current))
	for _, o := range current {
		stillOpen[txn.Open{Pair: o.Pair, Ref: o.Ref}] = true
	}
	for i, o := range open {
		if outcomes[i] == txn.Ongoing || !stillOpen[txn.Open{Pair: o.Pair, Ref: o.Ref}] {
			continue
		}
		if err := s.writeMarker(p, txn.Marker{ProducerID: o.ID, Number: o.Number, Commit: outcomes[i] == txn.Committed}); err != nil {
			return err
		}
		if t, exists := s.parts.Node.Topics().ByID(p.Topic); exists && outcomes[i] == txn.Unknown {
			s.orphansAborted.Add(1)
			s.parts.Node.Events().Warn("aborted an open transaction that no coordinator knows",
				"topic", t.Name, "partition", p.Partition, "producer_id", int64(o.ID), "first_offset", int64(o.FirstOffset))
		}
	}
	return nil
}

// outcomes asks a coordinator about transactions. All are unknown if there is no such coordinator.
func (s *Service) outcomes(coordinator int32, open []txn.Open) ([]txn.Outcome, error) {
	unknown := slices.Repeat([]txn.Outcome{txn.Unknown}, len(open))
	if coordinator < 0 {
		return unknown, nil
	}
	ctx, cancel := context.WithTimeoutCause(s.running, callTimeout, errTimeout)
	defer cancel()
	t, err := s.findCoordinators(ctx)
	switch {
	case err != nil:
		return nil, err
	case t == nil || int(coordinator) >= len(t.Partitions): // a recovery of the metadata has lost it
		return unknown, nil
	}
	q := request{kind: kindOutcomes, to: txn.Participant{Topic: t.ID, Partition: coordinator}}
	for _, o := range open {
		q.numbers = append(q.numbers, o.Number)
	}
	r := s.call(ctx, q)
	return r.outcomes, r.err
}
