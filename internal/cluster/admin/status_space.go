package admin

import (
	"context"
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moveplan"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// reportsAndBacklog returns the nodes' reports, and the automatic moves that cannot start.
func (a *Admin) reportsAndBacklog(ctx context.Context) (nodeReports, moveplan.Backlog) {
	// The metadata leader decides which nodes are dead, and marks them; see mover.markNodes.
	c := a.clusterForPlans()
	for id, node := range c.Nodes {
		member, _ := c.View.Node(id)
		node.Dead = !node.Up && member.AwaitsBalancing
		c.Nodes[id] = node
	}

	if !mayHaveBacklog(c) {
		return a.collectReports(ctx, func(int32) bool { return true }), moveplan.Backlog{}
	}
	reports := a.measure(ctx, &c)
	return reports, moveplan.FindBacklog(c)
}

// spaceWaits tells which partitions wait for disk space.
type spaceWaits struct {
	reports nodeReports
	backlog moveplan.Backlog
}

// count returns the number of partitions of which a copy does not fit.
func (w spaceWaits) count(topics []*metadata.Topic) (count int) {
	for _, t := range topics {
		for _, p := range t.Partitions {
			if w.backlog.LacksSpace[p.Group] || len(w.heldCopies(p)) > 0 {
				count++
			}
		}
	}
	return count
}

// heldCopies describes the space that the copies of a partition lack on their nodes.
func (w spaceWaits) heldCopies(p metadata.Partition) (needs []string) {
	const mebibyte = 1 << 20
	for _, node := range p.Replicas {
		report := w.reports[node]
		switch bytes := report.WaitingCopies[raftid.Group(p.Group)]; {
		case bytes > 0 && report.OutOfInodes:
			needs = append(needs, fmt.Sprintf("free inodes on node %d", node))
		case bytes > 0:
			needs = append(needs, fmt.Sprintf("%d MiB more disk space on node %d", (bytes+mebibyte-1)/mebibyte, node))
		}
	}
	return needs
}

// explain adds disk space to what a listed partition waits for.
func (w spaceWaits) explain(row *adminapi.Partition, p metadata.Partition) {
	needs := w.heldCopies(p)
	if len(needs) == 0 {
		for _, node := range p.Replicas[:p.ReplicationFactor()] {
			switch report := w.reports[node]; {
			case report.OutOfInodes:
				needs = append(needs, fmt.Sprintf("free inodes on node %d", node))
			case report.DiskFull:
				needs = append(needs, fmt.Sprintf("disk space on node %d", node))
			}
		}
	}

	if len(needs) > 0 {
		row.WaitsFor = strings.Join(needs, " and ") + ", then " + row.WaitsFor
	}
	if w.backlog.LacksSpace[p.Group] {
		row.WaitsFor += "; no other node has the disk space for a copy"
	}
}
