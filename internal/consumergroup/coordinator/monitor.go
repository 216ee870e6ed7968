package coordinator

import (
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// warnUsage is the store.Store.Usage above which a shard warns. Committed offsets do not expire by
// default, so the state only grows until somebody deletes groups.
const warnUsage = 0.5

// warnOfLimit logs that the shard's groups approach their limit.
func (s *shard) warnOfLimit() {
	if usage := s.groups.Usage(); usage > warnUsage {
		s.c.events.Warn("group coordinator is filling up; new groups are rejected at its limit",
			"partition", s.Index(), "used_percent", int(100*usage), "groups", s.groups.Len(), "hint", sharedlimit.GroupState.Remedy)
	}
}

// eventBreakdown is what the summary of a burst of events reports.
var eventBreakdown = loglimit.Breakdown{Count: []string{"group", "reason"}, Sum: []string{"groups"}}

// holdEvents logs the new events once the records produced so far are committed, so that a deposed
// coordinator reports no generation that never took effect.
func (s *shard) holdEvents() {
	events := s.groups.TakeEvents()
	if len(events) == 0 {
		return
	}
	s.AfterCommit(func() {
		for _, e := range events {
			s.c.logEvent(e)
		}
	})
}

func (c *Coordinator) logEvent(e store.Event) {
	group := loglimit.Text(e.Group)
	switch e.Kind {
	case store.RebalanceStarted:
		c.events.Info("consumer group rebalance started", causeAttrs(group, e.Cause)...)
	case store.RebalanceCompleted:
		c.events.Info("consumer group rebalance completed", "group", group, "generation", e.Generation,
			"members", e.Members, "protocol", loglimit.Text(e.Protocol))
	case store.GroupEmptied:
		c.events.Info("consumer group is empty", "group", group, "generation", e.Generation)
	case store.MemberTimedOut:
		c.events.Warn("consumer group member removed", causeAttrs(group, e.Cause)...)
	case store.GroupUpgraded:
		c.events.Info("consumer group upgraded to the consumer protocol", "group", group, "members", e.Members)
	case store.GroupDowngraded:
		c.events.Info("consumer group downgraded to the classic protocol", "group", group, "members", e.Members)
	case store.AssignmentTooLarge:
		c.events.Warn("consumer group subscribes to too many partitions; keeping its assignment", "group", group, "members", e.Members)
	case store.ShareMembersChanged:
		c.events.Info("share group members changed", append(causeAttrs(group, e.Cause), "members", e.Members)...)
	case store.ShareOriginsFull:
		c.events.Warn("no room to remember a share group's topics; it may miss the first records of new ones",
			"group", group, "hint", "subscribe to fewer topics, delete unused groups, or set share.auto.offset.reset=earliest")
	case store.ShareMemberTimedOut:
		c.events.Warn("share group member removed", causeAttrs(group, e.Cause)...)
	}
}

func causeAttrs(group string, c store.Cause) []any {
	attrs := []any{"group", group, "reason", c.Reason}
	if c.Member != "" {
		attrs = append(attrs, "member_id", loglimit.Text(c.Member), "client_id", loglimit.Text(c.ClientID), "client_host", loglimit.Text(c.ClientHost))
	}
	if c.ClientReason != "" {
		attrs = append(attrs, "client_reason", loglimit.Text(c.ClientReason))
	}
	return attrs
}

// logMove logs that this node has started or stopped coordinating the shard's groups, if it has
// any.
func (s *shard) logMove(msg string) {
	if groups := s.groups.Len(); groups > 0 {
		s.c.events.Info(msg, "topic", metadata.OffsetsTopic, "partition", s.Index(), "leader_epoch", int64(s.Term()), "groups", groups)
	}
}
