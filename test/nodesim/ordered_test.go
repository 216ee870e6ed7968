//go:build integration

package nodesim

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// This file has the drills of ordered queues, and what an operator does with their held keys.

const (
	// customerPrefix starts the record keys that an ordered queue's records share. No topic with such keys
	// is compacted.
	customerPrefix = "customer"
	customers      = 7
	// keptCustomer is the key that blockKey writes.
	keptCustomer = customerPrefix + "-kept"
)

// holdEpisodes need a topic that keeps several records of one key.
var holdEpisodes = []drillEpisode{
	{"a restore keeps a held key", anyCluster, (*drill).restoreHeldKey},
	{"a restore replays a held key", anyCluster, (*drill).restoreBeforeHold},
}

// everydayOrderedEpisodes run without -all-features, each on one feature.
var everydayOrderedEpisodes = map[string]*feature{
	"a restore keeps a held key":          transactional,
	"a restore replays a held key":        plain,
	"lost majority":                       transactional,
	"share offsets are reset and deleted": plain,
}

// orderedCutovers move an application whose share group is ordered, and has a held key.
var orderedCutovers = []cutover{
	{name: "planned with a held key", ordered: true},
	{name: "forced with a held key after one of two copiers has died", force: true, split: true, ordered: true},
}

func orderedScript(f *feature, scenes ...scene) script {
	sc := shareScript(f, scenes...)
	sc.ordered = true
	return sc
}

// An ordered queue delivers each key's records in order in any episode.
func TestShareOrderedEpisodes(t *testing.T) {
	t.Parallel()
	for i, e := range slices.Concat(holdEpisodes, shareEpisodes) {
		for _, f := range features {
			if !*allFeatures && everydayOrderedEpisodes[e.name] != f || i < len(holdEpisodes) && f.isCompacted() {
				continue
			}
			t.Run(e.name+"/"+f.name, func(t *testing.T) {
				runDrills(t, func(seed uint64) script { return orderedScript(f, e.inTurn(seed-defaultFirstSeed)) })
			})
		}
	}
}

// keyOf returns the record key for a value. In a compacted topic, a shared key would remove records that
// the feature's rule expects.
func (t *drillTopic) keyOf(value int64) string {
	switch {
	case t.queue == nil || !t.queue.ordered || t.feature.isCompacted() || t.spec.compactedLater:
		return fmt.Sprint(value)
	case slices.Contains(t.queue.keptValues, value):
		return keptCustomer
	}
	return fmt.Sprint(customerPrefix, value%customers)
}

// restoreHeldKey restores a backup that was made while a key was held.
func (s *drill) restoreHeldKey() {
	t := s.queued[0]
	s.stopClients()
	s.blockKey(t)
	s.awaitHold(t)

	s.startClients()
	b := s.newBackup()
	s.restoreWithHold(b, t, false)
}

// restoreBeforeHold restores a backup that has the records of a key, but not its hold.
func (s *drill) restoreBeforeHold() {
	t := s.queued[0]
	s.stopClients()
	s.blockKey(t)
	b := s.newBackup()

	s.awaitHold(t)
	s.startClients()
	s.restoreWithHold(b, t, true)
}

func (s *drill) restoreWithHold(b *drillBackup, t *drillTopic, wantReplay bool) {
	factors := s.replicationFactors()
	if !b.restoreAlone(false) {
		return
	}

	if replayed := s.awaitHold(t); replayed != wantReplay {
		s.violate(holdChanged, "after the restore, offset %d is delivered again: %t, want %t", *t.queue.kept, replayed, wantReplay)
	}
	t.queue.kept = nil
	b.growBack(factors)
}

// blockKey writes a record that the workers reject to partition 0, and then some with the same key that
// they accept. The operator leaves its hold alone while queue.kept is set. No client may be running.
func (s *drill) blockKey(t *drillTopic) {
	w := &writer{drillTopic: t}
	for i := range 3 {
		value := s.serial.Add(1)
		for isRejected(value) != (i == 0) || isReleased(value) {
			value = s.serial.Add(1)
		}

		t.queue.keptValues = append(t.queue.keptValues, value)
		if ack := w.write(value); i == 0 {
			t.queue.kept = &ack.offset
		}
	}
}

// awaitHold runs a worker until the key of blockKey is held, and the leader has read its other records.
// It reports whether that took a delivery of the key's head.
func (s *drill) awaitHold(t *drillTopic) (delivered bool) {
	q, d, began := t.queue, s.d.fork(), s.now()
	defer q.foreground.exit(d)

	s.insist(q.group+" holds a key", func() error {
		for range 10 {
			q.foreground.stepAt(d, 0)
		}

		page, err := s.listHolds(t, 0)
		if !slices.ContainsFunc(page.Holds, func(h adminapi.Hold) bool { return h.Offset == *q.kept && h.Waiting >= 2 }) {
			return errors.Join(err, fmt.Errorf("the holds are %+v, want offset %d with two waiting records", page.Holds, *q.kept))
		}
		return nil
	})

	s.record(func(h *history) {
		delivered = slices.ContainsFunc(ofKind(h.ops, shareDelivery), func(o *op) bool {
			return o.topic == t.topic.name && o.partition == 0 && o.offset == *q.kept && o.start >= began
		})
	})
	s.counts[fmt.Sprintf("ordered queues: holds found, after a delivery: %t", delivered)]++
	return delivered
}

func (s *drill) listHolds(t *drillTopic, partition int32) (adminapi.HoldPage, error) {
	at := adminapi.GroupPartition{Group: t.queue.group, Topic: t.topic.name, Partition: partition}
	page, err := operate(s, t.leader(partition), adminapi.ListHolds, adminapi.HoldsArguments{GroupPartition: at, Limit: share.HoldsMax})
	if err != nil {
		t.refresh()
	}
	return page, err
}

// resolveHolds skips the held keys of an ordered queue. It retries some of them first, and repeats some
// of its requests.
func (s *drill) resolveHolds(d rng, t *drillTopic) {
	for partition := range t.partitions() {
		page, _ := s.listHolds(t, partition) // the next call tries again

		for _, hold := range page.Holds {
			if kept := t.queue.kept; kept != nil && partition == 0 && hold.Offset == *kept {
				continue
			}

			arguments := adminapi.ResolveArguments{
				GroupPartition: adminapi.GroupPartition{Group: t.queue.group, Topic: t.topic.name, Partition: partition},
				Skip:           hold.Retries > 0 || d.chance(70),
				StateID:        page.StateID,
				Heads:          []adminapi.Head{hold.Head},
			}
			if s.resolve(t, arguments) && d.chance(20) && s.resolve(t, arguments) {
				s.violate(resolvedTwice, "%+v", arguments)
			}
		}
	}
}

// resolve retries or skips one head, and reports whether the request says that it has done so.
func (s *drill) resolve(t *drillTopic, a adminapi.ResolveArguments) (applied bool) {
	o := &op{kind: shareRetry, node: t.leader(a.Partition), topic: a.Topic, partition: a.Partition, offset: a.Heads[0].Offset, start: s.now()}
	if a.Skip {
		o.kind = shareSkip
	}

	results, err := operate(s, o.node, adminapi.ResolveHolds, a)
	if err == nil && results[0] != share.Applied {
		return false
	}

	o.end = s.now()
	if err != nil {
		o.code = noResponse
	}
	s.record(func(h *history) { h.ops = append(h.ops, o) })
	return err == nil
}

// checkOrderAcross applies the rule of ordered queues to the histories of both clusters together.
// forcedAt is the time of a forced promotion, or never.
func (k *takeover) checkOrderAcross(t *drillTopic, forcedAt time.Duration) {
	s := k.standby
	both := &history{rewinds: []time.Duration{forcedAt}}
	for _, cluster := range []*drill{k.source, s} {
		cluster.record(func(h *history) {
			both.ops = append(both.ops, filter(h.ops, func(o *op) bool { return o.topic == t.topic.name })...)
			both.rewinds = append(both.rewinds, h.rewinds...)
		})
	}

	c := &checker{checkResult: checkResult{counts: s.counts}, history: both}
	for partition := range t.partitions() {
		read := s.onMember(t.subject(partition)+" is read", func(to nodeID) *op { return t.scan(to, partition, notFinal) })
		c.newQueueHistory(filter(both.ops, func(o *op) bool { return o.partition == partition })).checkOrder(read)
	}
	for _, v := range c.violations {
		s.violate(v.rule, "%v", v.evidence)
	}
}
