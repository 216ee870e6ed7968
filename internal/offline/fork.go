package offline

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
)

// ForkPlan describes what Fork does. The cluster IDs are formatted like Node.ClusterID, and are
// equal if the directory belongs to that fork already.
type ForkPlan struct {
	Node     int32
	From, To string
}

// Fork moves the data directory of a stopped node to a new cluster, whose nodes reject the
// original's and are rejected by them. The directories of one cluster that are forked with the same
// name belong to the same new cluster. Fork passes the plan to confirm, and executes it atomically
// if that returns nil.
func Fork(env Env, dir, name string, confirm func(ForkPlan) error) (plan ForkPlan, err error) {
	d := newDirectory(env, dir)
	defer func() {
		if err = d.finish(err); err != nil {
			err = fmt.Errorf("fork %s: %w", dir, err)
		}
	}()
	if err := d.LockExisting(); err != nil {
		return plan, err
	}
	if err := d.ReadIdentity(); err != nil {
		return plan, err
	}
	identity := d.Identity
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
