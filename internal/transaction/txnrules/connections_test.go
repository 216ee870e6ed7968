package txnrules

import (
	"fmt"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// moved returns a producer in its second transaction, which a node has loaded with f.conn open.
// previous is the term of that node's last load.
func moved(t *testing.T, issuedIn, previous, term batch.Term) (*fixture, txn.Pair) {
	f := newFixture(t)
	f.term = issuedIn
	f.reload()

	p := f.start()
	f.add(p, pa).ok()
	f.end(p, commit, oldClient).ok()
	f.deliver(nil)
	f.add(p, pb).ok()

	f.conn = f.accept()
	f.loadedIn = previous
	f.term = term
	f.reload()
	return f, p
}

func TestLoadTrustsOnlyConnectionsThatHadNoReasonForARequest(t *testing.T) {
	const term = 10
	requests := map[string]func(*fixture, txn.Pair) *call{
		"add":    func(f *fixture, p txn.Pair) *call { return f.add(p, pc) },
		"commit": func(f *fixture, p txn.Pair) *call { return f.end(p, commit, oldClient) },
		"abort":  func(f *fixture, p txn.Pair) *call { return f.end(p, abort, oldClient) },
		"init": func(f *fixture, _ txn.Pair) *call {
			defer f.deliver(nil)
			return f.init(txn.NoPair)
		},
	}
	for _, tt := range []struct {
		name                        string
		issuedIn, previous, located batch.Term
		trusted                     bool
	}{
		{name: "no lookup", issuedIn: 3},
		{name: "lookup in the last term", issuedIn: 3, located: 9, trusted: true},
		{name: "lookup in this term", issuedIn: 3, located: 10, trusted: true},
		{name: "lookup before a term with an unknown leader", issuedIn: 3, located: 8},
		{name: "lookup since this node's last term", issuedIn: 3, previous: 8, located: 9, trusted: true},
		{name: "lookup in this node's last term", issuedIn: 3, previous: 9, located: 9},
		{name: "lookup before a reload in this term", issuedIn: 3, previous: 10, located: 10},
		{name: "ID from the last term", issuedIn: 9, trusted: true},
		{name: "ID from before a term with an unknown leader", issuedIn: 8},
		{name: "ID from the last term, on a former coordinator", issuedIn: 9, previous: 8},
		{name: "ID from this node", issuedIn: 9, previous: 9},
	} {
		for name, request := range requests {
			t.Run(tt.name+"/"+name, func(t *testing.T) {
				f, p := moved(t, tt.issuedIn, tt.previous, term)
				f.located = tt.located

				// An InitProducerId request may be older than the ID.
				if tt.trusted && (name != "init" || tt.located > 0) {
					request(f, p).ok()
					return
				}
				request(f, p).fails(txn.ErrAbandonedConnection)
				if d := f.wantState(txn.StateOngoing); !slices.Equal(d.Participants, []txn.Participant{pb}) {
					t.Errorf("participants = %v, want only %v", d.Participants, pb)
				}
			})
		}
	}
}

// The producer is heard on the second of three connections that were open at the load.
func TestTrustInOneConnectionDoesNotExtendToOthers(t *testing.T) {
	for _, tt := range []struct {
		other   txn.Connection // counted from the first one
		located batch.Term
	}{{0, 0}, {0, 9}, {2, 0}} {
		t.Run(fmt.Sprint(tt), func(t *testing.T) {
			f, p := moved(t, 3, 0, 8)
			first := f.conn
			live := f.accept()
			f.accept()
			f.term = 10
			f.reload()

			f.conn, f.located = live, 9
			f.add(p, pc).ok()

			f.conn, f.located = first+tt.other, tt.located
			f.end(p, commit, oldClient).fails(txn.ErrAbandonedConnection)

			// The connection stays trusted after a lookup of another ID.
			f.conn, f.located = live, 0
			f.end(p, commit, oldClient).ok()
		})
	}
}
