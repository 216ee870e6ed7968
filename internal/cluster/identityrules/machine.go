package identityrules

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// ListenWait is how long an empty directory listens before it founds a cluster. A running node
	// dials a missing peer every second, at up to three addresses in turn.
	ListenWait = 3 * time.Second
	// PeerWait is how long a starting node waits for a silent peer that may be the only one to
	// remember a newer state of it. It is limited because a peer that is gone for good is silent too.
	PeerWait = 30 * time.Second
	// GoneMemory is how long after a directory has last found a peer Gone a start relies on that. An
	// older finding may come from a copy, and the peer may have returned after the copy was made.
	GoneMemory = 5 * time.Minute
	// shortPeerWait is how long it waits for any other silent peer.
	shortPeerWait = 2 * time.Second
)

// The kinds of a refusal. They determine the exit code.
var (
	ErrNoCluster    = errors.New("data directory is missing or empty")
	ErrWrongCluster = errors.New("data directory belongs to another cluster")
	ErrFounders     = errors.New("invalid founder list")
	ErrJoin         = errors.New("cannot join the cluster")
	ErrRejected     = errors.New("cluster rejects this data directory")
)

// Machine holds what is decided so far about whether one process may act as its node.
type Machine struct {
	Dir     string // the data directory, for messages
	refusal error
}

// Decision is the result of a step. The zero value lets the node go on.
type Decision struct {
	// Wait, if set, says what the node waits for. The step must be repeated with newer evidence.
	Wait string
	// Refusal, if set, says why the node must stop, and what the operator can do.
	Refusal error
	// Cancel, if set, says why the node must drop its recovery order before it goes on.
	Cancel string
}

// Evidence is the input of a step. The package comment lists its types.
type Evidence interface{ decide(dir string) Decision }

// Step decides on evidence. After a refusal, every step returns that one.
func (m *Machine) Step(e Evidence) Decision {
	if m.refusal != nil {
		return Decision{Refusal: m.refusal}
	}
	d := e.decide(m.Dir)
	m.refusal = d.Refusal
	return d
}

// Refusal returns the first refusal, or nil.
func (m *Machine) Refusal() error { return m.refusal }

func refuse(kind error, format string, args ...any) Decision {
	return Decision{Refusal: fmt.Errorf("%w: %w", kind, fmt.Errorf(format, args...))}
}

// Finding is what a probe has found at a seed address.
type Finding uint8

// The findings of a probe.
const (
	Nobody  Finding = iota // no response
	Self                   // this process, under another name
	Blank                  // a node that belongs to no cluster yet
	Member                 // another data directory of this cluster
	Twin                   // another process with this data directory's disk ID
	Foreign                // a node of another cluster
)

// Seed is the result of a probe.
type Seed struct {
	Address string
	Finding Finding
	Cluster string // of a Foreign node, and of all in Found
}

// Probed is what the seeds say about a directory that belongs to a cluster.
type Probed struct {
	Cluster string
	Seeds   []Seed
	// Alone means that the directory has never known another node.
	Alone bool
	// JoinsOthers means that the configuration names other nodes to join, and not this one.
	JoinsOthers bool
}

func (p Probed) find(f Finding) (Seed, bool) {
	if at := slices.IndexFunc(p.Seeds, func(s Seed) bool { return s.Finding == f }); at >= 0 {
		return p.Seeds[at], true
	}
	return Seed{}, false
}

func (p Probed) decide(dir string) Decision {
	if twin, found := p.find(Twin); found {
		return refuse(ErrJoin, "%s: the node at %s runs on this data directory or a copy of it; to add a node, join with an empty directory; "+
			"to run a copy as a new cluster, use `oncemq cluster fork`", dir, twin.Address)
	}
	if member, found := p.find(Member); found && p.Alone {
		return refuse(ErrJoin, "%s is a copy from before the cluster grew to include the node at %s; join with an empty directory", dir, member.Address)
	} else if found {
		return Decision{}
	}
	if foreign, found := p.find(Foreign); found {
		return refuse(ErrJoin, "%s belongs to cluster %s, but %s to cluster %s; correct the address, or join with an empty directory",
			dir, p.Cluster, foreign.Address, foreign.Cluster)
	}
	responds := func(s Seed) bool { return s.Finding != Nobody }
	if !slices.ContainsFunc(p.Seeds, responds) && p.Alone && p.JoinsOthers {
		return Decision{Wait: "no address in --join responds, and this data directory is a single-node cluster; " +
			"start it without --join, or join with an empty directory"}
	}
	return Decision{}
}

// Dialer is a node that has dialed the peer address of an empty directory.
type Dialer struct {
	// Address is the peer address of a node that has this one as a peer. With Mismatch it is only
	// the host of a node that could not say what it wants.
	Address string
	// Mismatch says how the node's TLS settings differ, or is nil.
	Mismatch error
}

// Listened is what a founder with an empty directory has heard on its peer address. Its
// configuration need not name the nodes that have joined its cluster, but those keep dialing it.
type Listened struct {
	For      time.Duration
	Dialers  []Dialer
	Founders []string
}

func (l Listened) decide(dir string) Decision {
	sole := len(l.Founders) == 1
	for _, d := range l.Dialers {
		switch {
		case d.Mismatch != nil && sole: // the secret may have been lost with the disk
			return refuse(ErrJoin, "%s is empty, but a node at %s dials this address with other TLS settings (%w); correct them, "+
				"or stop that node to create a new cluster", dir, d.Address, d.Mismatch)
		case d.Mismatch != nil || slices.Contains(l.Founders, d.Address): // the bootstrap asks the founders itself
			continue
		}
		reason := fmt.Sprintf("the node at %s has a peer with this address; add --join %[1]s to replace that peer's disk, "+
			"or stop the nodes of that cluster and restart this one to create a new cluster", d.Address)
		if sole {
			return refuse(ErrJoin, "%s is empty, but %s", dir, reason)
		}
		return Decision{Wait: reason} // another founder may still have the cluster
	}
	if l.For < ListenWait {
		return Decision{Wait: "listening for the nodes of an existing cluster"}
	}
	return Decision{}
}

// Answer is the outcome of this node's dials to a peer.
type Answer uint32

// The answers of a peer.
const (
	Silent   Answer = iota // none yet: the peer may be starting, paused, cut off or gone
	Absent                 // no process that could remember this directory is at the peer's address
	Accepted               // the peer has admitted this process
	Gone                   // Silent, and it was so for PeerWait when the directory last ran with a majority
)

// Peer is a peer's address and Answer.
type Peer struct {
	Address string
	Answer  Answer
}

// Polled is what the peers have answered to a starting node.
type Polled struct {
	For   time.Duration
	Peers []Peer
	// Unused means that the directory has never run a replica, and so cannot have lost anything.
	Unused bool
}

func (p Polled) decide(string) Decision {
	var silent []string
	accepted, gone := 0, 0
	for _, peer := range p.Peers {
		switch peer.Answer {
		case Gone:
			gone++
			fallthrough
		case Silent:
			silent = append(silent, peer.Address)
		case Accepted:
			accepted++
		case Absent:
		}
	}
	// A node runs only with a majority. If half of the nodes accept it, one of them was in that.
	limit := PeerWait
	if p.Unused || gone == len(silent) || 2*accepted >= len(p.Peers)+1 {
		limit = shortPeerWait
	}
	if len(silent) == 0 || p.For >= limit {
		return Decision{}
	}
	return Decision{Wait: fmt.Sprintf("no response from %s, which may know a newer state of this data directory; going on without it after %s",
		strings.Join(silent, ", "), limit)}
}

// Rejected is the verdict of a peer that has passed, of the metadata, or of an earlier start.
type Rejected struct {
	// Verdict wraps one of the errors of Fence.Judge.
	Verdict error
}

func (r Rejected) decide(dir string) Decision {
	remedy := "stop using this directory, and check that the node's current one is mounted"
	switch {
	case errors.Is(r.Verdict, ErrSuperseded): // the directory itself may be the right one
		return Decision{Refusal: fmt.Errorf("%w; run only the process with the original data directory, and see `oncemq help cluster fork`", r.Verdict)}
	case errors.Is(r.Verdict, ErrRemoved):
		remedy = "it can be shut down for good; to add this machine again, join it with an empty directory"
	case errors.Is(r.Verdict, ErrRestored):
		remedy = "it has lost votes and acknowledged records; put the current directory back, or, if the other nodes are intact, empty " +
			"this one and start the node again to rebuild it from them; to run copies of all " +
			"directories as a new cluster, use `oncemq cluster fork`"
	}
	return refuse(ErrRejected, "%s: %w; %s", dir, r.Verdict, remedy)
}

// Survivor is the response of another node that a recovery does not give up.
type Survivor struct {
	Node      int32
	Responded bool
	Ordered   bool // the node has a recovery order too
	Newer     int  // the end of its metadata log compared with this node's: -1, 0 or 1
}

// Ordered is what a node has learned before it carries out an order to become the only metadata
// voter. It may once no other survivor has an order or newer metadata.
//
// Two nodes never both succeed. Each gets its order before it asks, so one of the two responses
// comes from a node that has an order, or that has carried it out and thereby has newer metadata.
type Ordered struct {
	Node     int32
	Lost     []int32
	Returned int32 // a lost node that is connected, or 0
	Others   []Survivor
}

func (o Ordered) decide(dir string) Decision {
	if o.Returned != 0 {
		return Decision{Cancel: fmt.Sprintf("node %d was given as lost, but is running", o.Returned)}
	}
	var pending []int32
	for _, s := range o.Others {
		switch {
		case s.Responded && (s.Newer > 0 || s.Newer == 0 && s.Ordered && s.Node < o.Node):
			return Decision{Cancel: fmt.Sprintf("node %d has newer metadata or was recovered too; "+
				"if it was not, stop it and run `oncemq cluster recover --data` there", s.Node)}
		case !s.Responded || s.Ordered:
			pending = append(pending, s.Node)
		}
	}
	if len(pending) == 0 {
		return Decision{}
	}
	return Decision{Wait: fmt.Sprintf("start node %s; to give up those disks too, stop this node and run "+
		"`oncemq cluster recover --data %s --lost %s --execute`", join(pending, " and node "), dir, join(slices.Concat(o.Lost, pending), ","))}
}

func join(nodes []int32, separator string) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(slices.Sorted(slices.Values(nodes))), "[]"), " ", separator)
}
