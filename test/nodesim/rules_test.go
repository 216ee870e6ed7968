//go:build integration

package nodesim

import (
	"maps"
	"slices"
	"time"
)

// The rules of the features. Each allows only what a confirmed plan has listed.
const (
	keyRevived      rule = "a deleted or replaced value is back"
	abortedRead     rule = "an aborted record was read"
	transactionTorn rule = "a transaction is torn"
)

// What these rules could verify, as keys of checkResult.counts.
const (
	deletionsVerified    = "deleted keys found absent"
	transactionsVerified = "committed transactions read back whole"
	abortsVerified       = "aborted transactions found absent"
	tearsListed          = "torn transactions that a plan listed"
	duplicatesListed     = "duplicates that a plan listed"
)

// topicHistory is the data requests for one incarnation of a topic, in the order of their end.
type topicHistory struct {
	*incarnation
	ops       []*op
	retention []span
}

// without returns the history without some of its acknowledgments.
func (t topicHistory) without(excused func(ack *op) bool) topicHistory {
	t.ops = filter(t.ops, func(o *op) bool { return !o.isAck() || !excused(o) })
	return t
}

// place is the position of a record in a topic.
type place struct {
	partition int32
	offset    int64
}

// sighting is a record that a request has seen.
type sighting struct {
	place
	value   int64
	witness *op
}

// sightings returns the records that a fetch returned, in order.
func (o *op) sightings() (seen []sighting) {
	for i, value := range o.values {
		if value != noRecord {
			seen = append(seen, sighting{place{o.partition, o.offset + int64(i)}, value, o})
		}
	}
	return seen
}

// snapshot is what the final reads of all partitions returned while no client was writing.
type snapshot struct {
	reads   []*op
	at      time.Duration        // when the last read began
	byValue map[int64][]sighting // in the order of the reads
}

// snapshots returns the snapshots of a topic, oldest first.
func (t topicHistory) snapshots() (all []snapshot) {
	finalReads := filter(t.ops, func(o *op) bool { return o.kind == fetch && o.ok() && o.final })
	rounds := groupBy(finalReads, func(o *op) int64 { return o.round })

	for _, round := range slices.Sorted(maps.Keys(rounds)) {
		s := snapshot{reads: rounds[round], byValue: map[int64][]sighting{}}
		for _, read := range s.reads {
			s.at = read.start
			for _, seen := range read.sightings() {
				s.byValue[seen.value] = append(s.byValue[seen.value], seen)
			}
		}
		all = append(all, s)
	}
	return all
}

// holds reports whether an acknowledged record is where its response said.
func (s snapshot) holds(ack *op) bool {
	return slices.ContainsFunc(s.byValue[ack.value], func(seen sighting) bool { return seen.place == place{ack.partition, ack.offset} })
}

// readOf returns the read of a partition, or nil if that has failed.
func (s snapshot) readOf(partition int32) *op {
	if i := slices.IndexFunc(s.reads, func(read *op) bool { return read.partition == partition }); i >= 0 {
		return s.reads[i]
	}
	return nil
}

// mayCover reports whether a plan that was confirmed before a time may have listed the record of a
// produce request. Without a response, the record may have had any offset.
func (listed losses) mayCover(sent *op, before time.Duration) bool {
	return slices.ContainsFunc(listed, func(l loss) bool {
		if sent.ok() {
			return l.at <= before && l.covers(sent, sent.offset)
		}
		return l.at <= before && sent.start < l.at && l.topic == sent.topic && l.partition == sent.partition
	})
}

// checkDuplicate reports two copies of a record, unless a plan listed that one of them has a copy
// or loses its idempotency key.
func (c *checker) checkDuplicate(a, b sighting) {
	listed := slices.ContainsFunc(c.duplicates, func(l loss) bool {
		names := func(one, other place) bool {
			return one.partition == l.partition && l.first <= one.offset && one.offset < l.next && (l.copy == nil || *l.copy == other)
		}
		sentBefore := func(o *op) bool { return o.kind == produce && o.value == a.value && o.start < l.at }

		return l.topic == a.witness.topic && l.at <= max(a.witness.end, b.witness.end) &&
			(names(a.place, b.place) || names(b.place, a.place)) && slices.ContainsFunc(c.ops, sentBefore)
	})

	if listed {
		c.counts[duplicatesListed]++
	} else {
		c.report(recordDuplicated, a.witness, b.witness)
	}
}

// checkRecords is the rule of a plain topic: each acknowledged record is stored once, at its offset,
// until it may expire.
func (c *checker) checkRecords(t topicHistory) {
	for _, ops := range groupBy(c.withoutLosses(t.ops), func(o *op) int32 { return o.partition }) {
		c.checkPartition(t.incarnation, ops, t.retention)
	}
}

// checkKeyed is the rule of a topic with dedup.scope=topic.
func (c *checker) checkKeyed(t topicHistory) {
	c.checkRecords(t.without(func(ack *op) bool { return ack.offset < 0 }))
	c.checkKeys(t)
}

// checkKeys checks that no idempotency key is stored twice, and that an acknowledged key is stored,
// at the reported offset unless that is negative.
func (c *checker) checkKeys(t topicHistory) {
	sends := filter(t.ops, func(o *op) bool { return o.kind == produce })
	sendsOf := groupBy(sends, func(o *op) int64 { return o.value })

	// Every acknowledgment needs a snapshot that bears it out, so the last one answers for the rest.
	snapshots := t.snapshots()
	if len(snapshots) == 0 {
		snapshots = []snapshot{{}}
	}
	snapshots[len(snapshots)-1].at = never

	for _, s := range snapshots {
		for _, copies := range s.byValue {
			for i := 1; i < len(copies); i++ {
				c.checkDuplicate(copies[i-1], copies[i])
			}
		}

		for _, ack := range filter(sends, func(o *op) bool { return o.ok() && o.end <= s.at && !c.losses.mayCover(o, s.at) }) {
			switch copies := s.byValue[ack.value]; {
			case len(copies) == 0 && ack.offset < 0 && c.originalMayBeLost(ack, sendsOf[ack.value], s.at):
			case len(copies) == 0:
				c.report(recordLost, append([]*op{ack}, s.reads...)...)
			case ack.offset >= 0 && !s.holds(ack):
				c.report(recordDuplicated, copies[0].witness, ack)
			case ack.offset < 0 && copies[0].partition != ack.partition:
				c.counts[copiesDropped]++
			}
		}
	}
}

// originalMayBeLost reports whether a plan has given up the record because of which a copy was
// dropped. The copy's acknowledgment then goes with it.
func (h *history) originalMayBeLost(dropped *op, sends []*op, before time.Duration) bool {
	since := losses(filter(h.losses, func(l loss) bool { return l.since <= dropped.end && dropped.start < l.at }))
	return slices.ContainsFunc(sends, func(o *op) bool { return o.start < dropped.end && since.mayCover(o, before) })
}

// checkCompacted is the rule of a compacted topic: each key ends with its newest value, or with none
// after a tombstone. Its older records may be gone.
func (c *checker) checkCompacted(t topicHistory) {
	type recordKey struct {
		partition int32
		key       string
	}
	sends := filter(t.ops, func(o *op) bool { return o.kind == produce })
	sendsOf := groupBy(sends, func(o *op) recordKey { return recordKey{o.partition, o.key} })

	for _, s := range t.snapshots() {
		for key, sends := range sendsOf {
			if s.readOf(key.partition) != nil {
				c.checkCompactedKey(s, filter(sends, func(o *op) bool { return o.start < s.at }))
			}
		}
	}

	// The records of keys that were written once must also be as in a plain topic.
	// A resend counts as a second write only where a plan has listed duplicates.
	listed := func(o *op) bool {
		return o.ok() && slices.ContainsFunc(c.duplicates, func(l loss) bool {
			return l.topic == t.name && l.partition == o.partition && l.first <= o.offset && o.offset < l.next
		})
	}
	c.checkRecords(t.without(func(ack *op) bool {
		sameKey := sendsOf[recordKey{ack.partition, ack.key}]
		storesResends := slices.ContainsFunc(sameKey, listed)
		return slices.ContainsFunc(sameKey, func(o *op) bool {
			return o.tombstone || o.value != ack.value || storesResends && o != ack
		})
	}))
}

// checkCompactedKey checks what a snapshot has of one key, given all attempts to write that key.
func (c *checker) checkCompactedKey(s snapshot, sends []*op) {
	// last is the record from which a consumer takes the key's value.
	var last *op
	lastOffset := int64(-1)
	for _, o := range sends {
		for _, seen := range s.byValue[o.value] {
			if seen.offset > lastOffset {
				last, lastOffset = o, seen.offset
			}
		}
	}

	// Offsets are reused after a loss, so a later record must also be later in time.
	follows := func(ack, earlier *op, offset int64) bool { return ack.offset > offset && ack.end > earlier.start }

	// Compaction may also have removed a record because of one that was never acknowledged, and that is
	// gone too: an expired tombstone, or a record whose loss was listed.
	vanished := slices.ContainsFunc(sends, func(o *op) bool {
		acknowledged := slices.ContainsFunc(sends, func(ack *op) bool { return ack.ok() && ack.value == o.value })
		return !acknowledged && len(s.byValue[o.value]) == 0 && (o.tombstone || c.losses.mayCover(o, s.at))
	})

	for _, ack := range filter(sends, func(o *op) bool { return o.ok() && o.offset > lastOffset }) {
		superseded := slices.ContainsFunc(sends, func(o *op) bool { return o.ok() && follows(o, ack, ack.offset) })

		switch read := s.readOf(ack.partition); {
		case last != nil && !last.tombstone && follows(ack, last, lastOffset) && !c.undone.mayCover(ack, s.at):
			c.report(keyRevived, ack, read)
		case superseded || c.losses.mayCover(ack, s.at):
		case ack.tombstone:
			c.counts[deletionsVerified]++
		case !vanished:
			c.report(recordLost, ack, read)
		}
	}
}

// checkTransactions is the rule of a topic with transactions: a consumer gets all records of a
// committed transaction, none of an aborted one, and all or none if the client does not know.
func (c *checker) checkTransactions(t topicHistory) {
	sends := filter(t.ops, func(o *op) bool { return o.kind == produce && o.transaction != nil })

	sendsOf := groupBy(sends, func(o *op) int64 { return o.value })
	for _, read := range filter(t.ops, func(o *op) bool { return o.kind == fetch }) {
		for _, value := range read.values {
			if sent := sendsOf[value]; len(sent) > 0 && sent[0].transaction.outcome == neverCommitted {
				c.report(abortedRead, sent[len(sent)-1], read)
			}
		}
	}

	acksOf := groupBy(filter(sends, (*op).ok), func(o *op) *transaction { return o.transaction })
	for _, s := range t.snapshots() {
		for txn, acks := range acksOf {
			if txn.began < s.at {
				c.checkWhole(s, txn, acks)
			}
		}
	}

	c.checkRecords(t.without(func(ack *op) bool { return ack.transaction != nil && ack.transaction.outcome != commitAcknowledged }))
}

// checkWhole checks that a snapshot has all records of a transaction or none. A plan that tears it
// must list the missing records, and say that it tears transactions.
func (c *checker) checkWhole(s snapshot, txn *transaction, acks []*op) {
	present := filter(acks, s.holds)
	missing := filter(acks, func(ack *op) bool { return !s.holds(ack) })
	unlisted := filter(missing, func(ack *op) bool { return !c.losses.mayCover(ack, s.at) })
	warned := slices.ContainsFunc(c.tears, func(at time.Duration) bool { return txn.began < at && at <= s.at })

	switch {
	case len(missing) == 0:
		c.counts[transactionsVerified]++
	case len(present) == 0 && txn.outcome == neverCommitted:
		c.counts[abortsVerified]++
	case len(present) == 0:
	case len(unlisted) > 0:
		c.report(transactionTorn, present[0], unlisted[0], s.readOf(unlisted[0].partition))
	case !warned:
		c.report(transactionTorn, present[0], missing[0], s.readOf(missing[0].partition))
	default:
		c.counts[tearsListed]++
	}
}
