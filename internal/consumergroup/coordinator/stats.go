package coordinator

import (
	"cmp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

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
	// Usage is the highest store.Store.Usage of a shard.
	Usage float64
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

// Stats returns the metrics, with at most offsetsMax offsets and as many groups. The groups that were
// active most recently come first, so abandoned ones get only the room that is left. It omits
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

	// A group without offsets needs a place in Listed, but must not take one in Committed.
	listed, committed := mostActive{limit: offsetsMax}, mostActive{limit: offsetsMax}
	for _, s := range c.shards.Loaded() {
		usage, _ := s.list(caller, never, func(g Summary) {
			v.count(g)
			if !isLabelValue(g.Group) {
				return
			}
			listed.add(s, g)
			if g.offsets > 0 {
				committed.add(s, g)
			}
		})
		v.Usage = max(v.Usage, usage)
	}

	for _, g := range listed.sorted() {
		v.Listed = append(v.Listed, g.Listed)
	}
	v.Committed = readOffsets(caller, committed.sorted(), offsetsMax)
	v.Unlisted = max(v.Unlisted-int64(len(v.Committed)), 0) // a group may have committed more since
	return v
}

// count adds a group to the totals, with all its offsets as unlisted.
func (v *Stats) count(g Summary) {
	if g.Type == store.TypeShare {
		v.ShareGroups[g.State]++
	} else {
		v.Groups[g.State]++
	}
	v.Unlisted += int64(g.offsets)
}

// never is needsReadIndex for metrics, which may be stale.
func never[A any](A) bool { return false }

// located is a group with its shard.
type located struct {
	Summary
	shard *shard
}

// mostActive selects the limit groups that were active most recently, in memory for twice as many.
type mostActive struct {
	limit  int
	groups []located
}

func (m *mostActive) add(s *shard, g Summary) {
	m.groups = append(m.groups, located{g, s})
	if len(m.groups) > 2*m.limit {
		m.sorted()
	}
}

// sorted returns the selection, the most active group first.
func (m *mostActive) sorted() []located {
	slices.SortFunc(m.groups, func(a, b located) int {
		if order := cmp.Compare(a.inactivity(), b.inactivity()); order != 0 {
			return order
		}
		return strings.Compare(a.Group, b.Group)
	})
	m.groups = m.groups[:min(len(m.groups), m.limit)]
	return m.groups
}

// inactivity orders the groups: those with members, those without by their idle time, and last the
// share groups without members.
func (g Summary) inactivity() uint64 {
	switch {
	case g.Members > 0:
		return 0
	case g.Idle == NoIdleTime:
		return 1 << 63
	}
	return 1 + uint64(g.Idle)
}

// readOffsets returns the first offsetsMax offsets of the groups, with one request to each shard.
func readOffsets(caller Caller, groups []located, offsetsMax int) (all []GroupOffset) {
	var shards []*shard
	wanted := map[*shard][]located{}
	for _, g := range groups {
		if offsetsMax == 0 {
			break
		}
		if wanted[g.shard] == nil {
			shards = append(shards, g.shard)
		}
		g.offsets = min(g.offsets, offsetsMax)
		offsetsMax -= g.offsets
		wanted[g.shard] = append(wanted[g.shard], g)
	}

	for _, s := range shards {
		here, _ := executeOn(s, caller, never, func(state *consumer.Groups, _ store.Time, respond func([]GroupOffset)) {
			var found []GroupOffset
			for _, g := range wanted[s] {
				offsets := state.Committed(g.Group, nil)
				for _, o := range offsets[:min(len(offsets), g.offsets)] {
					found = append(found, GroupOffset{g.Group, o.Partition, o.Offset.Offset})
				}
			}
			respond(found)
		})
		all = append(all, here...)
	}
	return all
}

// isLabelValue reports whether a group ID can label a metric. Prometheus's text format cannot escape
// the characters that a terminal acts on, and a replacement could collide with another group's ID.
func isLabelValue(id string) bool {
	return utf8.ValidString(id) && !strings.ContainsFunc(id, func(r rune) bool {
		return unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
	})
}
