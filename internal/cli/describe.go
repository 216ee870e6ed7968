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

// DescribeTopicsOptions says which topics to describe.
type DescribeTopicsOptions struct {
	Brokers []string
	Names   []string // none: all
	// Of the partitions only those with replicas out of sync, or without a leader; with both, either.
	UnderReplicated, Unavailable bool
	JSON                         bool
}

// describedTopic is a topic as JSON.
type describedTopic struct {
	Topic             string               `json:"topic"`
	ID                string               `json:"topic_id"`
	PartitionCount    int                  `json:"partition_count"`
	ReplicationFactor int                  `json:"replication_factor"`
	Configs           map[string]string    `json:"configs"` // those that are not Kafka's defaults; null: the broker does not tell
	Partitions        []describedPartition `json:"partitions"`
}

// describedPartition has null for what is not known at the moment.
type describedPartition struct {
	Partition int32   `json:"partition"`
	Leader    *int32  `json:"leader"`
	Replicas  []int32 `json:"replicas"`
	InSync    []int32 `json:"in_sync_replicas"`
	Begin     *int64  `json:"begin_offset"`
	End       *int64  `json:"end_offset"`
	Bytes     *int64  `json:"bytes"` // of the leader's log
}

// DescribeTopics prints topics with their partitions, as they are now: nothing is waited for, but a leader for a moment.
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

// settle is how long a partition may be without a leader before it is said to have none. An election takes no longer, and neither
// does the news of one, as of a topic that was created just now through another broker.
const leaderWait = time.Second

// settled is topics, once all partitions have a leader or settle is over.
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

// topics returns what the cluster says of topics, or of all of them, in the order of their names; of the brokers' own with internal.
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
		return nil, fmt.Errorf("ask for the topics: %w", err)
	}
	if !internal {
		details.FilterInternal()
	}
	return details.Sorted(), nil
}

// glance bounds the wait for what can stay unknown.
const optionalTimeout = 3 * time.Second

// describe finds out the rest. What a broker does not tell, since it is away or cannot, stays unknown.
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

// inSync are the replicas in sync that are up; nil without a leader, since nobody else knows.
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

// special returns the settings of a topic that somebody has set, for it or for all topics.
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

// print writes what a person reads.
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

// numberOr is a number as text, or what stands for none.
func numberOr[Number int | int32 | int64](n *Number, none string) string {
	if n == nil {
		return none
	}
	return fmt.Sprint(*n)
}

// nodes lists node ids.
func formatNodes(ids []int32) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(ids), "[]"), " ", ",")
}
