// Package clustercmd implements `oncemq cluster` and `oncemq node`, which use OnceMQ's own API.
// `cluster recover` and `cluster fork` open data directories, and are in package offlinecmd.
package clustercmd

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Command returns `oncemq cluster`. more are its subcommands from other packages.
func Command(more ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Show, check, rebalance, recover or fork a cluster, and finalize an upgrade",
		Long: `Manage a OnceMQ cluster. Any node accepts these commands on its Kafka port. "oncemq node" manages
single nodes.`,
	}
	cmd.AddCommand(more...)
	return cmdutil.WithSubcommands(cmd, statusCommand(), checkCommand(), rebalanceCommand(), cancelMovesCommand(), finalizeCommand())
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

func unknownNodeError(s adminapi.Status, id int32) error {
	return fmt.Errorf("node %d does not exist: the cluster has %s (see `oncemq node list`)", id, humanize.Nodes(nodeIDs(s, anyNode)))
}

func metadataRole(q adminapi.Quorum, node int32) string {
	switch i := slices.IndexFunc(q.Members, func(m adminapi.QuorumMember) bool { return m.Node == node }); {
	case q.Leader != nil && *q.Leader == node:
		return "leader"
	case i < 0:
		return "none"
	case q.Members[i].Voter:
		return "voter"
	}
	return "observer"
}

// newestVersion returns the highest cluster version that a running node supports.
func newestVersion(s adminapi.Status) int16 {
	newest := s.Version
	for _, n := range s.Nodes {
		if n.VersionMax != nil {
			newest = max(newest, *n.VersionMax)
		}
	}
	return newest
}

func warnIfOutdated(env cmdutil.Env, s adminapi.Status) {
	if !s.Current {
		env.Reporter().Printf("warning: node %d could not confirm its metadata with a majority, so this may be outdated", s.ReportedBy)
	}
}
