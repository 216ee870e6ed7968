package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

const (
	// A start that waits for a majority checks its peers every waitCheckInterval. It logs them at
	// the first check, and then every waitLogInterval.
	waitCheckInterval = time.Second
	waitLogInterval   = 10 * time.Second
)

func (n *Node) reportWaiting(reason string) {
	if n.cfg.OnWaiting != nil {
		n.cfg.OnWaiting(reason)
	}
}

// logWhileWaiting periodically logs and reports the disconnected voters, with any TLS mismatch,
// until stop is called. While a majority is connected, it shows the obstacle instead, if there is one.
func (n *Node) logWhileWaiting(obstacle *atomic.Pointer[peersNotReady]) (stop func()) {
	ctx, cancel := context.WithCancel(n.running)
	if !n.cluster.multiNode() {
		return cancel
	}
	n.tasks.Go(func() {
		defer n.reportWaiting("")
		for waited := time.Duration(0); ; waited += waitCheckInterval {
			if !delay.Sleep(ctx, waitCheckInterval) {
				return
			}
			q := n.reachVoters()
			if notReady := obstacle.Load(); notReady != nil && q.majority {
				q.obstacle = notReady.Error()
			}
			n.reportWaiting(q.String())
			switch missing := strings.Join(q.missing, ", "); {
			case waited%waitLogInterval != 0:
			case q.offline != "":
				n.env.Logger.Error(metadataOffline, "node", n.NodeID(), "reason", q.offline)
			case q.obstacle != "":
				n.env.Logger.Warn(waitingToFinalize, "node", n.NodeID(), "reason", q.obstacle)
			case len(q.missing) == 0 && q.majority:
				n.env.Logger.Warn(waitingForMetadata, "node", n.NodeID(), "remedy", "look for a full or slow disk")
			case q.founders:
				n.env.Logger.Warn(waitingForFounders, "node", n.NodeID(), "founders", q.voters, "not_connected", missing, "remedy", majorityRemedy)
			default:
				n.env.Logger.Warn(waitingForVoters, "node", n.NodeID(), "voters", q.voters, "not_connected", missing, "remedy", majorityRemedy)
			}
		}
	})
	return cancel
}

// MissingMajority returns a line that names the disconnected voters of the metadata group if this
// node, counting itself if it votes, is connected to no majority of them, or the reason if its own
// replica is offline, and "" otherwise.
func (n *Node) MissingMajority() string {
	if !n.cluster.multiNode() {
		return ""
	}
	if q := n.reachVoters(); !q.majority || q.offline != "" {
		return q.String()
	}
	return ""
}

const (
	waitingForFounders = "waiting for a majority of the founders"
	waitingForVoters   = "waiting for a majority of the metadata voters"
	waitingToFinalize  = "waiting to finalize the cluster version"
	waitingForMetadata = "waiting for the metadata, although all voters are connected"
	metadataOffline    = "metadata replica is offline"
	majorityRemedy     = "start those nodes, or if they run, see the earlier lines about their connections; " +
		"only if their disks are gone for good, see `oncemq help cluster recover`"
)

// voterReach describes this node's connections to the voters of the metadata group.
type voterReach struct {
	voters   int
	founders bool     // the voters are the founders
	missing  []string // the addresses of the disconnected voters
	majority bool     // of both voter sets, during a change of membership
	offline  string   // why this node's replica is offline, so that no majority can help it
	obstacle string   // why an old cluster cannot be finalized yet
}

func (q voterReach) String() string {
	if q.offline != "" {
		return metadataOffline + ": " + q.offline
	}
	if q.obstacle != "" {
		return waitingToFinalize + ": " + q.obstacle
	}
	waiting := waitingForVoters
	if q.founders {
		waiting = waitingForFounders
	}
	return waiting + "; not connected: " + cmp.Or(strings.Join(q.missing, ", "), "none")
}

func (n *Node) reachVoters() voterReach {
	members, nodes := n.metadata.Membership(), n.votingNodes()
	q := voterReach{voters: len(nodes), founders: slices.Equal(nodes, n.dir.Founders())}
	for _, node := range nodes {
		if !n.Up(node) {
			p, _ := n.cluster.transport.Peer(transport.NodeID(node))
			name := cmp.Or(p.Address, "node "+strconv.Itoa(int(node)))
			if mismatch := n.cluster.transport.TLSMismatch(transport.NodeID(node)); mismatch != nil {
				name += " (" + mismatch.Error() + ")"
			}
			q.missing = append(q.missing, name)
		}
	}
	if err := n.metadata.Offline(); errors.Is(err, raftgroup.ErrContradicted) {
		q.offline = err.Error() + "; begin with `oncemq cluster recover --data` on the stopped node that you keep"
	} else if err != nil {
		q.offline = err.Error()
	}
	q.majority = n.reachesMajority(members.Voters) && (!members.Joint() || n.reachesMajority(members.Outgoing))
	return q
}

// reachesMajority reports whether most of these replicas are here or on a connected node. A replica
// on a replaced disk does not count.
func (n *Node) reachesMajority(voters []raftid.Replica) bool {
	reached := 0
	for _, r := range voters {
		admitted := n.dir.Identity.Admitted()
		if p, ok := n.cluster.transport.Peer(transport.NodeID(r.Node())); ok {
			admitted = p.Admitted
		}
		if n.Up(r.Node()) && metadata.IncarnationOf(r) >= admitted {
			reached++
		}
	}
	return reached > len(voters)/2
}

// votingNodes returns the nodes that vote in the metadata group as this node has applied it,
// ascending.
func (n *Node) votingNodes() []int32 {
	members := n.metadata.Membership()
	return slices.Sorted(slices.Values(metadata.NodesOf(slices.Concat(members.Voters, members.Outgoing))))
}
