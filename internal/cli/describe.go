package cli

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/kafka/wire"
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

// describedTopic is the output for one topic.
type describedTopic struct {
	Topic             string `json:"topic"`
	ID                string `json:"topic_id"`
	PartitionCount    int    `json:"partition_count"`
	ReplicationFactor int    `json:"replication_factor"`
	// non-default settings; null if unavailable
	Configs    map[string]string    `json:"configs"`
	Partitions []describedPartition `json:"partitions"`
}

// describedPartition is the output for one partition. Unknown values are null.
type describedPartition struct {
	Partition int32   `json:"partition"`
	Leader    *int32  `json:"leader"`
	Replicas  []int32 `json:"replicas"`
	InSync    []int32 `json:"in_sync_replicas"`
	Begin     *int64  `json:"begin_offset"`
	End       *int64  `json:"end_offset"`
	Bytes     *int64  `json:"bytes"` // size of the leader's log
	// replicas whose node is down or that are out of service; replicas with corrupt data
	Offline []int32 `json:"offline_replicas"`
	Corrupt []int32 `json:"corrupt_replicas"`
	// absent if the topic has no idempotency keys, or the offsets are unknown
	Keys *describedKeys `json:"dedup,omitempty"`
}

// DescribeTopics prints the current state of topics and their partitions. A partition without a
// leader is a result that the output shows, so it causes only a warning, as do the missing settings
// of a topic without any leader. Any other missing value is returned as an error at the end.
func DescribeTopics(ctx context.Context, env Env, o DescribeTopicsOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o DescribeTopicsOptions) run(ctx context.Context, env Env, c *connection) error {
	details, missing := c.topicsAfterLeaderWait(ctx, o.UnderReplicated || o.Unavailable, o.Names)
	moves := c.movesOf(ctx, details...)
	var selected []topicPartition
	for _, detail := range details {
		for _, p := range detail.Partitions.Sorted() {
			if at := (topicPartition{detail.Topic, p.Partition}); o.selects(p, moves[at]) {
				selected = append(selected, at)
			}
		}
	}
	list, warnings := c.describe(ctx, env, details, moves, selected, missing)
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	err := printDescribedTopics(env.Out, list, o.JSON)
	for _, warning := range warnings {
		env.reporter().printf("warning: %s", warning)
	}
	return errors.Join(err, missing.err())
}

// selects reports whether a partition is to be printed.
func (o DescribeTopicsOptions) selects(p kadm.PartitionDetail, m move) bool {
	return !o.Unavailable && !o.UnderReplicated || o.Unavailable && p.Leader < 0 || o.UnderReplicated && len(inSync(p)) < m.copies(p)
}

// leaderWait is how long to wait before reporting a partition as leaderless. It covers an election
// and the propagation of its result, as for a topic just created through another broker.
const leaderWait = time.Second

// topicsAfterLeaderWait calls topics until all partitions have a leader or leaderWait has passed.
func (c *connection) topicsAfterLeaderWait(ctx context.Context, internal bool, names []string) ([]kadm.TopicDetail, *failures) {
	over := time.NewTimer(leaderWait)
	defer over.Stop()
	for {
		missing := new(failures)
		details := c.topics(ctx, internal, names, missing)
		if !slices.ContainsFunc(details, hasLeaderless) {
			return details, missing
		}
		select {
		case <-over.C:
		case <-ctx.Done():
		case <-time.After(retryInterval):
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

// describe adds offsets, sizes and settings to the metadata of the selected partitions, which must
// be grouped by topic. It returns warnings for what is unknown for lack of a leader, and adds all
// else that is unknown to missing.
func (c *connection) describe(ctx context.Context, env Env, details []kadm.TopicDetail, moves moves, selected []topicPartition, missing *failures) (list []describedTopic, warnings []string) {
	var configs results[string, map[string]string]
	var wg sync.WaitGroup
	wg.Go(func() { configs = c.nonDefaultConfigs(ctx, byTopic(selected).Topics()) })
	var corrupt results[string, map[int32][]int32]
	wg.Go(func() { corrupt = c.corruptReplicas(ctx, byTopic(selected).Topics()) })
	l := c.leaders(env, details...)
	l.skipLeaderless = true
	begins := l.offsets(ctx, selected, logStart)
	ends, keys := l.logEnds(ctx, selected)
	sizes := l.sizes(ctx, selected)
	wg.Wait()
	var leaderless, withoutSettings int64
	for i, at := range selected {
		topic := l.topics[at.topic]
		if i == 0 || selected[i-1].topic != at.topic {
			list = append(list, describedTopic{
				Topic: at.topic, ID: base64.RawURLEncoding.EncodeToString(topic.ID[:]), PartitionCount: len(topic.Partitions),
				ReplicationFactor: moves.replicationFactor(topic), Configs: configs[at.topic].value,
			})
		}
		detail := topic.Partitions[at.partition]
		p := describedPartition{
			Partition: at.partition, Replicas: detail.Replicas, InSync: inSync(detail),
			Begin: begins.known(at), End: ends.known(at), Bytes: sizes.known(at), Keys: keys[at],
			Offline: append([]int32{}, detail.OfflineReplicas...), Corrupt: corrupt[at.topic].value[at.partition],
		}
		if leader := l.of(at); leader < 0 {
			leaderless++
		} else {
			p.Leader = &leader
			missing.add(cmp.Or(begins[at].err, ends[at].err), "get the offsets of %v", at)
			missing.add(sizes[at].err, "get the size of %v", at)
		}
		t := &list[len(list)-1]
		t.Partitions = append(t.Partitions, p)
	}
	for _, t := range list {
		if err := configs[t.Topic].err; slices.ContainsFunc(t.Partitions, func(p describedPartition) bool { return p.Leader != nil }) {
			missing.add(err, "read the settings of topic %s", t.Topic)
		} else if err != nil {
			withoutSettings++
		}
	}
	if leaderless > 0 {
		warnings = append(warnings, "no offsets or size for "+FormatCount(leaderless, "partition")+" without a leader")
	}
	if withoutSettings > 0 {
		warnings = append(warnings, "no settings for "+FormatCount(withoutSettings, "topic")+" without a leader")
	}
	return list, warnings
}

// inSync returns the ISR members that are up. It returns nil without a leader, because only the
// leader knows the ISR.
func inSync(p kadm.PartitionDetail) []int32 {
	if p.Leader < 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(p.ISR), func(node int32) bool { return slices.Contains(p.OfflineReplicas, node) })
}

// nonDefaultConfigs returns the settings that are set on each topic or on the brokers.
func (c *connection) nonDefaultConfigs(ctx context.Context, topics []string) results[string, map[string]string] {
	return askInPages(ctx, topicPages, topics, nameBytes, func(ctx context.Context, page []string) (results[string, map[string]string], error) {
		got := make(results[string, map[string]string], len(page))
		described, err := hedged(ctx, func(ctx context.Context) (kadm.ResourceConfigs, error) {
			return c.admin.DescribeTopicConfigs(ctx, page...)
		})
		for _, topic := range described {
			if topic.Err != nil {
				got[topic.Name] = result[map[string]string]{err: brokerError(topic.Err, topic.ErrMessage)}
				continue
			}
			set := make(map[string]string)
			for _, config := range topic.Configs {
				if config.Source != kmsg.ConfigSourceDefaultConfig {
					set[config.Key] = config.MaybeValue()
				}
			}
			got[topic.Name] = result[map[string]string]{value: set}
		}
		return got, err
	})
}

// corruptReplicas returns the nodes with a corrupt replica, by topic and partition. They are nil if
// the broker does not report them.
func (c *connection) corruptReplicas(ctx context.Context, topics []string) results[string, map[int32][]int32] {
	pages := topicPages
	pages.timeout = optionalTimeout
	return askInPages(ctx, pages, topics, nameBytes, func(ctx context.Context, page []string) (results[string, map[int32][]int32], error) {
		resp, err := hedged(ctx, func(ctx context.Context) (*kmsg.MetadataResponse, error) {
			req := kmsg.NewPtrMetadataRequest()
			for _, name := range page {
				req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
			}
			wire.RequestCorruptReplicas(req)
			return req.RequestWith(ctx, c.client)
		})
		if err != nil {
			return nil, err
		}
		got := make(results[string, map[int32][]int32], len(page))
		for _, topic := range resp.Topics {
			nodes := make(map[int32][]int32, len(topic.Partitions))
			for i := range topic.Partitions {
				nodes[topic.Partitions[i].Partition] = wire.CorruptReplicas(&topic.Partitions[i])
			}
			if topic.Topic != nil {
				got[*topic.Topic] = result[map[int32][]int32]{value: nodes}
			}
		}
		return got, nil
	})
}

func printDescribedTopics(w io.Writer, list []describedTopic, asJSON bool) error {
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
func printCorruptReplicas(out *bufio.Writer, p describedPartition) {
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
