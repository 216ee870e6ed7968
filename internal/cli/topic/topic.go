// Package topic implements `oncemq topic` and `oncemq producers`.
//
// The commands request long lists in pages, from the partitions' leaders (see package adminclient).
// They print what they get, and return what is missing as one error at the end.
package topic

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// Command returns `oncemq topic`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "topic",
		Short: "Create, list, describe, alter, trim and delete topics",
		Long: `Manage topics. A topic is a named log with one or more partitions, each with its own offsets,
starting at 0. Order is guaranteed only within a partition, and records with the same key go to the
same partition. Choose the partition count by the number of consumers that should share the work.`,
	}
	return cmdutil.WithSubcommands(cmd, withTopicFlag(createCommand()), listCommand(), withTopicFlag(describeCommand()),
		withTopicFlag(alterCommand()), withTopicFlag(trimCommand()), withTopicFlag(deleteCommand()))
}

// withTopicFlag lets --topic stand for the arguments of cmd, as in Kafka's tools.
func withTopicFlag(cmd *cobra.Command) *cobra.Command {
	names := cmd.Flags().StringArrayP("topic", "t", nil, "`TOPIC`, instead of the argument")
	return cmdutil.WithArgumentFlag(cmd, "topic", names)
}

// brokerDefault leaves the partition count or replication factor to the broker.
const brokerDefault = -1

// replicationFlag returns --replication-factor if it was given, and brokerDefault otherwise.
func replicationFlag(cmd *cobra.Command, value int32) (int16, error) {
	n, err := cmdutil.OptionalInt(cmd, "replication-factor", value, 1, brokerDefault)
	if n > math.MaxInt16 {
		return 0, fmt.Errorf("--replication-factor: invalid value %d: must be at most %d", n, math.MaxInt16)
	}
	return int16(n), err
}

// changeTimeout limits the wait for a request that trims or deletes many partitions.
const changeTimeout = 3 * cmdutil.RequestTimeout

// A broker gets createWait plus partitionWait for each new partition, whose replicas must create
// their files and elect a leader. createWaitMax is the longest timeout that OnceMQ honors.
const (
	createWait    = 15 * time.Second
	partitionWait = 50 * time.Millisecond
	createWaitMax = 5 * time.Minute
)

// waitForPartitions sets the timeout that c sends with its changes to suit that many new
// partitions. The returned context outlasts it, so that the broker can say what is unfinished.
func waitForPartitions(ctx context.Context, c *cmdutil.Connection, partitions int32) (context.Context, context.CancelFunc) {
	wait := min(createWait+time.Duration(max(partitions, 0))*partitionWait, createWaitMax)
	c.Admin.SetTimeoutMillis(int32(wait.Milliseconds()))
	return context.WithTimeout(ctx, wait+createWait)
}

// adviseIfUnknown adds a line to the error of a change to topic if its outcome is unknown.
func adviseIfUnknown(err error, topic string) error {
	if !adminclient.OutcomeUnknown(err) {
		return err
	}
	return fmt.Errorf("%w\nthe outcome is unknown: check with `oncemq topic describe %s`", err, topic)
}

const minInSync = "min.insync.replicas"

// warnAboutReplication warns about replication settings that are valid but rarely intended. minimum
// is the topic's min.insync.replicas, or empty if unknown.
func warnAboutReplication(n *cmdutil.Reporter, factor int, minimum string) {
	if required, _ := strconv.Atoi(minimum); factor > 0 && required > factor {
		n.Printf("warning: %s=%d exceeds the replication factor %d: the broker caps it, so acks=all waits for all replicas", minInSync, required, factor)
	}
	if factor == 2 {
		n.Printf("warning: with replication factor 2, a OnceMQ partition is unavailable if either replica is down; 3 tolerates one failure")
	}
}
