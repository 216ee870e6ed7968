package coordinator

import (
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
)

// Vitals are what a coordinator tells of itself.
type Stats struct {
	// Groups is how many groups it has, by their states.
	Groups map[string]int64
	// Loads is how often it has read the groups of a partition from the log, Skipped how many records it could not understand
	// then.
	Loads, Skipped int64
	// Committed are the offsets of the groups, at most as many as were asked for, and Unlisted how many are left out, those of groups
	// among them whose names are no UTF-8.
	Committed []GroupOffset
	Unlisted  int64
	// Listed are the groups whose names are UTF-8, at most as many as were asked for.
	Listed []classic.Listed
}

// GroupOffset is an offset that a group has committed.
type GroupOffset struct {
	Group string
	classic.Partition
	Offset int64
}

// Vitals returns them, with at most so many offsets and as many groups. Partitions that are being loaded, or lost at the moment, are
// left out.
func (c *Coordinator) Stats(caller Caller, offsetsMax int) Stats {
	v := Stats{
		Groups: map[string]int64{classic.Empty: 0, classic.PreparingRebalance: 0, classic.CompletingRebalance: 0, classic.Stable: 0},
		Loads:  c.loads.Load(), Skipped: c.skipped.Load(),
	}
	for _, s := range c.serving() {
		if s.ready() != nil {
			continue
		}
		room := offsetsMax - len(v.Committed)
		here, err := askShard(s, caller, func(Stats) bool { return false }, func(g *classic.Groups, _ classic.Time, answer func(Stats)) { answer(survey(g, room)) })
		if err != nil {
			continue
		}
		for state, n := range here.Groups {
			v.Groups[state] += n
		}
		v.Committed = append(v.Committed, here.Committed...)
		v.Listed = append(v.Listed, here.Listed[:min(len(here.Listed), offsetsMax-len(v.Listed))]...)
		v.Unlisted += here.Unlisted
	}
	return v
}

// survey tells of the groups of one partition.
func survey(g *classic.Groups, offsetsMax int) Stats {
	var groups []classic.Listed
	g.List(func(all []classic.Listed) { groups = all })
	v := Stats{Groups: make(map[string]int64)}
	for _, one := range groups {
		v.Groups[one.State]++
		if utf8.ValidString(one.Group) {
			v.Listed = append(v.Listed, one)
		}
		g.Committed(one.Group, nil, func(offsets []classic.Committed) {
			for _, o := range offsets {
				if len(v.Committed) == offsetsMax || !utf8.ValidString(one.Group) {
					v.Unlisted++
					continue
				}
				v.Committed = append(v.Committed, GroupOffset{one.Group, o.Partition, o.Offset.Offset})
			}
		})
	}
	return v
}
