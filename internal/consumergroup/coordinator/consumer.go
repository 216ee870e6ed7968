package coordinator

import (
	"cmp"
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// confirmWait is how long a joining member waits for a confirmation of the metadata.
const confirmWait = time.Second

// ConsumerHeartbeat handles ConsumerGroupHeartbeat. At cluster version 1 a join fails with
// metadata.ErrNotFinalized.
func (c *Coordinator) ConsumerHeartbeat(caller Caller, h *consumer.Heartbeat) consumer.Heartbeated {
	r, err := c.config.Consumer.Check(h)
	if err != nil {
		return consumer.Heartbeated{Err: err}
	}
	if c.diskFull() {
		r.ChangeErr = ErrDiskFull
	}
	find := c.shardForGroup
	if h.Epoch == consumer.JoinEpoch {
		find = c.shardForConsumerJoin
	}
	// A deposed coordinator could repeat an assignment that its successor has revoked, since that
	// does not change the member epoch.
	needsReadIndex := func(a consumer.Heartbeated) bool { return a.Err != nil || a.Assignment != nil }
	a, err := execute(find, caller, h.Group, needsReadIndex, func(g *consumer.Groups, now store.Time, respond func(consumer.Heartbeated)) {
		g.ConsumerHeartbeat(now, r, respond)
	})
	a.Err = cmp.Or(err, a.Err)
	return a
}

// shardForConsumerJoin is shardForJoin for the consumer protocol. It waits briefly until a new shard
// can assign partitions, because the member would otherwise get them a heartbeat interval later.
func (c *Coordinator) shardForConsumerJoin(groupID string) (*shard, error) {
	ctx, cancel := context.WithTimeout(c.running, confirmWait)
	defer cancel()
	finalized := func() bool { return c.node.Topics().Version() >= metadata.Version2 }
	if !finalized() && c.node.Refresh(ctx) != nil {
		return nil, ErrLoading
	}
	if !finalized() {
		return nil, metadata.ErrNotFinalized
	}
	s, err := c.shardForJoin(groupID)
	if err == nil {
		select {
		case <-s.confirmed:
		case <-s.ended:
		case <-ctx.Done():
		}
	}
	return s, err
}

// DescribeConsumer handles ConsumerGroupDescribe. The error for a classic or unknown group wraps
// store.ErrGroupNotFound.
func (c *Coordinator) DescribeConsumer(caller Caller, groupIDs []string) []Result[*consumer.Description] {
	return (&bulk[string, *consumer.Description]{
		items: groupIDs, group: itself,
		cost: func(g *consumer.Groups, id string) (handled, gathered int) {
			items := g.DescribeItems(id)
			return items, items
		},
		run: func(g *consumer.Groups, _ store.Time, id string) (r Result[*consumer.Description]) {
			g.DescribeConsumer(id, func(d *consumer.Description, err error) { r.Value, r.Err = d, err })
			return r
		},
	}).execute(c, caller)
}
