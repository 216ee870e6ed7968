package metaclient

import (
	"encoding/binary"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// silenceMin is the shortest silence that the metadata leader reports, so that its responses name no
// node while all renew their leases.
const silenceMin = 2 * leaseRenewal

// grants is the metadata leader's record of when each node's lease can have begun at the latest.
//
// Suppose that a change is committed, and the leader then confirms its leadership and reports that
// node 3 has been silent for 30 s. Node 3 then holds no lease that predates the change:
//
//   - A lease begins when its request is sent. This leader records a request before it serves it,
//     so a request that is delayed, or whose sender is paused, only makes the record too late.
//   - An earlier leader needed a majority after the request was sent. That was before this leader's
//     election, and silence counts only from the first confirmation in this leader's term.
//   - A request that arrives later, here or at a later leader, gets an index that covers the change.
//
// A lost connection proves nothing, because a third node may relay the requests. For the same
// reason each request names its node.
type grants struct {
	mu   sync.Mutex
	term batch.Term
	// anyNode is the latest time at which an unknown node can have asked.
	anyNode time.Time
	// byNode has the requests since anyNode.
	byNode map[transport.NodeID]time.Time
}

// leaseRequest encodes a node's peercall.ReadIndex request.
func leaseRequest(node transport.NodeID) []byte {
	return binary.BigEndian.AppendUint32(nil, uint32(node))
}

// record notes the arrival of a peercall.ReadIndex request.
func (g *grants) record(request []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(request) < 4 {
		g.recordAnyNode() // a malformed request counts for all nodes
		return
	}
	if g.byNode == nil {
		g.byNode = make(map[transport.NodeID]time.Time)
	}
	g.byNode[transport.NodeID(binary.BigEndian.Uint32(request))] = monotonic.Now()
}

// recordAnyNode ends the silence of all nodes. g.mu must be held.
func (g *grants) recordAnyNode() {
	g.anyNode = monotonic.Now()
	clear(g.byNode)
}

// silences returns for how long the peers have not asked for a lease, where that is at least
// silenceMin. This node must have been elected in term.
func (g *grants) silences(term batch.Term, peers []transport.Peer) Silences {
	g.mu.Lock()
	defer g.mu.Unlock()
	if term != g.term {
		g.term = term
		g.recordAnyNode()
	}
	silences := Silences{}
	for _, p := range peers {
		asked, ok := g.byNode[p.ID]
		if !ok {
			asked = g.anyNode
		}
		if silence := monotonic.Since(asked); silence >= silenceMin {
			silences[p.ID] = silence
		}
	}
	return silences
}

// Silences has the minimum age of each node's lease. It is 0 for a node that is missing, and must
// not be modified.
type Silences map[transport.NodeID]time.Duration
