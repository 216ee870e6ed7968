package sim

import (
	"fmt"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// txnEpochMax is the highest epoch that a client may get.
const txnEpochMax = math.MaxInt16 - 1

// txnModel compares the committed records of the coordinator with the partitions' committed
// entries, and both with what the clients were told. It checks that markers follow only a committed
// decision, that the coordinator lists every participant, and that each transaction is atomic.
type txnModel struct {
	world    *world
	ids      map[string]*txnID
	byNumber map[txn.Number]*transaction
	all      []*transaction
	pairs    map[txn.Pair]bool // that clients have received
	attempts []*txnAttempt
	sends    []*txnSend
}

// txnID is the committed state of a transactional ID.
type txnID struct {
	pair          txn.Pair
	ongoing, last *transaction
}

// transaction is a transaction that the coordinator has committed to its log.
type transaction struct {
	number       txn.Number
	pair         txn.Pair
	previous     *transaction     // of its ID, or nil
	participants []int32          // all that it has ever listed
	verdict      txnrules.Verdict // 0 while it is ongoing
	// ended has, by participant, the applied index of the leader that first acknowledged its
	// marker.
	ended map[int32]raftid.Index
	// lost means that the coordinator's log was lost before all markers were written. polluted
	// means that it has a delayed batch of an earlier transaction.
	lost, polluted bool
}

func newTxnModel(w *world) *txnModel {
	return &txnModel{world: w, ids: map[string]*txnID{}, byNumber: map[txn.Number]*transaction{}, pairs: map[txn.Pair]bool{}}
}

// complete reports whether all participants have acknowledged a marker. t may be nil.
func (t *transaction) complete() bool {
	return t == nil || t.verdict != 0 && len(t.ended) == len(t.participants)
}

// idRecord is what the model needs of a record. It is the zero value for a tombstone.
type idRecord struct {
	pair          txn.Pair
	ongoing, last listing
	verdict       txnrules.Verdict
}

// listing is a transaction in a record. Its number is 0 if there is none.
type listing struct {
	number       txn.Number
	participants []int32
}

// parseIDRecord follows docs/design/formats.md.
func parseIDRecord(value []byte) (r idRecord) {
	if value == nil {
		return r
	}
	b := kbin.Reader{Src: value}
	pair := func() txn.Pair { return txn.Pair{ID: batch.ProducerID(b.Int64()), Epoch: batch.Epoch(b.Int16())} }
	list := func() (l listing) {
		l.number, _ = txn.Number(b.Int64()), b.Int64()
		for range b.CompactArrayLen() {
			b.Uuid()
			l.participants = append(l.participants, b.Int32())
		}
		return l
	}
	_, flags := b.Int16(), b.Int8()
	r.pair, _, _, _, _, _ = pair(), pair(), b.Int32(), b.CompactString(), b.Uint32(), b.Int64()
	if flags&2 != 0 {
		r.ongoing = list()
	}
	if flags&4 != 0 {
		r.last, _, r.verdict = list(), pair(), txnrules.Verdict(b.Int8())
	}
	return r
}

// apply applies a committed record of the coordinator.
func (m *txnModel) apply(record txnrules.Record) error {
	id, r := string(record.Key[4:]), parseIDRecord(record.Value)
	m.world.trace.add(m.world.now, "%s is committed as %+v", id, r)
	before, after := m.ids[id], &txnID{pair: r.pair, last: m.byNumber[r.last.number]}
	if before == nil {
		before = &txnID{}
	}
	m.ids[id] = after

	// A join and an abort that have both waited for markers share a record.
	if after.last == nil && r.last.number != 0 {
		after.last = m.begin(r.last, before.pair, before.last)
	}
	if t := after.last; t != nil {
		if t.verdict != 0 && t.verdict != r.verdict {
			return fmt.Errorf("the outcome of transaction %x changes from %d to %d", t.number, t.verdict, r.verdict)
		}
		m.world.countIf(txnVerdicts[r.verdict], t.verdict == 0)
		t.verdict = r.verdict
	}
	if r.ongoing.number != 0 {
		if after.ongoing = m.byNumber[r.ongoing.number]; after.ongoing == nil {
			after.ongoing = m.begin(r.ongoing, r.pair, after.last)
			if len(r.last.participants) > 0 {
				return fmt.Errorf("transaction %x begins before the markers of %x are recorded", r.ongoing.number, r.last.number)
			}
		}
		if after.ongoing.verdict != 0 {
			return fmt.Errorf("transaction %x is ongoing again", r.ongoing.number)
		}
	}
	for _, t := range []*transaction{before.ongoing, before.last} {
		if err := t.checkListed(r); err != nil {
			return err
		}
	}
	if after.ongoing != nil {
		after.ongoing.participants = r.ongoing.participants
	}
	return nil
}

// begin adds a transaction that a record lists for the first time.
func (m *txnModel) begin(l listing, pair txn.Pair, previous *transaction) *transaction {
	t := &transaction{number: l.number, pair: pair, previous: previous, participants: l.participants, ended: map[int32]raftid.Index{}}
	m.byNumber[l.number] = t
	m.all = append(m.all, t)
	return t
}

// checkListed checks that a record lists the participants that lack the marker of t, which may be
// nil.
func (t *transaction) checkListed(r idRecord) error {
	if t == nil {
		return nil
	}
	for _, p := range t.participants {
		lists := func(l listing) bool { return l.number == t.number && slices.Contains(l.participants, p) }
		if t.ended[p] == 0 && !lists(r.ongoing) && !lists(r.last) {
			return fmt.Errorf("transaction %x is forgotten before partition %d has its marker", t.number, p)
		}
	}
	return nil
}

// forget applies the loss of the coordinator's log.
func (m *txnModel) forget() {
	clear(m.ids)
	for _, t := range m.all {
		t.lost = t.lost || !t.complete()
	}
}

// issue notes that a client has received a pair.
func (m *txnModel) issue(pair txn.Pair) error {
	if m.pairs[pair] || pair.Epoch > txnEpochMax || pair.Epoch < 0 {
		return fmt.Errorf("producer ID %x with epoch %d is invalid or was issued before", pair.ID, pair.Epoch)
	}
	m.pairs[pair] = true
	return nil
}

// checkDecided checks that a marker agrees with a committed decision.
func (m *txnModel) checkDecided(number txn.Number, commit bool) error {
	if t := m.byNumber[number]; t != nil && (t.verdict != 0 && commit == (t.verdict == txnrules.Committed) || t.lost && !commit) {
		return nil
	}
	return fmt.Errorf("marker with commit %t for transaction %x, which has no such committed decision", commit, number)
}

func (m *txnModel) hasMarker(number txn.Number, spec *groupSpec) bool {
	t := m.byNumber[number]
	return t != nil && t.ended[spec.id().Partition] != 0
}

// markerAcknowledged notes that a leader has acknowledged a marker. No later entry may belong to
// the transaction.
func (m *txnModel) markerAcknowledged(number txn.Number, leader *member) {
	t, l, applied := m.byNumber[number], leader.spec.ledger, leader.log.AppliedIndex()
	leader.compare(applied)
	if t == nil || m.hasMarker(number, leader.spec) {
		return
	}
	t.ended[leader.spec.id().Partition] = applied
	if open := l.txns.open[t.pair.ID]; open != nil && open.number == number && l.last() >= applied {
		m.world.fail("group %d: the marker of transaction %x is acknowledged, but that is still open", leader.spec.group, number)
	}
}

// checkEntry checks that the committed entry at an index may belong to a part.
func (m *txnModel) checkEntry(spec *groupSpec, i raftid.Index, p *part) error {
	t, partition := m.byNumber[p.number], spec.id().Partition
	switch {
	case t == nil || t.pair != p.Pair || !slices.Contains(t.participants, partition):
		return fmt.Errorf("the coordinator has not committed transaction %x with this producer and partition", p.number)
	case t.ended[partition] != 0 && i > t.ended[partition]:
		return fmt.Errorf("transaction %x is open after its marker was acknowledged at entry %d", p.number, t.ended[partition])
	case !t.previous.complete():
		return fmt.Errorf("transaction %x is open before %x has all its markers", p.number, t.previous.number)
	case p.marker >= 0:
		m.world.countIf(txnBeginsDeleted, p.first < spec.ledger.logStart)
		return m.checkDecided(p.number, p.commit)
	}
	return nil
}

// stored notes that a part has a client's batch at an offset.
//
// An old client's batch does not say which transaction it belongs to. A delayed one can therefore
// get into a later transaction of its epoch, but only if the client has given it up, or if the
// partition has expired the producer and so cannot recognize it.
func (m *txnModel) stored(s *txnSend, p *part, offset batch.Offset) error {
	switch own := s.attempt.number; {
	case own != 0 && own != p.number && (s.abandoned || s.spec.ledger.txns.removed[p.ID]):
		m.world.counts[txnBatchesStrayed]++
		m.byNumber[p.number].polluted = true
	case own != 0 && own != p.number:
		return fmt.Errorf("batch %d of transaction %x is stored in %x", s.index, own, p.number)
	case s.part != nil:
		return fmt.Errorf("batch %d is stored at the offsets %d and %d", s.index, s.offset, offset)
	default:
		s.part, s.offset = p, offset
	}
	return nil
}

// checkEnded returns an error while a transaction lacks its decision or a marker.
func (m *txnModel) checkEnded() error {
	for _, t := range m.all {
		if !t.lost && !t.complete() {
			return fmt.Errorf("transaction %x has the outcome %d, and %d of %d markers", t.number, t.verdict, len(t.ended), len(t.participants))
		}
	}
	return nil
}

// checkAttempts checks, after all transactions have ended, that each is atomic and agrees with what
// its client was told.
func (m *txnModel) checkAttempts() error {
	for _, a := range m.attempts {
		visible, excused := 0, false
		for _, s := range a.sends {
			switch t := m.byNumber[a.number]; {
			case t != nil && t.polluted: // a delayed batch may have taken the sequences of this one
				excused = true
			case s.acked && (s.part == nil || s.base >= 0 && s.base != s.offset):
				return fmt.Errorf("batch %d of %s was acknowledged at offset %d of group %d, but is not there", s.index, a.client.id, s.base, s.spec.group)
			}
			if s.part != nil {
				excused = excused || m.byNumber[s.part.number].lost
			}
			if s.part != nil && s.part.commit {
				visible++
			}
		}
		if visible > 0 && !a.mayCommit || !excused && (visible > 0 || a.committed) && visible < len(a.sends) {
			return fmt.Errorf("%d of the %d batches from %d on of %s are committed; commit possible %t, acknowledged %t",
				visible, len(a.sends), a.sends[0].index, a.client.id, a.mayCommit, a.committed)
		}
	}
	return nil
}
