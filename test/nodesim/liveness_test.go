//go:build integration

package nodesim

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// The rules of liveness. They hold while a majority of the nodes, and the links between them, work.
const (
	commitStalled      rule = "a partition did not commit in time"
	readStalled        rule = "a committed record was not readable in time"
	groupStalled       rule = "a consumer group could not commit in time"
	transactionStalled rule = "a transaction did not commit in time"
	transactionOpen    rule = "an abandoned transaction did not end in time"
	shareStalled       rule = "a share group could not get and accept a record in time"
	adminStalled       rule = "an admin request did not complete in time"
	spaceNotFreed      rule = "a full follower did not get its space back"
	replicaBehind      rule = "a replica did not catch up after the fault"
	leadersUnstable    rule = "leaders changed too often"
)

const (
	// impatientTimeout is the request timeout of the clients whose waits are checked.
	impatientTimeout = 4 * time.Second
	// outageMax is how long a client may wait: 10 s for the cluster to move a leadership, one request
	// that was sent just before, and a second to find the new leader.
	outageMax = 10*time.Second + impatientTimeout + time.Second
	// recoveryMax is how long a replica may take to free its space or to catch up.
	recoveryMax = 20 * time.Second
)

// wait is the time from a client's first attempt until it succeeded or gave up.
type wait struct {
	rule        rule // broken if it took too long
	subject     string
	from, until time.Duration
	last        *op // the last attempt; may be nil
}

func (w wait) limit() time.Duration {
	if w.rule == spaceNotFreed || w.rule == replicaBehind {
		return recoveryMax
	}
	return outageMax
}

// episode is the time of one fault.
type episode struct {
	name        string
	from, until time.Duration
	// electionsMax limits how far the leader epoch of a partition may rise.
	electionsMax int32
}

// checkLiveness checks the waits and episodes. ops are in the order of their end.
func (c *checker) checkLiveness(ops []*op) {
	for _, w := range c.waits {
		if took := w.until - w.from; took > w.limit() {
			c.reportLate(w.rule, w.last, "%s: waited from %s for %v, limit %v%s", w.subject, seconds(w.from), took, w.limit(), c.during(w))
		} else {
			c.counts[waitsVerified]++
		}
	}
	described := filter(ops, func(o *op) bool { return o.kind == describeTopic && o.ok() })
	for _, e := range c.episodes {
		before, after := latestEpochs(described, e.from), latestEpochs(described, e.until)
		for _, partition := range slices.Sorted(maps.Keys(before)) {
			if n := after[partition] - before[partition]; n > e.electionsMax {
				c.reportLate(leadersUnstable, nil, "%s: %d leader epochs, limit %d, during %q", partition, n, e.electionsMax, e.name)
			}
		}
	}
}

// reportLate reports a violation of liveness, with the details of its first few cases.
func (c *checker) reportLate(r rule, evidence *op, format string, args ...any) {
	const detailBytesMax = 500
	c.report(r, evidence)
	v := &c.violations[slices.IndexFunc(c.violations, func(v violation) bool { return v.rule == r })]
	if len(v.detail) < detailBytesMax {
		v.detail += "    " + fmt.Sprintf(format, args...) + "\n"
	}
}

// during names the last fault that began before a wait ended, if a trial has recorded one.
func (c *checker) during(w wait) string {
	for _, e := range slices.Backward(c.episodes) {
		if e.from < w.until {
			return fmt.Sprintf(", during or after %q", e.name)
		}
	}
	return ""
}

// latestEpochs returns the highest leader epoch of each partition that Metadata showed by a time.
func latestEpochs(described []*op, by time.Duration) map[string]int32 {
	epochs := map[string]int32{}
	for _, o := range described {
		for i, l := range o.leaders {
			if o.end <= by && l.leader > 0 {
				partition := fmt.Sprintf("%s#%v/%d", o.topic, o.id, i)
				epochs[partition] = max(epochs[partition], l.epoch)
			}
		}
	}
	return epochs
}
