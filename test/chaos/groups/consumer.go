package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
)

const (
	// consumerPartitionsMax limits the partitions of the topic with --protocol consumer.
	consumerPartitionsMax = 1000
	// roundsPerLeave is the mean number of turns that each member has until one of its group leaves.
	// A group of more than 100 members loses as many as several such groups.
	roundsPerLeave = 3
)

// consumerGroup is a group of the consumer protocol, as its members know it.
type consumerGroup struct {
	*group
	mu        sync.Mutex
	consumers []*consumer
	owners    []*consumer // by partition
}

// consumer is a member of a consumerGroup. One worker acts for it.
type consumer struct {
	group *consumerGroup
	name  string
	lives int // how often it has left
	epoch int32
	owned []int32 // changed only under the group's mutex
	// acknowledged means that the coordinator knows owned, so that a heartbeat can omit all fields.
	acknowledged bool
}

func (m *consumer) id() string { return fmt.Sprint(m.name, "-", m.lives) }

func newConsumerGroup(g *group, members, partitions int) *consumerGroup {
	cg := &consumerGroup{group: g, owners: make([]*consumer, partitions)}
	for i := range members {
		cg.consumers = append(cg.consumers, &consumer{group: cg, name: fmt.Sprint("member-", i)})
	}
	return cg
}

// own replaces a member's partitions and epoch. It fails if another member has one of them.
func (m *consumer) own(epoch int32, partitions []int32) error {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range m.owned {
		g.owners[p] = nil
	}
	for _, p := range partitions {
		if other := g.owners[p]; other != nil {
			return fmt.Errorf("%s: %s got partition %d at epoch %d, while %s owns it at epoch %d",
				g.name, m.name, p, epoch, other.name, other.epoch)
		}
		g.owners[p] = m
	}
	m.epoch, m.owned = epoch, partitions
	return nil
}

// checkSettled returns a retriable error unless all members have joined and share the partitions
// evenly.
func (g *consumerGroup) checkSettled() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if p := slices.Index(g.owners, nil); p >= 0 {
		return fmt.Errorf("%w: %s: partition %d has no owner", errRetriable, g.name, p)
	}
	quota := len(g.owners) / len(g.consumers)
	for _, m := range g.consumers {
		if m.epoch != g.consumers[0].epoch || len(m.owned) < quota || len(m.owned) > quota+1 {
			return fmt.Errorf("%w: %s: %s has %d partitions at epoch %d", errRetriable, g.name, m.name, len(m.owned), m.epoch)
		}
	}
	return nil
}

// consumerTest is a run with --protocol consumer.
type consumerTest struct {
	*chaosTest
	topicID            [16]byte
	churning           atomic.Bool
	heartbeats, leaves atomic.Int64
}

// runConsumers has the groups form, and then change members while their coordinator is killed. One
// more group, with a single member, must keep its epoch throughout.
func (c *chaosTest) runConsumers(parent context.Context, topicID [16]byte) error {
	t := &consumerTest{chaosTest: c, topicID: topicID}
	var groups []*consumerGroup
	shares := make([][]*consumer, workers)
	for i, g := range c.all[:c.groups] {
		groups = append(groups, newConsumerGroup(g, c.members, c.partitions()))
		for j, m := range groups[i].consumers {
			shares[(i+j)%workers] = append(shares[(i+j)%workers], m)
		}
	}
	ctx, end := context.WithCancelCause(parent)
	var running sync.WaitGroup
	defer running.Wait()
	defer end(nil)
	var longest atomic.Int64
	running.Go(func() { end(t.bystand(ctx, newConsumerGroup(c.all[c.groups], 1, c.partitions()), &longest)) })
	startedAt := time.Now()
	for i, share := range shares {
		if len(share) > 0 {
			running.Go(func() { end(t.work(ctx, c.newClient(1+i), share)) })
		}
	}
	admin := c.newClient(0)
	defer admin.close()
	if err := t.awaitSettled(ctx, admin, groups); err != nil {
		return err
	}
	c.Logf("all consumer groups stable after %.2f s; the longest heartbeat and commit of another group took %d ms",
		time.Since(startedAt).Seconds(), time.Duration(longest.Load()).Milliseconds())

	t.churning.Store(true)
	if _, err := c.killRepeatedly(ctx, admin, &t.heartbeats); err != nil {
		return err
	}
	t.churning.Store(false)
	if err := t.awaitSettled(ctx, admin, groups); err != nil {
		return err
	}
	if c.counters.unknown.Load() == 0 || t.leaves.Load() == 0 {
		return errors.New("inconclusive: no kill interrupted a heartbeat, or no member left")
	}
	c.Logf("%d kills: %d heartbeats, %d interrupted, %d members replaced, %d commits; no partition had two owners, no offset regressed or was lost",
		c.kills, t.heartbeats.Load(), c.counters.unknown.Load(), t.leaves.Load(), c.counters.commits.Load())
	return context.Cause(ctx)
}

// awaitSettled waits until the members and the coordinator agree that each group is stable.
func (t *consumerTest) awaitSettled(ctx context.Context, admin *client, groups []*consumerGroup) error {
	for _, g := range groups {
		err := retry(ctx, func() error {
			if err := g.checkSettled(); err != nil {
				return err
			}
			a, err := callCoordinator(admin, g.group, &kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: []string{g.name}},
				func(a *kmsg.ConsumerGroupDescribeResponse) int16 { return a.Groups[0].ErrorCode })
			if err != nil {
				return err
			}
			if d := a.Groups[0]; d.State != "Stable" || len(d.Members) != len(g.consumers) {
				return fmt.Errorf("%w: %s is %s with %d members", errRetriable, g.name, d.State, len(d.Members))
			}
			return admin.read(g.group)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// work acts for its members in turn, until ctx is done or a guarantee is violated.
func (t *consumerTest) work(ctx context.Context, worker *client, members []*consumer) error {
	defer worker.close()
	for ctx.Err() == nil {
		for _, m := range members {
			act := t.turn
			if t.churning.Load() && m.epoch > 0 && worker.random.IntN(roundsPerLeave*min(t.members, 100)) == 0 {
				act = t.leave
			}
			if err := act(ctx, worker, m); err != nil {
				return err
			}
		}
	}
	return nil
}

// bystand acts for the only member of g, and records its longest turn in nanoseconds.
func (t *consumerTest) bystand(ctx context.Context, g *consumerGroup, longest *atomic.Int64) error {
	worker, m := t.newClient(-2), g.consumers[0]
	defer worker.close()
	for settledAt := int32(0); ; {
		startedAt := time.Now()
		if err := t.turn(ctx, worker, m); err != nil {
			return err
		}
		longest.Store(max(longest.Load(), int64(time.Since(startedAt))))
		if settledAt == 0 && g.checkSettled() == nil {
			settledAt = m.epoch
		}
		if settledAt != 0 && (m.epoch != settledAt || g.checkSettled() != nil) {
			return fmt.Errorf("%s was rebalanced although its member did not change", g.name)
		}
		if !delay.Sleep(ctx, retryBackoff) {
			return nil
		}
	}
}

// turn sends a heartbeat, and then reads and commits the offsets of the member's partitions among
// the first few.
func (t *consumerTest) turn(ctx context.Context, worker *client, m *consumer) error {
	if err := t.heartbeat(ctx, worker, m); err != nil {
		return err
	}
	for _, p := range m.owned {
		if p >= partitions {
			continue
		}
		err := retry(ctx, func() error {
			if err := worker.read(m.group.group); err != nil {
				return err
			}
			return worker.commitAs(m.group.group, int(p), m.id(), m.epoch)
		})
		if err != nil {
			return err
		}
		t.counters.commits.Add(1)
	}
	return nil
}

func sendHeartbeat(worker *client, m *consumer, req *kmsg.ConsumerGroupHeartbeatRequest) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
	req.Version, req.Group, req.MemberID = 1, m.group.name, m.id()
	return callCoordinator(worker, m.group.group, req, func(a *kmsg.ConsumerGroupHeartbeatResponse) int16 { return a.ErrorCode })
}

func (t *consumerTest) heartbeat(ctx context.Context, worker *client, m *consumer) error {
	interrupted := 0
	return retry(ctx, func() error {
		req := &kmsg.ConsumerGroupHeartbeatRequest{MemberEpoch: m.epoch, RebalanceTimeoutMillis: -1}
		if !m.acknowledged {
			req.RebalanceTimeoutMillis, req.SubscribedTopicNames = int32(sessionTimeout.Milliseconds()), []string{topic}
			if req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}; len(m.owned) > 0 {
				req.Topics = append(req.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: t.topicID, Partitions: m.owned})
			}
		}
		a, err := sendHeartbeat(worker, m, req)
		switch m.acknowledged = false; {
		case errors.Is(err, errRetriable):
			if interrupted++; interrupted == 1 {
				t.counters.unknown.Add(1)
			}
			return err
		case errors.Is(err, kerr.FencedMemberEpoch) && interrupted > 1:
			// The coordinator accepts the previous epoch, which covers only one lost response.
			return errors.Join(errRetriable, m.own(0, nil))
		case err != nil:
			return fmt.Errorf("%s at epoch %d: %w", m.name, m.epoch, err)
		case a.MemberEpoch < m.epoch:
			return fmt.Errorf("%s: the epoch of %s fell from %d to %d", m.group.name, m.name, m.epoch, a.MemberEpoch)
		}
		t.heartbeats.Add(1)
		owned := m.owned
		if a.Assignment != nil {
			owned = nil
			for _, share := range a.Assignment.Topics {
				owned = append(owned, share.Partitions...)
			}
		}
		m.acknowledged = slices.Equal(owned, m.owned)
		return m.own(a.MemberEpoch, owned)
	})
}

// leave removes a member from its group. Its next turn joins under a new ID.
func (t *consumerTest) leave(ctx context.Context, worker *client, m *consumer) error {
	if err := m.own(0, nil); err != nil {
		return err
	}
	interrupted := false
	err := retry(ctx, func() error {
		_, err := sendHeartbeat(worker, m, &kmsg.ConsumerGroupHeartbeatRequest{MemberEpoch: -1, RebalanceTimeoutMillis: -1})
		if interrupted && errors.Is(err, kerr.UnknownMemberID) {
			return nil
		}
		interrupted = true
		return err
	})
	m.lives, m.acknowledged = m.lives+1, false
	t.leaves.Add(1)
	return err
}
