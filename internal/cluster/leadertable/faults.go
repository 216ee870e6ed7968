package leadertable

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// Fault is the set of what is wrong with a replica whose node runs.
type Fault uint8

const (
	// Offline means that the replica neither leads nor follows.
	Offline Fault = 1 << iota
	// Corrupt means that a part of the replica's log is corrupt or unreadable. Unless it is also
	// Offline, the replica follows and votes.
	Corrupt
	// Incomplete means that the replica lacks entries that it has acknowledged, or is not open yet and
	// may lack some.
	Incomplete
)

// Intact reports whether the replica can stand in for all others.
func (f Fault) Intact() bool { return f == 0 }

// Votes reports whether the replica counts toward the majority of an election.
func (f Fault) Votes() bool { return f&(Offline|Incomplete) == 0 }

// Faults holds one node's faulty replicas, by Raft group.
type Faults map[raftid.Group]Fault

const (
	faultBytes = 9
	// faultsMax limits the encoded faults to what one notification holds.
	faultsMax = 100_000
)

// AppendTo appends the encoding of the first faultsMax faults to b: in ascending order, the group
// as u64 and the Fault as u8.
func (f Faults) AppendTo(b []byte) []byte {
	for _, g := range slices.Sorted(maps.Keys(f))[:min(len(f), faultsMax)] {
		b = append(binary.BigEndian.AppendUint64(b, uint64(g)), byte(f[g]))
	}
	return b
}

var errMalformedFaults = errors.New("malformed list of faulty replicas")

// ParseFaults decodes the result of Faults.AppendTo. It keeps the bits of later versions.
func ParseFaults(body []byte) (Faults, error) {
	if len(body)%faultBytes != 0 || len(body) > faultsMax*faultBytes {
		return nil, errMalformedFaults
	}
	f := make(Faults, len(body)/faultBytes)
	for row := range slices.Chunk(body, faultBytes) {
		f[raftid.Group(binary.BigEndian.Uint64(row))] = Fault(row[8])
	}
	return f, nil
}

// SetFaults replaces what is known about a node's faulty replicas. The table keeps f, which the
// caller must not modify afterward.
func (t *Table) SetFaults(node uint32, f Faults) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.faults[node] = f
	if len(f) == 0 {
		delete(t.faults, node)
	}
}

// Fault returns what a node has reported about its replica of a Raft group, or 0.
func (t *Table) Fault(node uint32, g raftid.Group) Fault {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.faults[node][g]
}

// Faulty returns the nodes whose replica is not intact, ascending, by Raft group.
func (t *Table) Faulty() map[uint64][]int32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	faulty := map[uint64][]int32{}
	for _, node := range slices.Sorted(maps.Keys(t.faults)) {
		for g := range t.faults[node] {
			faulty[uint64(g)] = append(faulty[uint64(g)], int32(node))
		}
	}
	return faulty
}

// faultyLocked returns the nodes whose replica of p has a fault, in assignment order.
func (t *Table) faultyLocked(p *metadata.Partition, fault Fault) (nodes []int32) {
	if len(t.faults) == 0 {
		return nil
	}
	for _, node := range p.Replicas {
		if t.faults[uint32(node)][raftid.Group(p.Group)]&fault != 0 {
			nodes = append(nodes, node)
		}
	}
	return nodes
}
