package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// ClusterStatusOptions configures ClusterStatus.
type ClusterStatusOptions struct {
	Brokers Brokers
	Limit   int  // of the listed partitions
	Wait    bool // first wait until no partition is leaderless, under-replicated or moving
	JSON    bool
}

// ClusterStatus prints the state of a cluster. An unhealthy cluster is a result, not an error.
func ClusterStatus(ctx context.Context, env Env, o ClusterStatusOptions) error {
	return administerCluster(ctx, env, o.Brokers, o.run)
}

func (o ClusterStatusOptions) run(ctx context.Context, env Env, a *clusterAdmin) error {
	arguments := adminapi.StatusArguments{Listed: o.Limit}
	s, err := a.status(ctx, arguments, false)
	if err == nil && o.Wait {
		s, err = a.wait(ctx, env, arguments, untilHealthy)
	}
	if err != nil {
		return fmt.Errorf("get cluster status: %w", err)
	}
	warnIfOutdated(env, s)
	if o.JSON {
		return PrintJSON(env.Out, s)
	}
	return printStatus(env.Out, s)
}

func warnIfOutdated(env Env, s adminapi.Status) {
	if !s.Current {
		env.reporter().printf("warning: node %d could not confirm its metadata with a majority, so this may be outdated", s.ReportedBy)
	}
}

func printStatus(w io.Writer, s adminapi.Status) error {
	err := errors.Join(
		escape.Linef(w, "Cluster ID:       %s", s.ClusterID),
		escape.Linef(w, "Cluster version:  %s", describeVersion(s)),
		escape.Linef(w, "Metadata quorum:  %s", describeQuorum(s.Quorum)),
		escape.Linef(w, "Partitions:       %s", describePartitionCounts(s)),
		escape.Linef(w, ""),
		nodeTable(s, false).print(w))
	for _, n := range s.Nodes {
		if n.WaitsFor != "" {
			err = errors.Join(err, escape.Linef(w, "The decommission of node %d waits for %s", n.ID, n.WaitsFor))
		}
	}
	if err != nil || len(s.Partitions) == 0 {
		return err
	}
	t := newTable("TOPIC", "PARTITION", "LEADER", "REPLICAS", "IN SYNC", "ADDING", "REMOVING", "WAITS FOR")
	for _, p := range s.Partitions {
		t.add(p.Topic, p.Partition, numberOr(p.Leader, "none"), formatNodes(p.Replicas), cmp.Or(formatNodes(p.InSync), "?"),
			cmp.Or(formatNodes(p.Adding), "-"), cmp.Or(formatNodes(p.Removing), "-"), p.WaitsFor)
	}
	err = errors.Join(escape.Linef(w, ""), t.print(w))
	if more := s.Affected - len(s.Partitions); more > 0 && err == nil {
		return escape.Linef(w, "and %s more; --limit N lists up to N", humanize.Int(int64(more)))
	}
	return err
}

func describeVersion(s adminapi.Status) string {
	newest := newestVersion(s)
	switch outdated := nodeIDs(s, func(n adminapi.Node) bool { return n.VersionMax != nil && *n.VersionMax < newest }); {
	case newest <= s.Version:
		return fmt.Sprint(s.Version)
	case len(outdated) > 0:
		return fmt.Sprintf("%d (for version %d, upgrade %s, then run `oncemq cluster finalize`)", s.Version, newest, nameNodes(outdated))
	}
	return fmt.Sprintf("%d (`oncemq cluster finalize` raises it to %d)", s.Version, newest)
}

// newestVersion returns the highest cluster version that the reporting node supports.
func newestVersion(s adminapi.Status) int16 {
	if n, ok := findNode(s, s.ReportedBy); ok && n.VersionMax != nil {
		return *n.VersionMax
	}
	return s.Version
}

func describeQuorum(q adminapi.Quorum) string {
	var voters, observers []int32
	for _, m := range q.Members {
		if m.Voter {
			voters = append(voters, m.Node)
		} else {
			observers = append(observers, m.Node)
		}
	}
	parts := []string{"leader " + numberOr(q.Leader, "none"), fmt.Sprint("term ", q.Term), "voters " + formatNodes(voters)}
	if len(observers) > 0 {
		parts = append(parts, "observers "+formatNodes(observers))
	}
	if q.Moving {
		parts = append(parts, "members are changing")
	}
	return strings.Join(parts, "; ")
}

func describePartitionCounts(s adminapi.Status) string {
	text := fmt.Sprintf("%s; %s leaderless, %s under-replicated, %s moving", humanize.Int(int64(s.PartitionCount)),
		humanize.Int(int64(s.Leaderless)), humanize.Int(int64(s.UnderReplicated)), humanize.Int(int64(s.Moving)))
	if s.BytesLeft > 0 {
		text += " with " + FormatBytes(float64(s.BytesLeft)) + " left to copy"
	}
	return text
}

func findNode(s adminapi.Status, id int32) (adminapi.Node, bool) {
	if i := slices.IndexFunc(s.Nodes, func(n adminapi.Node) bool { return n.ID == id }); i >= 0 {
		return s.Nodes[i], true
	}
	return adminapi.Node{}, false
}

// nodeIDs returns the nodes that match and are not removed.
func nodeIDs(s adminapi.Status, match func(adminapi.Node) bool) (ids []int32) {
	for _, n := range s.Nodes {
		if n.State != adminapi.NodeRemoved && match(n) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

func anyNode(adminapi.Node) bool { return true }

// nameNodes returns "node 1" or "nodes 1,2".
func nameNodes(ids []int32) string {
	if len(ids) == 1 {
		return "node " + formatNodes(ids)
	}
	return "nodes " + formatNodes(ids)
}
