package mirror

import (
	"context"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// The copier destroys nothing on the word of a source that has lost data. A source that is restored
// from an old disk snapshot also has its old settings, ACLs and log start offsets, and nothing marks
// them as old. Only its logs show it, which then lack records of the mirrors.
//
// So a cut reads all of those first, and the high watermarks last. The destination follows only once
// every mirror is known to be a copy of the log that the cut has seen. One partition is enough to
// doubt all: a topic without new records looks the same in the snapshot.

// checkOwnMirrors returns why the source of a cut may have lost data, as far as this copier's mirrors
// show.
func (c *checkpointer) checkOwnMirrors(k *cut) error {
	if k.storedErr != nil {
		return k.storedErr
	}
	for _, t := range k.survey.topics {
		if t.replaced && !t.deleted {
			return fmt.Errorf("topic %s: %w", t.name, t.err)
		}
	}

	state := c.flow.snapshot()
	for _, at := range k.partitions {
		if p, tracked := state.partitions[at]; !tracked || !k.hasRecordsOf(&p) {
			return waiting{fmt.Errorf("%v is not known to have all records of its mirror", at)}
		}
	}
	return nil
}

// hasRecordsOf reports whether the source of the cut has all records of a partition's mirror.
func (k *cut) hasRecordsOf(p *partition) bool {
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

// otherMirrors remembers which mirrors of other copiers the source was found to continue.
//
// This copier's own topics may have had no records since a snapshot, and the other copier may be slower
// to store its finding. No source is restored without breaking the copier's connections, so the other
// mirrors are checked again after every error of the flow.
type otherMirrors struct {
	interruptions uint64 // of the flow
	passed        map[topicPartition]bool
	warned        bool
}

// checkOtherMirrors returns a waiting error if a mirror of another copier could not be checked yet, and
// another error if the source has lost records of one.
func (c *checkpointer) checkOtherMirrors(ctx context.Context, k *cut) error {
	if n := c.flow.snapshot().interruptions; c.others.passed == nil || c.others.interruptions != n {
		c.others = otherMirrors{interruptions: n, passed: make(map[topicPartition]bool)}
	}

	var checks []*check
	for _, t := range k.survey.others {
		for _, at := range t.partitions() {
			if k.stored[at].Diverged > 0 {
				return errLostRecords(at.Topic)
			}

			// A topic that is gone or hidden shows nothing.
			if !c.others.passed[at] && checkIDs(t.mirror, k.survey.source) == nil {
				checks = append(checks, &check{at: at, mirror: t.mirror, compacted: true})
			}
		}
	}
	if len(checks) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, c.cfg.Interval)
	defer cancel()
	c.clusters.check(ctx, checks, func(*check) {})

	var unknown error
	for _, checked := range checks {
		switch {
		case checked.diverged > 0:
			return errLostRecords(checked.at.Topic)
		case checked.err == nil || isObstacle(checked.err) || clientsecurity.Denied(checked.err):
			c.others.passed[checked.at] = true
		default:
			unknown = waiting{fmt.Errorf("mirror %s of another copier cannot be checked: %w", checked.at.Topic, checked.err)}
		}
	}

	if unknown != nil && !c.others.warned {
		c.others.warned = true
		c.cfg.Logger.Warn("settings, rights and deletions wait for a check", "error", unknown)
	}
	return unknown
}

func errLostRecords(topic string) error {
	return fmt.Errorf("the source has lost records of mirror %s", topic)
}
