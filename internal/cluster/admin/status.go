package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/repairadvice"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// clusterStatusTimeout limits Status, which waits that long only for a frozen node or a missing
// majority.
const clusterStatusTimeout = time.Second

// Status describes the cluster from the metadata, the leader table and calls to each node. It
// wakes no Raft group that is not moving. It fails only with metadata.ErrUnknownTopic.
func (a *Admin) Status(ctx context.Context, arguments adminapi.StatusArguments) (adminapi.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, clusterStatusTimeout)
	defer cancel()
	confirmed := make(chan bool, 1)
	go func() { confirmed <- a.client.Confirm(ctx) == nil }()
	reports, backlog := a.reportsAndBacklog(ctx)
	s := adminapi.Status{ClusterID: a.node.ClusterID(), ReportedBy: a.node.NodeID(), Current: <-confirmed}
	view := a.node.Topics()
	s.Version, s.Nodes, s.Quorum = int16(view.Version()), a.describeNodes(view, reports), a.describeQuorum(view, reports)
	a.explainDecommissions(s.Nodes, reports, backlog.Stranded)
	topics := view.All()
	if arguments.Topic != "" {
		t, ok := view.ByName(arguments.Topic)
		if !ok && s.Current {
			return s, fmt.Errorf("%w: %.300q", metadata.ErrUnknownTopic, arguments.Topic)
		}
		topics = slices.DeleteFunc(topics, func(other *metadata.Topic) bool { return other != t })
	}
	addPartitions(&s, topics, a.node.Leaders().Leadership, reports, min(max(arguments.Listed, 0), adminapi.ListedMax))

	space := spaceWaits{reports: reports, backlog: backlog}
	s.WaitingForSpace = space.count(topics)
	for i := range s.Partitions {
		p := &s.Partitions[i]
		t, _ := view.ByName(p.Topic)
		space.explain(p, t.Partitions[p.Partition])
		for _, id := range p.Replicas {
			if member, _ := view.Node(id); member.Awaited && member.State.Staying() && !slices.Contains(p.Removing, id) {
				p.WaitsFor += fmt.Sprintf("; the evacuation of node %d was canceled", id)
			}
		}
		if remedy := repairadvice.ForPartition(t, p.Partition, a.node.Leaders(), a.node.Up); remedy != "" {
			p.WaitsFor += "; as a last resort, " + remedy
		}
		if !arguments.Details {
			p.PartitionDetails = nil
		}
	}
	return s, nil
}

// describeNodes returns the nodes without their counts of replicas.
func (a *Admin) describeNodes(view *metadata.View, reports nodeReports) []adminapi.Node {
	members := view.Nodes()
	nodes, brokers := make([]adminapi.Node, len(members)), a.node.Brokers()
	for i, m := range members {
		nodes[i] = adminapi.Node{ID: m.ID, PeerAddress: m.Address, State: adminapi.NodeState(m.State)}
		if at := slices.IndexFunc(brokers, func(b metadata.Broker) bool { return b.ID == m.ID }); at >= 0 {
			b := brokers[at]
			nodes[i].Address, nodes[i].Rack = net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))), b.Rack
		}
		if r, ok := reports[m.ID]; ok {
			nodes[i].Up, nodes[i].VersionMax, nodes[i].FreeBytes = true, new(int16(r.VersionMax)), r.FreeBytes
			nodes[i].DiskFull = r.DiskFull
			nodes[i].OutOfInodes = r.OutOfInodes
			nodes[i].DiskUsage = r.DiskUsage
		}
	}
	return nodes
}

// explainDecommissions sets WaitsFor of the nodes whose decommission is held up.
func (a *Admin) explainDecommissions(nodes []adminapi.Node, reports nodeReports, stranded map[int32]int) {
	if !slices.ContainsFunc(nodes, func(node adminapi.Node) bool { return node.State == adminapi.NodeDecommissioning }) {
		return
	}
	quorum, _ := a.node.Topics().Placement(metadata.MetadataGroup)
	down := slices.DeleteFunc(metadata.NodesOf(quorum.Wanted), func(id int32) bool {
		_, up := reports[id]
		return up || slices.Contains(metadata.NodesOf(quorum.Voters), id)
	})
	for i, node := range nodes {
		switch {
		case node.State != adminapi.NodeDecommissioning:
		case stranded[node.ID] > 0:
			nodes[i].WaitsFor = fmt.Sprintf("a spare node for %d of its replicas: start or add a node, free disk space, or raise partition.max.per.node", stranded[node.ID])
		case len(down) > 0 && !quorum.Settled():
			nodes[i].WaitsFor = humanize.Nodes(down) + " to come up and vote on the metadata"
		}
	}
}

// describeQuorum returns the metadata group as its leader reports it, or else as this node knows
// it.
func (a *Admin) describeQuorum(view *metadata.View, reports nodeReports) adminapi.Quorum {
	q := a.node.LocalQuorum()
	for _, r := range reports {
		if r.Quorum != nil && r.Quorum.Term >= q.Term {
			q = *r.Quorum
		}
	}
	if p, ok := view.Placement(metadata.MetadataGroup); ok {
		q.Moving = !p.Settled()
	}
	return q
}

// addPartitions adds the partitions of topics to the counts of s and its nodes, and lists up to
// limit of them.
func addPartitions(s *adminapi.Status, topics []*metadata.Topic, leadership func(*metadata.Partition) leadertable.Leadership, reports nodeReports, limit int) {
	nodes := make(map[int32]*adminapi.Node, len(s.Nodes))
	for i := range s.Nodes {
		nodes[s.Nodes[i].ID] = &s.Nodes[i]
	}
	var lists [3][]adminapi.Partition // in the order of Status.Partitions
	for _, t := range topics {
		for i, p := range t.Partitions {
			known := leadership(&t.Partitions[i])
			countReplicas(nodes, p, known.Leader)
			s.PartitionCount++
			list, left := 2, reports.bytesLeft(p, known.Leader)
			switch {
			case !known.Ready:
				list, s.Leaderless = 0, s.Leaderless+1
			case underReplicated(p, known):
				list, s.UnderReplicated = 1, s.UnderReplicated+1
			case p.Settled():
				continue
			}
			s.Affected++
			if !p.Settled() {
				s.Moving++
			}
			if left != nil {
				s.BytesLeft += *left
			}
			if len(lists[list]) < limit {
				row := describePartition(p, known, reports)
				row.Topic, row.Partition = t.Name, int32(i)
				lists[list] = append(lists[list], row)
			}
		}
	}
	all := append([]adminapi.Partition{}, slices.Concat(lists[:]...)...)
	s.Partitions = all[:min(len(all), limit)]
}

func countReplicas(nodes map[int32]*adminapi.Node, p metadata.Partition, leader int32) {
	successor := false
	for _, id := range p.Replicas {
		if node, ok := nodes[id]; ok {
			node.Replicas++
			successor = successor || id != leader && node.State == adminapi.NodeActive
		}
	}
	if node, ok := nodes[leader]; ok && slices.Contains(p.Replicas, leader) {
		node.Leaders++
		if !successor {
			node.SoleLeaders++
		}
	}
}

// underReplicated reports whether a partition with a leader has fewer good copies than it should.
func underReplicated(p metadata.Partition, known leadertable.Leadership) bool {
	return len(known.InSync) < p.FullISR() || len(known.Corrupt) > 0
}

func describePartition(p metadata.Partition, known leadertable.Leadership, reports nodeReports) adminapi.Partition {
	row := adminapi.Partition{
		Replicas: p.Replicas, Adding: []int32{}, Removing: p.Replicas[p.ReplicationFactor():], BytesLeft: reports.bytesLeft(p, known.Leader),
		PartitionDetails: &adminapi.PartitionDetails{Rebuilding: []int32{}, Corrupt: append([]int32{}, known.Corrupt...)},
	}
	if total, ok := reports[known.Leader].BytesTotal[raftid.Group(p.Group)]; ok && row.BytesLeft != nil {
		row.BytesTotal = new(max(total, *row.BytesLeft))
	}
	if known.Ready {
		row.Leader, row.InSync = &known.Leader, known.InSync
	}
	placement := p.Placement()
	for _, r := range placement.Wanted {
		if slices.Contains(placement.Voters, r) {
			continue
		}
		row.Adding = append(row.Adding, r.Node())
		if slices.Contains(metadata.NodesOf(placement.Lost), r.Node()) {
			row.Rebuilding = append(row.Rebuilding, r.Node())
		}
	}
	row.WaitsFor = waitsFor(row, known, reports)

	// If nothing is wrong with the replicas that exist, the partition waits only for further ones.
	intact := known.Ready && len(known.InSync) == len(p.Replicas) && len(known.Corrupt) == 0
	if intact && p.Settled() && p.GrowsTo() > 0 {
		row.WaitsFor = fmt.Sprintf("another node with room, to grow to %d replicas", p.GrowsTo())
	}
	return row
}

// waitsFor returns what must happen next for a partition to become healthy and settled.
func waitsFor(p adminapi.Partition, known leadertable.Leadership, reports nodeReports) string {
	without := func(nodes, others []int32) []int32 {
		return slices.DeleteFunc(slices.Clone(nodes), func(id int32) bool { return slices.Contains(others, id) })
	}
	needed := p.Replicas
	if known.Ready {
		needed = without(p.Replicas, p.Removing)
	}
	down := slices.DeleteFunc(slices.Clone(needed), func(id int32) bool { _, up := reports[id]; return up })
	switch behind := without(needed, known.InSync); {
	case len(down) > 0:
		return humanize.Nodes(down) + " to come up"
	case len(known.Offline) > 0:
		return "the offline replica on " + humanize.Nodes(known.Offline)
	case len(known.Corrupt) > 0:
		return "the repair of corrupt data on " + humanize.Nodes(known.Corrupt)
	case !known.Ready:
		return "an election"
	case len(behind) > 0:
		return humanize.Nodes(behind) + " to catch up"
	}
	if len(p.Removing) > 0 {
		return "the verification of the replicas that stay"
	}
	return "the membership change to commit"
}

// nodeReports has the report of each node that responded.
type nodeReports map[int32]peercall.Report

// bytesLeft returns nil unless the partition's leader has reported it.
func (r nodeReports) bytesLeft(p metadata.Partition, leader int32) *int64 {
	if left, ok := r[leader].BytesLeft[raftid.Group(p.Group)]; ok && !p.Settled() {
		return &left
	}
	return nil
}

// collectReports asks this node and the selected peers at once, until ctx ends.
func (a *Admin) collectReports(ctx context.Context, selected func(node int32) bool) nodeReports {
	reports := make(nodeReports)
	var mu sync.Mutex
	ask := func(node int32) {
		var report peercall.Report
		if reply, err := a.node.Call(ctx, node, peercall.NodeReport, nil); err == nil && json.Unmarshal(reply, &report) == nil {
			mu.Lock()
			defer mu.Unlock()
			reports[node] = report
		}
	}
	var calls panics.Group
	for _, p := range a.node.Peers() {
		if selected(int32(p.ID)) {
			calls.Go(func() { ask(int32(p.ID)) })
		}
	}
	ask(a.node.NodeID())
	calls.Wait()
	return reports
}
