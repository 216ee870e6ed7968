package metadata

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// Version is the cluster version. It limits what nodes may write, so that all of them can read it.
type Version uint16

const (
	// Version1 has topics and configs, on a fixed set of nodes.
	Version1 Version = 1
	// Version2 adds changes of nodes and replicas.
	Version2 Version = 2
	// Version3 adds request_percentage, quotas of IP addresses, dynamic connection limits, shared
	// batches for HTTP records with idempotency keys, dedup.scope, dedup.header.match, stored
	// conflicts and transactions.
	Version3 Version = 3
	// Version4 adds share groups, mirrors, the keyed hash for conflicts, dedup.placement, the gaps that
	// are not lag, and the eviction of transactional IDs.
	Version4 Version = 4
	// Version5 adds the keys that mirrors learn, lost ranges, and the delays and parked positions of
	// share groups.
	Version5 Version = 5
	// Version6 is not released, so features can join it. The versions before it cannot change.
	Version6 Version = 6

	// VersionMin is the lowest version at which a node opens partitions and serves clients. A node
	// raises an older cluster to it at its start, so only the replay of old metadata and the code that
	// reads stopped nodes and backups can meet a lower one. versionMin of package transport equals it.
	VersionMin = Version5
	// VersionMax is the highest version that this release supports. The identity file and the peer
	// protocol have the same version numbers, so raise versionMax of package transport with it.
	VersionMax = Version6
)

// Require returns an error that matches ErrNotFinalized and names the remedy if v is below needed.
func (v Version) Require(needed Version) error {
	if v < needed {
		return versionError(needed)
	}
	return nil
}

// versionError is the cluster version that a rejected change needs.
type versionError Version

func (e versionError) Error() string {
	return fmt.Sprintf("this needs cluster version %d: upgrade all nodes, then run `oncemq cluster finalize`", Version(e))
}

func (e versionError) Is(target error) bool { return target == ErrNotFinalized }

// Version returns the cluster version.
func (v *View) Version() Version { return max(v.version, Version1) }

// Founder is a founding node in a Finalize.
type Founder struct {
	Node    int32  `json:"node"`
	Disk    ID     `json:"disk"`
	Address string `json:"address,omitempty"`
}

// Finalize raises the cluster version, and does nothing if the cluster has that version. When it
// leaves Version1, it records the founders, who are the metadata group's voters.
type Finalize struct {
	Version  Version   `json:"version"`
	Founders []Founder `json:"founders"`
}

func (c *Finalize) apply(s *State) Result { return s.applyEdit(c.edit) }

func (c *Finalize) edit(e *edit) error {
	switch {
	case c.Version <= e.Version():
		return nil
	case e.Version() >= Version2:
		e.version, e.membership = c.Version, true
		e.updateTopicDefaults()
		return nil
	case len(c.Founders) == 0:
		return fmt.Errorf("%w: no founders", ErrInvalidCluster)
	}
	var voters []raftid.Replica
	for _, f := range c.Founders {
		if _, listed := e.Node(f.Node); listed {
			return fmt.Errorf("%w: founder %d is listed twice", ErrInvalidCluster, f.Node)
		}
		err := e.setNode(Node{ID: f.Node, Disk: f.Disk, Address: f.Address, Admitted: FirstIncarnation, State: NodeActive})
		if err != nil {
			return err
		}
		voters = append(voters, ReplicaID(f.Node, FirstIncarnation))
	}
	for _, b := range e.brokers {
		if _, listed := e.Node(b.ID); !listed {
			return fmt.Errorf("%w: node %d is not among the founders", ErrInvalidCluster, b.ID)
		}
	}
	e.version, e.nextIncarnation, e.quorum = c.Version, FirstIncarnation+1, initialPlacement(sorted(voters))
	e.updateTopicDefaults()
	return nil
}
