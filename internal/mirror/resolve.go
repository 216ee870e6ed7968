package mirror

import (
	"cmp"
	"context"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/difference"
)

// resolve lets the destination follow a cut's settings and rights if it trusts the source, and keeps
// the differences that remain for the checkpoint. Its error holds the checkpoint back.
func (c *checkpointer) resolve(ctx context.Context, k *cut) (trusted bool, _ error) {
	c.keysFailed = k.comparison.errs[adminapi.KeysDiffer] != nil
	found := k.comparison.differences
	resolvable := slices.ContainsFunc(found, func(d difference.Difference) bool { return d.Resolve != nil })

	if err := c.checkOwnMirrors(k); err != nil {
		c.setDifferences(found)
		if resolvable {
			return false, err
		}
		return false, nil
	}

	// The other topics may be unrelated, so the records and offsets of this copier go on.
	if err := c.checkOtherMirrors(ctx, k); err != nil {
		if resolvable || !is[waiting](err) {
			found = append(slices.Clip(found), difference.New(adminapi.SettingsDiffer, "", "no settings, rights or deletions are copied, because %v", err))
		}
		c.setDifferences(found)
		return false, nil
	}

	if k.survey.anySealed() {
		c.setDifferences(found)
		return true, nil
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
	c.setDifferences(remaining)
	return true, fault
}

// setDifferences publishes the differences of a comparison, and logs those that are new.
func (c *checkpointer) setDifferences(found []difference.Difference) {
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
