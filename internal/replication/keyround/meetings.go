package keyround

import "github.com/oncemq/oncemq/internal/kafka/batch"

// Meetings tells a leader whose replies it can trust without a confirmation of their leadership. It
// must last for exactly one of the leader's terms. The zero value has met nobody.
//
// A deposed leader may call a key free that its successor has stored. Confirming the leadership for
// each query rules that out, but costs a round trip to a majority. It is enough to confirm it once
// for each pair of terms, which is called a meeting. Suppose that leader A has met leader B, and that
// B is then replaced by C. Before C stores a key, it asks A's partition:
//
//   - If A replies, it learns of C's term, and no longer trusts B. A reply that A has accepted
//     before is harmless, because A had its intent by then, and C's query meets that.
//   - A predecessor of A cannot meet C. It was deposed before A met B, and so before C was elected.
//   - If a successor of A replies, A can no longer commit anything.
type Meetings struct {
	leaders map[int32]leader // by partition
}

// leader is the newest known leader of another partition.
type leader struct {
	term batch.Term
	met  bool
}

// MetAll reports whether the newest known leaders of these partitions have all been met.
func (m *Meetings) MetAll(partitions []int32) bool {
	for _, partition := range partitions {
		if !m.leaders[partition].met {
			return false
		}
	}
	return true
}

// HasNoted reports whether NoteQuery would change nothing.
func (m *Meetings) HasNoted(q *Query) bool { return q.Term <= m.leaders[q.From].term }

// NoteQuery must be called for each query before its reply is sent, unless HasNoted is true.
func (m *Meetings) NoteQuery(q Query) {
	if !m.HasNoted(&q) {
		m.set(q.From, leader{term: q.Term})
	}
}

// Accept reports whether a reply counts. If not, it must be treated like a missing one. The reply
// must belong to a query of this term.
func (m *Meetings) Accept(partition int32, reply Reply) bool {
	known := m.leaders[partition]
	switch {
	case !reply.OK:
		return false
	case !reply.Unconfirmed:
		// The reply may have been overtaken by a query of its sender's successor. It still counts,
		// since that successor was elected after this round had its intents.
		if reply.Term >= known.term {
			m.set(partition, leader{term: reply.Term, met: true})
		}
		return true
	case known.met && reply.Term == known.term:
		return true
	default:
		// The sender is new or deposed, so the next query asks for a confirmation.
		m.set(partition, leader{term: known.term})
		return false
	}
}

func (m *Meetings) set(partition int32, l leader) {
	if m.leaders == nil {
		m.leaders = map[int32]leader{}
	}
	m.leaders[partition] = l
}
