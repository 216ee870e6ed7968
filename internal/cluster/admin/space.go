package admin

import (
	"context"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moveplan"
	"github.com/oncemq/oncemq/internal/cluster/survey"
)

// measure adds the sizes of the replicas and the room on the disks to a cluster. It returns the
// nodes' reports.
func (a *Admin) measure(ctx context.Context, c *moveplan.Cluster) nodeReports {
	var up []int32
	for _, b := range c.View.Brokers() {
		if a.node.Up(b.ID) {
			up = append(up, b.ID)
		}
	}

	asked := make(chan survey.Sizes)
	go func() { asked <- survey.AskSizes(ctx, a.node, up) }()
	reports := a.collectReports(ctx, a.node.Up)
	sizes := <-asked

	// A plan is rejected as a whole if one of its partitions has changed during the calls.
	c.View = a.node.Topics()
	c.Bytes = sizes.Largest()
	c.Disks = map[int32]moveplan.Disk{}
	for node, report := range reports {
		if report.CopyRoom != nil {
			c.Disks[node] = moveplan.Disk{Room: *report.CopyRoom, Stored: sizes[node], Waiting: report.WaitingCopies}
		}
	}
	return reports
}

// mayHaveBacklog reports whether moveplan.FindBacklog could find anything. It makes no calls.
func mayHaveBacklog(c moveplan.Cluster) bool {
	return moveplan.MayGrow(c.View) || slices.ContainsFunc(c.View.Nodes(), func(n metadata.Node) bool {
		return n.State == metadata.NodeDecommissioning || c.Nodes[n.ID].Dead
	})
}

// MovesWithoutSpace returns the number of partitions that the mover would copy if a node had room for
// them. It is 0 unless this node is the metadata leader.
func (a *Admin) MovesWithoutSpace() int { return int(a.withoutSpace.Load()) }
