package metadata

import (
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// snapshotMembership is the part of a snapshot that Version2 adds. It is empty at Version1.
type snapshotMembership struct {
	Version         Version    `json:"version,omitempty"`
	NextIncarnation uint32     `json:"next_incarnation,omitempty"`
	Members         []Node     `json:"members,omitempty"`
	RetiredDisks    []ID       `json:"retired_disks,omitempty"` // oldest first
	Quorum          *Placement `json:"quorum,omitempty"`
	Skips           []skip     `json:"skips,omitempty"`
}

func (v *View) snapshotMembership() snapshotMembership {
	if v.Version() < Version2 {
		return snapshotMembership{}
	}
	return snapshotMembership{v.version, v.nextIncarnation, v.nodes, v.retired, &v.quorum, v.skips}
}

func (b *snapshotMembership) isSet() bool {
	return b.Version != 0 || b.NextIncarnation != 0 || len(b.Members) > 0 || len(b.RetiredDisks) > 0 || b.Quorum != nil || len(b.Skips) > 0
}

// addMembership validates and loads the members of a snapshot, after its registrations.
func (s *State) addMembership(b *snapshotMembership) error {
	switch {
	case !b.isSet():
		return nil
	case b.Version > VersionMax:
		return fmt.Errorf("%w: cluster version %d", ErrNewerVersion, b.Version)
	case b.Version < Version2 || b.Quorum == nil || len(b.RetiredDisks) > retiredDisksMax:
		return fmt.Errorf("invalid membership at cluster version %d", b.Version)
	}
	e := s.newEdit()
	e.version, e.nextIncarnation, e.retired, e.quorum = b.Version, b.NextIncarnation, b.RetiredDisks, *b.Quorum
	e.skips = b.Skips
	for i, n := range b.Members {
		if i > 0 && n.ID <= b.Members[i-1].ID || n.Admitted < FirstIncarnation || n.Admitted >= b.NextIncarnation {
			return fmt.Errorf("member %d is out of order or has the invalid admission %d", n.ID, n.Admitted)
		}
		if err := e.setNode(n); err != nil {
			return err
		}
	}
	for _, broker := range e.brokers {
		if _, err := e.member(broker.ID); err != nil {
			return err
		}
	}
	s.view = new(e.View)
	if err := s.view.checkPlacement(e.quorum); err != nil {
		return fmt.Errorf("metadata group: %w", err)
	}
	return nil
}

// checkPlacement rejects a placement that no sequence of commands could produce.
func (v *View) checkPlacement(p Placement) error {
	for _, list := range [][]seglog.ReplicaID{p.Initial, p.Observers, p.Voters, p.Learners, p.Live, p.Lost} {
		if !slices.Equal(list, sorted(list)) {
			return errors.New("replicas are out of order")
		}
	}
	wanted := slices.Concat(p.Wanted, p.Observers)
	switch {
	case len(p.Initial) == 0 || len(p.Wanted) == 0 || len(p.Voters) == 0:
		return errors.New("no voters")
	case len(NodesOf(wanted)) != len(wanted):
		return errors.New("two wanted replicas on one node")
	case p.Reported > p.Revision || !isSubset(slices.Concat(wanted, p.Voters, p.Learners, p.Lost), p.Live):
		return errors.New("reported members contradict the wanted or live replicas")
	}
	for _, r := range p.Live {
		if _, known := v.Node(NodeOf(r)); !known || IncarnationOf(r) < FirstIncarnation || IncarnationOf(r) >= v.nextIncarnation {
			return fmt.Errorf("replica %x was never issued", uint64(r))
		}
	}
	return nil
}
