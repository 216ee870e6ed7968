package mirror

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/difference"
)

// The copier destroys nothing on the word of a source that has lost data. A source that is restored
// from an old disk snapshot also has its old settings, ACLs and log start offsets, and nothing marks
// them as old. Only its logs show it, which then lack records of the mirrors.
//
// So a cut reads all of those first, and the high watermarks last. The destination follows only once
// every mirror is known to be a copy of the log that the cut has seen. One partition is enough to
// doubt all: a topic without new records looks the same in the snapshot.

// doubt returns why the source of a cut may have lost data, as far as this copier's mirrors show.
func (c *checkpointer) doubt(k *cut) error {
	if k.storedErr != nil {
		return k.storedErr
	}

	state := c.flow.snapshot()
	for _, at := range k.partitions {
		if p, tracked := state.partitions[at]; !tracked || !k.confirms(&p) {
			return waiting{fmt.Errorf("%v is not known to have all records of its mirror", at)}
		}
	}
	return nil
}

// confirms reports whether the source of the cut has all records of a partition's mirror.
func (k *cut) confirms(p *partition) bool {
	end := k.ends[p.at]
	switch {
	case p.diverged > 0:
		return false
	case p.end == 0:
		return true
	case end.Err != nil || end.Value.offset < k.copied[p.at].end:
		return false
	}

	// A batch that cannot be copied has passed the check, and a new setting may be what admits it.
	return k.follows(p) || isObstacle(p.fault)
}

// lostElsewhere returns the name of another copier's mirror whose source has lost records, or "".
func (k *cut) lostElsewhere() string {
	for _, at := range partitionsOfTopics(k.survey.others) {
		if k.stored[at].Diverged > 0 {
			return at.Topic
		}
	}
	return ""
}

// resolve lets the destination follow a cut's settings and rights if it trusts the source, and keeps
// the differences that remain for the checkpoint. Its error holds the checkpoint back.
func (c *checkpointer) resolve(ctx context.Context, k *cut) (trusted bool, _ error) {
	found := k.comparison.differences
	doubt := c.doubt(k)
	elsewhere := k.lostElsewhere()

	switch resolvable := slices.ContainsFunc(found, func(d difference.Difference) bool { return d.Resolve != nil }); {
	case elsewhere != "":
		// That topic may be unrelated, so the records and offsets of this copier go on.
		c.keep(append(slices.Clip(found), difference.New(adminapi.SettingsDiffer, "",
			"no settings, rights or deletions are copied, because the source has lost records of mirror %s", elsewhere)))
		return false, nil
	case doubt != nil && resolvable:
		c.keep(found)
		return false, doubt
	case doubt != nil || k.survey.anySealed():
		c.keep(found)
		return doubt == nil, nil
	}

	errs := make([]error, len(found))
	inParallel(len(found), func(i int) {
		errs[i] = difference.ErrInProgress
		if found[i].Resolve != nil {
			errs[i] = found[i].Resolve(ctx)
		}
	})

	var remaining []difference.Difference
	var fault error
	for i, err := range errs {
		if err != nil {
			remaining = append(remaining, found[i])
		}
		fault = cmp.Or(fault, ignore(err, difference.ErrInProgress))
	}
	c.keep(remaining)
	return true, fault
}

// keep publishes the differences of a comparison, and logs those that are new.
func (c *checkpointer) keep(found []difference.Difference) {
	const loggedMax = 20

	known := make(map[adminapi.Difference]bool, len(c.differences))
	for _, d := range c.differences {
		known[d.Difference] = true
	}

	var list []adminapi.Difference
	logged := 0
	for _, d := range found {
		list = append(list, d.Difference)
		if !known[d.Difference] && d.Resolve == nil && logged < loggedMax {
			c.cfg.Logger.Warn("destination differs from the source", "kind", d.Kind, "difference", d.Text)
			logged++
		}
	}
	c.differences = found
	c.compared = true

	c.mu.Lock()
	defer c.mu.Unlock()
	c.progress.Differences = list
	c.progress.ACLDifferences = c.comparer.rights.Unequal()
}
