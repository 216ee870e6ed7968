package controller

import (
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// The history finds a command, rules it out, or reports that it does not reach back far enough.
func TestHistoryFindsCommandOrReportsUnknownOutcome(t *testing.T) {
	h := newCommandHistory(1)
	digest := func(i int) commandDigest { return commandDigest{byte(i), byte(i >> 8)} }
	for i := 2; i < maxHistory+12; i++ {
		h.record(digest(i), raftid.Index(i), metadata.Result{ProducerIDBlock: uint32(i)})
	}
	if len(h.order) != maxHistory || len(h.latest) != maxHistory {
		t.Errorf("%d commands in order, %d by digest; want %d", len(h.order), len(h.latest), maxHistory)
	}
	if o, found := h.lookup(digest(20), 5); !found || o.err != nil || o.result.ProducerIDBlock != 20 {
		t.Errorf("remembered command: %+v, %t", o, found)
	}
	if o, found := h.lookup(digest(20), 20); found {
		t.Errorf("command that was applied before the caller began: %+v", o)
	}
	if o, found := h.lookup(digest(11), 10); !found || !errors.Is(o.err, ErrOutcomeUnknown) {
		t.Errorf("dropped command: %+v, %t", o, found)
	}
	if o, found := h.lookup(digest(11), 11); found {
		t.Errorf("command just before the history: %+v", o)
	}
}

// Retries make one entry, whether the original is in flight, applied, or applied by an earlier
// leader.
func TestRetriedCommandIsProposedOnce(t *testing.T) {
	c := newMetadataCluster(t)
	c.apply(&metadata.CreateCluster{ID: testCluster, FirstProducerIDBlock: 100})
	set := func(value string) metadata.Command {
		return &metadata.AlterNodes{Change: metadata.Change{Set: metadata.Settings{"log.retention.ms": value}}}
	}
	retry := func(copies int, after raftid.Index) (entries raftid.Index) {
		m := c.leader().m
		before := m.Applied()
		var proposals []*Proposal
		for range copies {
			p, err := m.submit(set("1"), after)
			must(t, err)
			proposals = append(proposals, p)
		}
		for _, p := range proposals {
			c.until("the outcome", func() bool { return len(p.done) > 0 })
			must(t, (<-p.done).err)
		}
		return m.Applied() - before
	}
	after := c.leader().m.Applied()
	if got := retry(3, after); got != 1 {
		t.Errorf("three concurrent copies made %d entries, want 1", got)
	}
	c.apply(set("-1"))
	if got := retry(1, after); got != 0 {
		t.Errorf("a late retry made %d entries, want 0", got)
	}
	c.off = c.leader().n
	if got := retry(1, after); got != 0 {
		t.Errorf("a retry on the next leader made %d entries, want 0", got)
	}
	if got := retry(1, c.leader().m.Applied()); got != 1 {
		t.Errorf("the same change as a new request made %d entries, want 1", got)
	}
}
