package mirror

import (
	"context"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// This file has what a planned promotion says about the deliveries of share groups.

// notCopiedYet returns the reason to wait for a group whose offsets differ.
func (g groupChange) notCopiedYet() error {
	for at, wanted := range g.changed() {
		if current, exists := g.current[at]; exists && current.offset == wanted.offset && g.share {
			return unequalf("the finished records of share group %q are not copied yet: keep a copier of this release running", g.group)
		}
	}
	return unequalf("the offsets of group %q are not copied yet", g.group)
}

// warnOfRepeats names the share groups that may repeat something of what they have done on the source,
// although the mirrors have passed the comparison.
func (p *promoter) warnOfRepeats(ctx context.Context, state inspection, r *Report) error {
	groups := slices.DeleteFunc(slices.Clone(r.Groups), func(name string) bool { return !state.groups.isShare(name) })
	onSource := p.source.startOffsets(ctx, groups, p.cfg.Selection.Topic)

	for _, name := range groups {
		if err := ignore(onSource[name].Err, errNoStartOffsets); err != nil && !clientsecurity.Denied(err) {
			return err
		}

		copied := state.offsets[name].Value
		for _, at := range slices.SortedFunc(maps.Keys(copied), topicPartition.Compare) {
			switch original := onSource[name].Value[at]; {
			case original.untold && original.offset < state.logs.ends[at].Value.offset:
				r.warn(mayRepeat+"the source is not OnceMQ at cluster version 6 or later", name, at.Topic)
			case copied[at].untold && original.deliveries != "":
				r.warn(mayRepeat+"the destination is below cluster version 6", name, at.Topic)
			case awaitsDeadLetters(copied[at]):
				r.warn("share group %q has records of %s that await their dead letters, which this cluster writes after the group's "+
					"first fetch; one that the source has written without noting it is then stored twice", name, at.Topic)
			}
		}
	}
	return nil
}

const mayRepeat = "share group %q continues at its oldest unfinished record of %s, so finished records may be delivered again: "

func awaitsDeadLetters(c commit) bool {
	g := sharestate.NewGroup("", share.Position{Start: c.offset, Deliveries: c.deliveries})
	_, waiting := g.Backlog(share.Range{}, nil)
	return waiting > 0
}
