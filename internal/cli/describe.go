package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// DescribeTopicsOptions configures DescribeTopics.
type DescribeTopicsOptions struct {
	Brokers []string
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
}

// DescribeTopics prints the current state of topics and their partitions. It waits only for missing
// leaders, for at most leaderWait.
func DescribeTopics(ctx context.Context, env Env, o DescribeTopicsOptions) error {
	c, err := connect(ctx, o.Brokers, env.reporter(), kgo.ClientID("oncemq"))
	if err != nil {
		return err
	}
	defer c.close()
	details, err := c.topicsAfterLeaderWait(ctx, o.UnderReplicated || o.Unavailable, o.Names...)
	if err != nil || len(details) == 0 {
		return err
	}
	list := c.describe(ctx, details)
	if o.UnderReplicated || o.Unavailable {
		for i := range list {
			list[i].Partitions = slices.DeleteFunc(list[i].Partitions, func(p describedPartition) bool {
				return !(o.Unavailable && p.Leader == nil || o.UnderReplicated && len(p.InSync) < len(p.Replicas))
			})
		}
		list = slices.DeleteFunc(list, func(t describedTopic) bool { return len(t.Partitions) == 0 })
	}
	if o.JSON {
		return PrintJSON(env.Out, list...)
	}
	var text bytes.Buffer
	for i := range list {
		if i > 0 {
			text.WriteByte('\n')
		}
		list[i].print(&text)
	}
	_, err = env.Out.Write(text.Bytes())
	return err
}

// leaderWait is how long to wait before reporting a partition as leaderless. It covers an election
// and the propagation of its result, as for a topic just created through another broker.
const leaderWait = time.Second

// topicsAfterLeaderWait calls topics until all partitions have a leader or leaderWait has passed.
func (c *connection) topicsAfterLeaderWait(ctx context.Context, internal bool, names ...string) ([]kadm.TopicDetail, error) {
	over := time.NewTimer(leaderWait)
	defer over.Stop()
	for {
		details, err := c.topics(ctx, internal, names...)
		if err != nil || !slices.ContainsFunc(details, leaderless) {
			return details, err
		}
		select {
		case <-over.C:
			return details, nil
		case <-ctx.Done():
			return nil, ErrInterrupted
		case <-time.After(retryInterval):
		}
	}
}

func leaderless(topic kadm.TopicDetail) bool {
	return slices.ContainsFunc(topic.Partitions.Sorted(), func(p kadm.PartitionDetail) bool { return p.Leader < 0 })
}

// topics returns the metadata of the named topics. Without names it returns all topics sorted by
// name, including internal topics if internal is set.
func (c *connection) topics(ctx context.Context, internal bool, names ...string) ([]kadm.TopicDetail, error) {
	if len(names) > 0 {
		var found []kadm.TopicDetail
		for _, name := range names {
			detail, err := c.lookupTopic(ctx, name)
			if err != nil {
				return nil, err
			}
			found = append(found, detail)
		}
		return found, nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	details, err := hedged(ctx, func(ctx context.Context) (kadm.TopicDetails, error) { return c.admin.ListTopicsWithInternal(ctx) })
	if errors.Is(err, context.Canceled) {
		return nil, ErrInterrupted
	}
	if err != nil {
		return nil, fmt.Errorf("list topics: %w", err)
	}
	if !internal {
		details.FilterInternal()
	}
	return details.Sorted(), nil
}

// optionalTimeout limits the wait for a response that the command can do without.
const optionalTimeout = 3 * time.Second

// describe adds offsets, sizes and settings to the metadata. Values that no broker returns stay
// unknown.
func (c *connection) describe(ctx context.Context, details []kadm.TopicDetail) []describedTopic {
	ctx, cancel := context.WithTimeout(ctx, optionalTimeout)
	defer cancel()
	var names []string
	var set kadm.TopicsSet
	for _, detail := range details {
		names = append(names, detail.Topic)
		set.Add(detail.Topic, detail.Partitions.Numbers()...)
	}
	var begins, ends kadm.ListedOffsets
	var dirs kadm.DescribedAllLogDirs
	var configs kadm.ResourceConfigs
	var wg sync.WaitGroup
	wg.Go(func() { begins, _ = c.admin.ListStartOffsets(ctx, names...) })
	wg.Go(func() { ends, _ = c.admin.ListEndOffsets(ctx, names...) })
	wg.Go(func() { dirs, _ = c.admin.DescribeAllLogDirs(ctx, set) })
	wg.Go(func() { configs, _ = c.admin.DescribeTopicConfigs(ctx, names...) })
	wg.Wait()
	list := make([]describedTopic, 0, len(details))
	for _, detail := range details {
		t := describedTopic{
			Topic: detail.Topic, ID: base64.RawURLEncoding.EncodeToString(detail.ID[:]), PartitionCount: len(detail.Partitions),
			ReplicationFactor: detail.Partitions.NumReplicas(), Configs: nonDefaultConfigs(configs, detail.Topic),
		}
		for _, partition := range detail.Partitions.Sorted() {
			p := describedPartition{Partition: partition.Partition, Replicas: partition.Replicas, InSync: inSync(partition)}
			p.Begin, p.End = offset(begins, partition), offset(ends, partition)
			if partition.Leader >= 0 {
				p.Leader = &partition.Leader
				if log, ok := dirs[partition.Leader].LookupPartition(detail.Topic, partition.Partition); ok {
					p.Bytes = &log.Size
				}
			}
			t.Partitions = append(t.Partitions, p)
		}
		list = append(list, t)
	}
	return list
}

// inSync returns the ISR members that are up. It returns nil without a leader, because only the
// leader knows the ISR.
func inSync(p kadm.PartitionDetail) []int32 {
	if p.Leader < 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(p.ISR), func(node int32) bool { return slices.Contains(p.OfflineReplicas, node) })
}

func offset(listed kadm.ListedOffsets, of kadm.PartitionDetail) *int64 {
	at, ok := listed.Lookup(of.Topic, of.Partition)
	if !ok || at.Err != nil {
		return nil
	}
	return &at.Offset
}

// nonDefaultConfigs returns the settings of a topic that are set on it or on the brokers.
func nonDefaultConfigs(configs kadm.ResourceConfigs, topic string) map[string]string {
	all, err := configs.On(topic, nil)
	if err != nil || all.Err != nil {
		return nil
	}
	set := make(map[string]string)
	for _, config := range all.Configs {
		if config.Source != kmsg.ConfigSourceDefaultConfig {
			set[config.Key] = config.MaybeValue()
		}
	}
	return set
}

// print formats the topic as text.
func (t *describedTopic) print(text *bytes.Buffer) {
	fmt.Fprintf(text, "%s: %s, replication factor %d\n", t.Topic, formatPartitions(t.PartitionCount), t.ReplicationFactor)
	for _, name := range slices.Sorted(maps.Keys(t.Configs)) {
		fmt.Fprintf(text, "%s=%s\n", name, t.Configs[name])
	}
	var rows []string
	for _, p := range t.Partitions {
		size := "?"
		if p.Bytes != nil {
			size = FormatBytes(float64(*p.Bytes))
		}
		rows = append(rows, fmt.Sprintf("%d\t%s\t%s\t%s\t%s\t%s\t%s",
			p.Partition, numberOr(p.Leader, "none"), formatNodes(p.Replicas), cmp.Or(formatNodes(p.InSync), "?"), numberOr(p.Begin, "?"), numberOr(p.End, "?"), size))
	}
	_ = printTable(text, "PARTITION\tLEADER\tREPLICAS\tIN SYNC\tBEGIN\tEND\tSIZE", rows)
}

// numberOr formats *n, or returns none if n is nil.
func numberOr[Number int | int32 | int64](n *Number, none string) string {
	if n == nil {
		return none
	}
	return fmt.Sprint(*n)
}

// formatNodes formats node IDs as a comma-separated list.
func formatNodes(ids []int32) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(ids), "[]"), " ", ",")
}
