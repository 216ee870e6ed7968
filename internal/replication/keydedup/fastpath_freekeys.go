package keydedup

import "github.com/oncemq/oncemq/internal/replication/keyround"

// This file replies to the usual query of another partition without a turn of the loop. Each batch
// causes a query to every partition, and nearly always all its keys are new. Waking the loops for
// that would cost more than the lookups.
//
// The reply is the one that a turn would give if the node's newest settings had not reached it yet,
// which the protocol allows for. Any other query becomes an inquiry; see reply.go.

// maxPeekedLookups limits the lookups of one query in all partitions together, which take the
// caller's goroutine a few milliseconds.
const maxPeekedLookups = 16 << 10

// MayPeek reports whether a query is worth a call of PeekReply.
func MayPeek(q *keyround.Query) bool {
	// A probe has no keys, and must wait behind a running search.
	lookups := len(q.Keys) * int(q.Agreement.Partitions)
	return lookups != 0 && lookups <= maxPeekedLookups
}

// PeekReply returns the reply to a query, or the zero Reply if that needs an Inquiry. It changes
// nothing, and so may run in raftgroup.Loop.Peek. k may be nil.
func (k *State) PeekReply(q *keyround.Query) keyround.Reply {
	if k == nil || !k.replier.repliesUnconfirmed(q) || !k.replier.lacksAll(q) {
		return keyround.Reply{}
	}
	return keyround.Reply{OK: true, Term: k.raft.Term(), Unconfirmed: true}
}

// repliesUnconfirmed reports whether this replica may reply to q at once, and learns nothing from
// it.
func (rp *keyReplier) repliesUnconfirmed(q *keyround.Query) bool {
	k := rp.keys
	if !rp.raft.Ready() || !k.pending.Scheme().Hashed() {
		return false
	}

	agrees := q.Agreement == k.applied.Settings().Agreement() && q.Agreement == k.pending.Settings().Agreement()
	return agrees && !rp.needsConfirmation(q) && rp.meetings.HasNoted(q)
}

// lacksAll reports whether memory alone shows that no key of q is stored, proposed or intended.
func (rp *keyReplier) lacksAll(q *keyround.Query) bool {
	k := rp.keys
	if q.Secret != k.pending.Scheme().SecretID() || len(q.Fingerprints) != len(q.Keys) {
		return false
	}

	lookup := k.index.NewLookup()
	defer lookup.Close()

	intents := rp.leader.intents()
	for i, fp := range q.Fingerprints {
		_, stored := lookup.Find(i, fp)
		_, proposed := k.head[fp]
		if stored || proposed || intents.Has(fp) {
			return false
		}
	}

	// The runs come last, because the metrics count the keys of a successful search.
	return lookup.TryInMemory(q.Fingerprints)
}
