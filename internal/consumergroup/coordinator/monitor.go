package coordinator

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Stats are a coordinator's metrics.
type Stats struct {
	// Groups is the number of consumer groups in each state.
	Groups map[string]int64
	// ShareGroups is the number of share groups in each state.
	ShareGroups map[string]int64
	// Loads counts shard loads, and Skipped the unreadable records found during them.
	Loads, Skipped int64
	// Committed holds committed offsets, up to the requested limit. Unlisted counts the rest,
	// including those of groups whose names are not valid UTF-8.
	Committed []GroupOffset
	Unlisted  int64
	// Listed holds the groups of all types whose names are valid UTF-8, up to the requested limit.
	Listed []store.Listed
}

// GroupOffset is a consumer group's committed offset for one partition.
type GroupOffset struct {
	Group string
	store.Partition
	Offset int64
}

// Stats returns the metrics, with at most offsetsMax offsets and as many groups. It omits
// partitions that are loading or losing leadership.
func (c *Coordinator) Stats(caller Caller, offsetsMax int) Stats {
	v := Stats{
		Groups: map[string]int64{
			store.Empty: 0, classic.PreparingRebalance: 0, classic.CompletingRebalance: 0, store.Stable: 0,
			consumer.Assigning: 0, consumer.Reconciling: 0,
		},
		ShareGroups: map[string]int64{store.Empty: 0, store.Stable: 0},
	}
	v.Loads, v.Skipped = c.shards.Counts()
	for _, s := range c.shards.Loaded() {
		remaining := offsetsMax - len(v.Committed)
		here, err := executeOn(s, caller, func(Stats) bool { return false }, func(g *consumer.Groups, _ store.Time, respond func(Stats)) { respond(shardStats(g, remaining)) })
		if err != nil {
			continue
		}
		for state, n := range here.Groups {
			v.Groups[state] += n
		}
		for state, n := range here.ShareGroups {
			v.ShareGroups[state] += n
		}
		v.Committed = append(v.Committed, here.Committed...)
		v.Listed = append(v.Listed, here.Listed[:min(len(here.Listed), offsetsMax-len(v.Listed))]...)
		v.Unlisted += here.Unlisted
	}
	return v
}

// shardStats returns the metrics of one partition's groups.
func shardStats(g *consumer.Groups, offsetsMax int) Stats {
	v := Stats{Groups: make(map[string]int64), ShareGroups: make(map[string]int64)}
	for _, one := range g.List() {
		count := 0
		if one.Type == store.TypeShare {
			v.ShareGroups[one.State]++
		} else {
			v.Groups[one.State]++
			_, count = g.Count(one.Group)
		}
		v.Unlisted += int64(count)
		if !isLabelValue(one.Group) {
			continue
		}
		v.Listed = append(v.Listed, one)
		if len(v.Committed) == offsetsMax {
			continue
		}
		offsets := g.Committed(one.Group, nil)
		for _, o := range offsets[:min(count, offsetsMax-len(v.Committed))] {
			v.Committed = append(v.Committed, GroupOffset{one.Group, o.Partition, o.Offset.Offset})
			v.Unlisted--
		}
	}
	return v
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

// isLabelValue reports whether a group ID can label a metric. Prometheus's text format cannot escape
// the characters that a terminal acts on, and a replacement could collide with another group's ID.
func isLabelValue(id string) bool {
	return utf8.ValidString(id) && !strings.ContainsFunc(id, func(r rune) bool {
		return unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
	})
}
