package node

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// ForkPlan describes what Fork does. The cluster IDs are formatted like Node.ClusterID, and are equal
// if the directory belongs to that fork already.
type ForkPlan struct {
	Node     int32
	From, To string
}

// Fork moves the data directory of a stopped node to a new cluster, whose nodes reject the
// original's and are rejected by them. The directories of one cluster that are forked with the same
// name belong to the same new cluster. Fork passes the plan to confirm, and executes it atomically if
// that returns nil. It uses only env.FS.
func Fork(env Env, dir, name string, confirm func(ForkPlan) error) (plan ForkPlan, err error) {
	n := &Node{env: env, cfg: Config{Dir: dir}}
	defer func() {
		if n.lock != nil {
			err = errors.Join(err, n.lock.Close())
		}
		if err != nil {
			err = fmt.Errorf("fork %s: %w", dir, classify(err))
		}
	}()
	if err := n.lockExisting(); err != nil {
		return plan, err
	}
	if err := n.readIdentity(); err != nil {
		return plan, err
	}
	identity := n.cluster.identity
	id, err := identity.ForkID(name)
	if err != nil {
		return plan, err
	}
	plan = ForkPlan{Node: int32(identity.Node()), From: bootstrap.FormatClusterID(identity.Cluster()), To: bootstrap.FormatClusterID(id)}
	if err := confirm(plan); err != nil {
		return plan, err
	}
	return plan, identity.Fork(name)
}

// isOfOriginal reports whether this cluster is a fork, and b has registered only in its original.
func (n *Node) isOfOriginal(b metadata.Broker) bool {
	return !bytes.HasPrefix(b.Nonce[:], n.forkMark())
}

// forkMark returns the bytes with which the nodes of a fork begin the nonces of their registrations,
// or nil if this cluster is no fork.
func (n *Node) forkMark() []byte {
	if id := n.clusterID(); id != n.state.Node().Cluster {
		return slices.Clone(id[:len(id)/2])
	}
	return nil
}
