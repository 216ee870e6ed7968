package store

import (
	"cmp"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// transaction is a transaction that has pending offsets in this partition. It has no record of its
// own, and is open exactly while it has any.
type transaction struct {
	txn.Open
	// id is the transactional ID for which the transaction coordinator has confirmed the producer.
	// It is not stored, and empty until the first commit after a replay.
	id      string
	offsets map[*pendingOffset]struct{}
	group   string // of its first offset, for which its own memory counts
}

// pendingOffset is an offset that is committed if its transaction is.
//
// Of two offsets for a partition, the one that was sent last wins, whichever transaction ends
// first. Suppose that transaction A sends offset 10, and then B sends 20. If A commits first, B's
// offset stays pending and may replace 10. If B commits first, that deletes A's offset. A rewritten
// log does not keep the order of the records, so each has a counter.
type pendingOffset struct {
	Commit
	group   *group
	owner   *transaction
	counter int64
}

const (
	// pendingPerPartitionMax limits the transactions with a pending offset for one partition of one
	// group. Consumers that share a group have one, or a few after a rebalance.
	pendingPerPartitionMax = 1024
	// The approximate memory of a transaction and of a pending offset, beyond the records.
	transactionMemory, pendingMemory = 400, 200
)

// TxnCommit is the transaction of a TxnOffsetCommit, as its coordinator has confirmed it.
type TxnCommit struct {
	TransactionalID string // not empty
	txn.Pair
	txn.Ref
}

// Joined returns the open transaction of a producer, if the transaction coordinator has confirmed
// it for this transactional ID and pair since the replay.
func (s *Store) Joined(transactionalID string, producer txn.Pair) (TxnCommit, bool) {
	for _, t := range s.transactions[producer.ID] {
		if t.id != "" && t.id == transactionalID && t.Pair == producer {
			return TxnCommit{TransactionalID: t.id, Pair: t.Pair, Ref: t.Ref}, true
		}
	}
	return TxnCommit{}, false
}

// HasOtherTransaction reports whether the producer ID has an open transaction besides t.
func (s *Store) HasOtherTransaction(t TxnCommit) bool {
	return slices.ContainsFunc(s.transactions[t.ID], func(open *transaction) bool { return open.Number != t.Number })
}

// CommitPending handles TxnOffsetCommit. It is like Commit, but accepts a non-member in any group,
// and returns ErrGroupNotFound for a member of an unknown one.
func (s *Store) CommitPending(now Time, m Membership, t TxnCommit, offsets []Commit) []error {
	m.Transactional = true
	return s.commitEach(now, m, offsets, func(c Commit) error {
		if !s.canStorePending(m.Group, c.Partition) {
			return ErrStateLimit
		}

		s.counter++
		p := s.putPending(m.Group, txn.Open{Pair: t.Pair, Ref: t.Ref}, c, s.counter)

		// With the transactional ID, the transaction's further commits need no join.
		s.Account(p.owner.group, 0, len(t.TransactionalID)-len(p.owner.id))
		p.owner.id = t.TransactionalID

		s.Write(p.record())
		return nil
	})
}

// canStorePending reports whether a pending offset fits the limits. Above the soft limit, groups
// keep working on the partitions for which they have an offset.
func (s *Store) canStorePending(group string, p Partition) bool {
	limit := int64(softLimitBytes)
	if gr := s.groups[group]; gr != nil {
		if _, committed := gr.offsets[p.Topic][p.Index]; committed {
			limit = StateBytesMax
		}
		if len(gr.pending[p]) >= pendingPerPartitionMax {
			return false
		}
	}
	return s.fits(group, limit)
}

// IsOpen reports whether a marker's transaction has pending offsets.
func (s *Store) IsOpen(m txn.Marker) bool {
	return s.transaction(m.ProducerID, m.Number) != nil
}

// EndTransaction applies a marker, and does nothing unless its transaction is open. The limits do
// not apply, since the state only shrinks.
func (s *Store) EndTransaction(now Time, m txn.Marker) {
	t := s.transaction(m.ProducerID, m.Number)
	if t == nil {
		return
	}

	// Sorting makes the records the same in every run.
	offsets := slices.SortedFunc(maps.Keys(t.offsets), func(a, b *pendingOffset) int {
		return cmp.Or(cmp.Compare(a.group.name, b.group.name), a.Partition.compare(b.Partition))
	})

	if m.Commit {
		committed := s.clock.read(now)
		for _, p := range offsets {
			s.commitOffset(p.group, p.Partition, timedOffset{Offset: p.Offset, committed: committed}, p.counter)
		}
	}

	// The transaction's own tombstones come last. If a crash cuts the records short, the
	// transaction is therefore still open, or has had its whole effect, and the repeated marker
	// does the rest.
	for _, p := range offsets {
		s.deletePending(p)
		s.dropUnused(p.group)
	}
}

// HasTransactions reports whether any transaction is open.
func (s *Store) HasTransactions() bool { return len(s.transactions) > 0 }

// OpenTransactions returns the transactions that have pending offsets, ordered by producer ID.
func (s *Store) OpenTransactions() []txn.Open {
	var all []txn.Open
	for _, id := range slices.Sorted(maps.Keys(s.transactions)) {
		for _, t := range s.transactions[id] {
			all = append(all, t.Open)
		}
	}
	return all
}

// CountPending returns the number of a group's partitions that have pending offsets, in constant
// time.
func (s *Store) CountPending(group string) int {
	if gr := s.groups[group]; gr != nil {
		return len(gr.pending)
	}
	return 0
}

// Stable is Committed for require_stable: it marks the partitions with pending offsets as Unstable.
// If partitions is nil, the result includes those that have no committed offset yet.
func (s *Store) Stable(group string, partitions []Partition) []Committed {
	gr := s.groups[group]
	if gr == nil || len(gr.pending) == 0 {
		return s.Committed(group, partitions)
	}

	if partitions == nil {
		partitions = slices.Concat(gr.partitions(), gr.pendingPartitions(), s.added(gr))
		slices.SortFunc(partitions, Partition.compare)
		partitions = slices.Compact(partitions)
	}

	all := s.Committed(group, partitions)
	for i, p := range partitions {
		if pending := gr.pending[p]; len(pending) > 0 {
			unknown := Offset{TopicID: pending[len(pending)-1].TopicID, Offset: -1, LeaderEpoch: -1}
			all[i] = Committed{Partition: p, Offset: &unknown, Unstable: true}
		}
	}
	return all
}

// transaction returns the open transaction of a producer ID with a number, or nil.
func (s *Store) transaction(producer batch.ProducerID, number txn.Number) *transaction {
	for _, t := range s.transactions[producer] {
		if t.Number == number {
			return t
		}
	}
	return nil
}

// pendingOf returns a transaction's pending offset for a partition, or nil.
func (gr *group) pendingOf(p Partition, number txn.Number) *pendingOffset {
	for _, pending := range gr.pending[p] {
		if pending.owner.Number == number {
			return pending
		}
	}
	return nil
}

// pendingPartitions returns the partitions that have pending offsets, in order.
func (gr *group) pendingPartitions() []Partition {
	return slices.SortedFunc(maps.Keys(gr.pending), Partition.compare)
}

// putPending sets a pending offset in memory.
func (s *Store) putPending(group string, open txn.Open, c Commit, counter int64) *pendingOffset {
	gr := s.group(group)
	if old := gr.pendingOf(c.Partition, open.Number); old != nil {
		s.removePending(old)
	}

	// The lookup follows the removal, which closes a transaction that had no other offset.
	t := s.transaction(open.ID, open.Number)
	if t == nil {
		t = &transaction{Open: open, group: group, offsets: map[*pendingOffset]struct{}{}}
		s.transactions[open.ID] = append(s.transactions[open.ID], t)
		s.Account(group, 0, transactionMemory)
	}

	if gr.pending == nil {
		gr.pending = map[Partition][]*pendingOffset{}
	}
	p := &pendingOffset{Commit: c, group: gr, owner: t, counter: counter}

	// A replay can bring the offsets in another order than they were sent in.
	byCounter := func(a, b *pendingOffset) int { return cmp.Compare(a.counter, b.counter) }
	i, _ := slices.BinarySearchFunc(gr.pending[c.Partition], p, byCounter)
	gr.pending[c.Partition] = slices.Insert(gr.pending[c.Partition], i, p)

	t.offsets[p] = struct{}{}
	s.Account(group, p.recordBytes(), pendingMemory)
	return p
}

// removePending removes a pending offset from memory, and its transaction with the last one.
func (s *Store) removePending(p *pendingOffset) {
	s.Account(p.group.name, -p.recordBytes(), -pendingMemory)
	removeFrom(p.group.pending, p.Partition, p)

	t := p.owner
	delete(t.offsets, p)
	if len(t.offsets) == 0 {
		removeFrom(s.transactions, t.ID, t)
		s.Account(t.group, 0, -transactionMemory-len(t.id))
	}
}

// removeFrom removes a value from the list of a key, and the key with its last value.
func removeFrom[K, V comparable](lists map[K][]V, key K, value V) {
	lists[key] = slices.DeleteFunc(lists[key], func(v V) bool { return v == value })
	if len(lists[key]) == 0 {
		delete(lists, key)
	}
}

// deletePending removes a pending offset and writes its tombstone.
func (s *Store) deletePending(p *pendingOffset) {
	s.removePending(p)
	s.Write(Record{Key: p.key()})
}

// deletePendingWhere deletes the matching pending offsets of a partition, oldest first, so that no
// crash leaves an offset without the one that replaces it.
func (s *Store) deletePendingWhere(gr *group, at Partition, matches func(*pendingOffset) bool) {
	for _, p := range slices.Clone(gr.pending[at]) {
		if matches(p) {
			s.deletePending(p)
		}
	}
}

func anyPending(*pendingOffset) bool { return true }
