package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/internal/harness"
)

const (
	groupMembers   = 2
	commitInterval = 250 * time.Millisecond
)

// group is a consumer group of franz-go clients, which commit what they have consumed.
type group struct {
	c        *lifecycle
	name     string
	balancer kgo.GroupBalancer
	members  []func() // each stops a member; the oldest is first

	mu          sync.Mutex
	records     [partitions][]history.Record // the first delivery of each offset
	next        offsets                      // after the highest delivered offset
	committed   offsets                      // the highest acknowledged commits
	redelivered int
}

// startGroups starts a consumer group with eager rebalances and one with cooperative ones.
func (c *lifecycle) startGroups() error {
	c.groups = []*group{
		{c: c, name: "billing", balancer: kgo.RangeBalancer()},
		{c: c, name: "audit", balancer: kgo.CooperativeStickyBalancer()},
	}
	for _, g := range c.groups {
		for range groupMembers {
			if err := g.addMember(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *lifecycle) closeGroups() {
	for _, g := range c.groups {
		for _, stop := range g.members {
			stop()
		}
		g.members = nil
	}
}

// awaitGroups waits until the consumer groups have committed all that the topic holds now.
func (c *lifecycle) awaitGroups(ctx context.Context) error {
	ends, err := c.endOffsets(ctx, c.brokers())
	if err != nil {
		return err
	}
	return c.Await(ctx, "the groups", func(context.Context) error {
		for _, g := range c.groups {
			for partition, committed := range g.commits() {
				if committed < ends[partition] {
					return fmt.Errorf("group %s has committed offset %d of %d in partition %d", g.name, committed, ends[partition], partition)
				}
			}
		}
		return nil
	})
}

func (g *group) addMember() error {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(g.c.seeds()...), kgo.DisableClientMetrics(), kgo.AlwaysRetryEOF(),
		kgo.ConsumerGroup(g.name), kgo.ConsumeTopics(topic), kgo.Balancers(g.balancer),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(), kgo.AdjustFetchOffsetsFn(g.checkResume),
		kgo.HeartbeatInterval(500*time.Millisecond), kgo.SessionTimeout(requestTimeout),
		kgo.FetchMaxWait(500*time.Millisecond), kgo.MetadataMinAge(pollInterval),
	)
	if err != nil {
		return fmt.Errorf("create a member of group %s: %w", g.name, err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var consumer sync.WaitGroup
	consumer.Go(func() { g.consume(ctx, client) })
	g.members = append(g.members, func() {
		cancel()
		consumer.Wait()
		client.CloseAllowingRebalance()
	})
	return nil
}

// replaceMember causes a rebalance, after which the members resume at the committed offsets.
func (g *group) replaceMember() error {
	g.members[0]()
	g.members = g.members[1:]
	return g.addMember()
}

func (g *group) consume(ctx context.Context, client *kgo.Client) {
	for ctx.Err() == nil {
		pollCtx, cancel := context.WithTimeout(ctx, commitInterval)
		for pollCtx.Err() == nil {
			fetches := client.PollFetches(pollCtx)
			fetches.EachError(func(_ string, _ int32, err error) { g.checkError("fetch", err) })
			fetches.EachRecord(g.deliver)
			client.AllowRebalance()
		}
		cancel()
		g.commit(ctx, client)
	}
}

// commit commits what the member has consumed.
func (g *group) commit(ctx context.Context, client *kgo.Client) {
	client.CommitOffsetsSync(ctx, client.UncommittedOffsets(), func(_ *kgo.Client, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		if g.checkError("commit", err); err != nil || len(resp.Topics) == 0 {
			return
		}
		var sent offsets
		for _, p := range req.Topics[0].Partitions {
			sent[p.Partition] = batch.Offset(p.Offset)
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		for _, p := range resp.Topics[0].Partitions {
			if g.checkError("commit", kerr.ErrorForCode(p.ErrorCode)); p.ErrorCode == 0 {
				g.committed[p.Partition] = max(g.committed[p.Partition], sent[p.Partition])
			}
		}
	})
}

// checkError reports an error that a consumer cannot get past by retrying or rejoining.
func (g *group) checkError(call string, err error) {
	code, isCode := errors.AsType[*kerr.Error](err)
	_, truncated := errors.AsType[*kgo.ErrDataLoss](err)
	rejoins := code == kerr.RebalanceInProgress || code == kerr.IllegalGeneration || code == kerr.UnknownMemberID
	if truncated || isCode && !code.Retriable && !rejoins {
		g.c.Violate("group %s: %s: %v", g.name, call, err)
	}
}

// checkResume checks the offsets that a member has fetched after a rebalance.
func (g *group) checkResume(_ context.Context, fetched map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	committed := g.commits()
	for partition, offset := range fetched[topic] {
		if at := batch.Offset(max(offset.EpochOffset().Offset, 0)); at < committed[partition] {
			g.c.Violate("group %s resumes partition %d at offset %d, below its commit of %d", g.name, partition, at, committed[partition])
		}
	}
	return fetched, nil
}

func (g *group) deliver(r *kgo.Record) {
	value, err := harness.ParseValue(r.Value)
	offset := batch.Offset(r.Offset)
	g.mu.Lock()
	defer g.mu.Unlock()
	switch next := g.next[r.Partition]; {
	case err != nil:
		g.c.Violate("group %s, partition %d, offset %d: %v", g.name, r.Partition, offset, err)
	case offset > next:
		g.c.Violate("group %s skipped offsets %d to %d of partition %d", g.name, next, offset-1, r.Partition)
	case offset < next: // consumed, but not committed before a rebalance
		g.redelivered++
		return
	}
	g.next[r.Partition] = offset + 1
	g.records[r.Partition] = append(g.records[r.Partition], history.Record{Offset: offset, Value: value})
}

func (g *group) commits() offsets {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.committed
}
