package node

import (
	"errors"

	"github.com/oncemq/oncemq/internal/cluster/admission"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
)

// admit is bootstrap.IdentityConfig.Admit. The peer listener opens early in a start, so an
// application can arrive before the parts that decide on it exist.
func (n *Node) admit(a bootstrap.Application) (bootstrap.Admission, error) {
	if !n.metadataOpen.Load() {
		return bootstrap.Admission{}, errors.New("this node is starting or shutting down")
	}
	return n.newAdmitter().Admit(n.running, a)
}

func (n *Node) newAdmitter() *admission.Admitter {
	return &admission.Admitter{
		Self:          n.NodeID(),
		Address:       n.cfg.PeerAddress,
		ClusterID:     n.ClusterID(),
		Logger:        n.env.Logger,
		Metadata:      n.client,
		Membership:    n.metadata.Membership,
		MissingVoters: func() []string { return n.reachVoters().missing },
		Nodes:         n,
		Up:            n.Up,
		RunningNodes:  n.RunningNodes,
		Peer:          n.cluster.transport.Peer,
		BeforeJoin:    n.dir.Identity.MarkGrown,
		BeforeReplace: n.InheritSettings,
	}
}
