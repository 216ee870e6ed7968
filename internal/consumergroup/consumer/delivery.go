package consumer

import (
	"hash/maphash"
	"slices"
)

// A revocation and the grant of a released partition keep the member epoch, so the next request
// does not show whether their response arrived. Kafka relies on a full request after any error, but
// librdkafka sends none after a timeout. The coordinator therefore repeats a member's assignment
// until the member reports exactly those partitions. Clients ignore an assignment that they have.
//
// Reports are not stored. A new coordinator repeats every assignment until its member reports.

// digest identifies a set of partitions, so that a heartbeat compares two sets in constant time.
// The zero value stands for an unknown set.
type digest uint64

// emptyDigest is the digest of no partitions.
const emptyDigest digest = 1

// digestSeed keeps clients from choosing sets with the same digest. No output depends on it.
var digestSeed = maphash.MakeSeed()

// with returns the digest of the set with one more partition. The order does not matter.
func (d digest) with(p partitionID) digest { return d + digest(maphash.Comparable(digestSeed, p)) }

func (a assignment) digest() digest {
	d := emptyDigest
	for _, p := range a {
		d = d.with(p.byID())
	}
	return d
}

// isConfirmed reports whether the member is known to own exactly its assignment.
func (m *member) isConfirmed() bool { return m.reported == m.assignedDigest && len(m.revoking) == 0 }

// noteReport remembers the partitions that r lists. It must precede reconcile.
func (m *member) noteReport(r *Request) {
	// A confirmation lasts until the assignment changes. Another list may be an old, delayed one,
	// which the member would never correct.
	if r.heartbeat.Epoch == JoinEpoch || r.reported != 0 && !m.isConfirmed() {
		m.reported = r.reported
	}
}

// mayLackAssignment reports whether the sender of r may own other partitions than its assignment.
func (m *member) mayLackAssignment(r *Request) bool {
	return !m.isConfirmed() || r.reported != 0 && r.reported != m.assignedDigest
}

// toSend returns the assignment for a response.
//
// Suppose that a member has reported partition 0 and misses the grant of partition 1, which is then
// revoked. An assignment of only partition 0 would be no change for the member, so it would report
// nothing, and hold partition 1 until its rebalance timeout. It therefore gets the grant again, and
// the revocation after its next report. That is safe, because nobody else can have partition 1 yet.
func (m *member) toSend() assignment {
	topics := m.group.owner.topics
	if len(m.revoking) == 0 || m.reported != m.assignedDigest || topics == nil {
		return m.assigned
	}

	// A client would not take a topic that is deleted, or that it no longer subscribes to.
	granted, _ := m.revoking.split(func(p partition) bool {
		id, _ := topics.ByName(p.topic.Value().Name)
		return id == p.topic.Value().ID && m.subscribes(p)
	})
	return sorted(slices.Concat(m.assigned, granted))
}
