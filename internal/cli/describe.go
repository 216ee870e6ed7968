package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
)

// DescribeTopicsOptions configures DescribeTopics.
type DescribeTopicsOptions struct {
	Brokers Brokers
	Names   []string // empty: all topics
	// UnderReplicated selects partitions with a replica outside the ISR, and Unavailable those
	// without a leader. If both are set, either condition selects a partition.
	UnderReplicated, Unavailable bool
	JSON                         bool
}

// DescribeTopics prints the current state of topics and their partitions. A partition without a
// leader is a result that the output shows, so it causes only a warning, as do the missing settings
// of a topic without any leader. Any other missing value is returned as an error at the end.
func DescribeTopics(ctx context.Context, env Env, o DescribeTopicsOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o DescribeTopicsOptions) run(ctx context.Context, env Env, c *connection) error {
	details, missing := c.topicsAfterLeaderWait(ctx, o.UnderReplicated || o.Unavailable, o.Names)
	moves := c.MovesOf(ctx, details...)
	var selected []topicPartition
	for _, detail := range details {
		for _, p := range detail.Partitions.Sorted() {
			if at := (topicPartition{Topic: detail.Topic, Partition: p.Partition}); o.selects(p, moves[at]) {
				selected = append(selected, at)
			}
		}
	}
	list, warnings := c.Leaders(env.Now, details...).Describe(ctx, moves, selected, missing)
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	err := printDescribedTopics(env.Out, list, o.JSON)
	for _, warning := range warnings {
		env.reporter().printf("warning: %s", warning)
	}
	return errors.Join(err, missing.Err())
}

// selects reports whether a partition is to be printed.
func (o DescribeTopicsOptions) selects(p kadm.PartitionDetail, m adminclient.Move) bool {
	return !o.Unavailable && !o.UnderReplicated || o.Unavailable && p.Leader < 0 || o.UnderReplicated && m.UnderReplicated(p)
}

// leaderWait is how long to wait before reporting a partition as leaderless. It covers an election
// and the propagation of its result, as for a topic just created through another broker.
const leaderWait = time.Second

// topicsAfterLeaderWait calls topics until all partitions have a leader or leaderWait has passed.
func (c *connection) topicsAfterLeaderWait(ctx context.Context, internal bool, names []string) ([]kadm.TopicDetail, *adminclient.Failures) {
	over := time.NewTimer(leaderWait)
	defer over.Stop()
	for {
		missing := new(adminclient.Failures)
		details := c.topics(ctx, internal, names, missing)
		if !slices.ContainsFunc(details, hasLeaderless) {
			return details, missing
		}
		select {
		case <-over.C:
		case <-ctx.Done():
		case <-time.After(adminclient.RetryInterval):
			continue
		}
		return details, missing
	}
}

func hasLeaderless(topic kadm.TopicDetail) bool {
	for _, p := range topic.Partitions {
		if p.Leader < 0 {
			return true
		}
	}
	return false
}

// optionalTimeout limits the wait for a response that the command can do without, or can request
// again.
const optionalTimeout = 3 * time.Second

func printDescribedTopics(w io.Writer, list []adminclient.Topic, asJSON bool) error {
	if asJSON {
		return PrintJSON(w, list...)
	}
	out := bufio.NewWriter(w) // keeps the first error for Flush
	for i, t := range list {
		if i > 0 {
			_ = out.WriteByte('\n')
		}
		_ = escape.Linef(out, "%s: %s, replication factor %d", escape.Name(t.Topic), formatPartitions(t.PartitionCount), t.ReplicationFactor)
		for _, name := range slices.Sorted(maps.Keys(t.Configs)) {
			_ = escape.Linef(out, "%s=%s", name, escape.Name(t.Configs[name]))
		}
		rows := newTable("PARTITION", "LEADER", "REPLICAS", "IN SYNC", "BEGIN", "END", "SIZE")
		for _, p := range t.Partitions {
			size := "?"
			if p.Bytes != nil {
				size = FormatBytes(float64(*p.Bytes))
			}
			rows.add(p.Partition, numberOr(p.Leader, "none"), formatNodes(p.Replicas), cmp.Or(formatNodes(p.InSync), "?"), numberOr(p.Begin, "?"), numberOr(p.End, "?"), size)
		}
		_ = rows.print(out)
		printKeys(out, t.Partitions)
		for _, p := range t.Partitions {
			printCorruptReplicas(out, p)
		}
	}
	return out.Flush()
}

// printCorruptReplicas prints a line for each corrupt replica of a partition.
func printCorruptReplicas(out *bufio.Writer, p adminclient.Partition) {
	for _, node := range p.Corrupt {
		effect := "; it leads only if no other replica can"
		switch {
		case slices.Contains(p.Offline, node):
			effect = " and offline"
		case len(p.Replicas) == 1:
			effect = "; its intact records are served"
		}
		_ = escape.Linef(out, "partition %d: the replica on node %d is corrupt%s", p.Partition, node, effect)
	}
}

// formatNodes formats node IDs as a comma-separated list.
func formatNodes(ids []int32) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(ids), "[]"), " ", ",")
}
