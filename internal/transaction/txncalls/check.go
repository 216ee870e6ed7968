package txncalls

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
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

	if _, running := s.checks[p]; !running {
		s.calls.Go(func() { s.runChecks(p) }) // if it is too early, Start does this
	}
	s.checks[p] = true
}

// OrphansAborted returns how many transactions this node has aborted in a participant because no
// coordinator knew them.
func (s *Service) OrphansAborted() int64 { return s.orphansAborted.Load() }

func (s *Service) runScans() { workqueue.Repeat(s.calls.Running(), scanInterval, nil, s.scan) }

// scan requests a check of each partition that this node leads and that has open transactions.
func (s *Service) scan() {
	view := s.parts.Node.Topics()
	if _, exists := view.ByName(metadata.TransactionsTopic); !exists {
		return
	}

	for _, t := range view.All() {
		for i := range int32(len(t.Partitions)) {
			p := txn.Participant{Topic: t.ID, Partition: i}
			if s.parts.Participants.HasOpen(p) {
				s.Check(p)
			}
		}
	}
}

// runChecks checks a partition for as long as that is due. Each partition has its own goroutine, so
// one that hangs delays no other.
func (s *Service) runChecks(p txn.Participant) {
	for s.takeCheck(p) {
		pause := backoffMin
		for s.check(p) != nil {
			if !delay.Sleep(s.calls.Running(), pause) {
				return
			}
			pause = delay.NextBackoff(pause, backoffMin, backoffMax)

			if s.hub.Leader(partitionID(p)).Node != s.hub.Self() {
				break // the next leader checks
			}
		}
	}
}

// takeCheck reports whether a check is due. If not, the caller must end.
func (s *Service) takeCheck(p txn.Participant) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if due := s.checks[p]; !due || s.calls.Running().Err() != nil {
		delete(s.checks, p)
		return false
	}

	// The entry stays, so that a request during the check starts no second goroutine.
	s.checks[p] = false
	return true
}

// check asks the coordinators about a partition's open transactions, and returns the first error.
func (s *Service) check(p txn.Participant) error {
	open, err := s.openTransactions(p)

	byCoordinator := map[int32][]txn.Open{}
	for _, o := range open {
		byCoordinator[o.Coordinator] = append(byCoordinator[o.Coordinator], o)
	}

	// An unavailable coordinator must not keep the transactions of the others open.
	for _, coordinator := range slices.Sorted(maps.Keys(byCoordinator)) {
		for some := range slices.Chunk(byCoordinator[coordinator], numbersMax) {
			err = cmp.Or(err, s.settle(p, coordinator, some))
		}
	}
	return err
}

func (s *Service) openTransactions(p txn.Participant) ([]txn.Open, error) {
	ctx, cancel := s.calls.WithTimeout(s.calls.Running())
	defer cancel()
	return s.parts.Participants.OpenTransactions(ctx, p)
}

// settle ends those open transactions of one coordinator that are not ongoing.
func (s *Service) settle(p txn.Participant, coordinator int32, open []txn.Open) error {
	outcomes, err := s.outcomes(coordinator, open)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(outcomes, func(o txn.Outcome) bool { return o != txn.Ongoing }) {
		return nil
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

		marker := txn.Marker{ProducerID: o.ID, Number: o.Number, Commit: outcomes[i] == txn.Committed}
		if err := s.writeMarker(p, marker); err != nil {
			return err
		}
		if outcomes[i] == txn.Unknown {
			s.reportOrphan(p, o)
		}
	}
	return nil
}

func (s *Service) reportOrphan(p txn.Participant, o txn.Open) {
	t, exists := s.parts.Node.Topics().ByID(p.Topic)
	if !exists { // a marker for a deleted topic succeeds without aborting anything
		return
	}

	s.orphansAborted.Add(1)
	s.parts.Node.Events().Warn("aborted an open transaction that no coordinator knows",
		"topic", t.Name, "partition", p.Partition, "producer_id", int64(o.ID), "first_offset", int64(o.FirstOffset))
}

// outcomes asks a coordinator about transactions. All are unknown if there is no such coordinator.
func (s *Service) outcomes(coordinator int32, open []txn.Open) ([]txn.Outcome, error) {
	unknown := slices.Repeat([]txn.Outcome{txn.Unknown}, len(open))
	if coordinator < 0 { // the begin frame that named it is lost
		return unknown, nil
	}

	ctx, cancel := s.calls.WithTimeout(s.calls.Running())
	defer cancel()

	topic, err := s.findCoordinators(ctx)
	if err != nil {
		return nil, err
	}
	if topic == nil || int(coordinator) >= len(topic.Partitions) { // a recovery of the metadata has lost it
		return unknown, nil
	}

	q := request{op: opOutcomes, to: txn.Participant{Topic: topic.ID, Partition: coordinator}}
	for _, o := range open {
		q.numbers = append(q.numbers, o.Number)
	}
	r, err := s.calls.Call(ctx, q)
	return r.outcomes, err
}
