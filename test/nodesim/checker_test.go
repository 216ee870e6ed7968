//go:build integration

package nodesim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// rule is a kind of violation.
type rule string

const (
	runFailed        rule = "the run failed"
	recordLost       rule = "an acknowledged record is lost"
	recordDeleted    rule = "a record was deleted before it expired"
	recordDuplicated rule = "a record is stored twice"
	recordChanged    rule = "an offset holds two different records"
	writeToDeleted   rule = "a write to a deleted topic was acknowledged"
	trimUndone       rule = "deleted records are served again"
	topicLost        rule = "a topic or partition is lost"
	topicUndeleted   rule = "a deleted topic exists"
	configWrong      rule = "the config history is not linearizable"
	commitLost       rule = "a committed offset is lost"
	commitOutdated   rule = "OffsetFetch returned an outdated offset"
	commitOfDeleted  rule = "OffsetFetch returned an offset of a deleted topic"
)

// violation is a broken rule with the requests that show it.
type violation struct {
	rule     rule
	evidence []*op
	detail   string
}

// checkResult is the result of checking a history.
type checkResult struct {
	violations []violation    // the first of each rule
	counts     map[string]int // what the checker could verify or explain
}

// The keys of checkResult.counts.
const (
	recordsVerified = "acknowledged records read back"
	recordsExpired  = "records deleted by retention"
	recordsTrimmed  = "records deleted by DeleteRecords"
	retriesVerified = "retries acknowledged again"
	commitsVerified = "committed offsets read back"
	commitsExpired  = "committed offsets found expired"
	waitsVerified   = "waits that ended in time"
)

// span is a period in which a retention value may have been in force.
type span struct {
	from, until time.Duration
	retention   time.Duration
}

type checker struct {
	checkResult
	*history
	clusterRetention []span
}

// check finds what no legal execution explains.
func check(h *history) checkResult {
	c := &checker{checkResult: checkResult{violations: slices.Clone(h.broken), counts: map[string]int{}}, history: h}
	if len(h.failures) > 0 {
		c.report(runFailed)
	}
	ops := slices.SortedStableFunc(slices.Values(h.ops), func(a, b *op) int { return cmp.Compare(a.end, b.end) })
	byTopic := groupBy(ops, func(o *op) string { return o.topic })
	c.checkLiveness(ops)
	unset := &op{kind: alterConfig, start: -1}
	c.clusterRetention = spans(c.checkConfig(append(byTopic[allBrokers], unset)), func(*op) bool { return true })
	delete(byTopic, allBrokers)
	for _, name := range slices.Sorted(maps.Keys(byTopic)) {
		c.checkTopic(byTopic[name])
	}
	return c.checkResult
}

// withoutLosses returns the requests without the records whose loss an operator has confirmed since.
// Those records may be gone, and others may have their offsets.
func (h *history) withoutLosses(all []*op) (ops []*op) {
	for _, o := range all {
		if o.isAck() && h.isLost(o, o.offset) {
			continue
		}
		if o.kind == fetch && len(h.losses) > 0 {
			o = new(*o)
			o.values = slices.Clone(o.values)
			for i := range o.values {
				if h.isLost(o, o.offset+int64(i)) {
					o.values[i] = noRecord
				}
			}
		}
		ops = append(ops, o)
	}
	return ops
}

func (h *history) isLost(o *op, offset int64) bool {
	return slices.ContainsFunc(h.losses, func(l loss) bool { return l.covers(o, offset) })
}

func (c *checker) report(r rule, evidence ...*op) {
	if !slices.ContainsFunc(c.violations, func(v violation) bool { return v.rule == r }) {
		c.violations = append(c.violations, violation{rule: r, evidence: slices.DeleteFunc(evidence, func(o *op) bool { return o == nil })})
	}
}

// checkTopic checks the requests for one topic name, which are in the order of their end.
func (c *checker) checkTopic(ops []*op) {
	topics, configs := findIncarnations(ops), c.checkConfig(ops)
	for _, o := range ops {
		if o.ok() && (o.kind == produce || o.kind == commitOffset) && !topics.mayLiveAt(o, o.start) {
			c.report(writeToDeleted, o)
		}
	}
	for _, t := range topics.all {
		c.checkExistence(t, ops)
		if strings.HasPrefix(t.name, racedTopic) {
			c.checkKeys(topicHistory{incarnation: t, ops: filter(ops, func(o *op) bool { return o.id == t.id })})
			continue
		}
		retention := spans(configs, func(write *op) bool {
			return write == t.create || t.mayReach(write) && (write.kind == alterConfig || t.create == nil)
		})
		data := filter(ops, func(o *op) bool { return o.kind == produce || o.kind == fetch || o.kind == deleteRecords })
		f := cmp.Or(c.features[t.name], plain)
		if f.mirrored {
			continue
		}
		f.rule(c, topicHistory{t, data, retention})
		if slices.ContainsFunc(data, (*op).isAck) && slices.ContainsFunc(data, func(o *op) bool { return o.final }) {
			c.counts[f.topicsChecked()]++
		}
	}
	if len(ofKind(ops, shareDelivery, shareDrained)) > 0 {
		for _, ops := range groupBy(ops, func(o *op) int32 { return o.partition }) {
			c.checkQueue(ops)
		}
	}
	for group, ops := range groupBy(ops, func(o *op) string { return o.group }) {
		if group != "" {
			c.checkOffsets(topics, ops)
		}
	}
}

// checkExistence compares an incarnation with the final metadata.
func (c *checker) checkExistence(t *incarnation, ops []*op) {
	for _, read := range ops {
		if read.kind != describeTopic || !read.final || !read.ok() && read.code != kerr.UnknownTopicOrPartition.Code {
			continue
		}
		switch {
		case read.id == t.id && t.deleted <= read.start:
			c.report(topicUndeleted, read)
		case read.id != t.id && t.seen <= read.start && read.end <= t.notDeletedBefore:
			c.report(topicLost, t.create, read)
		case read.id == t.id:
			for _, o := range ops {
				if o.ok() && o.end <= read.start && t.reached(o) && max(o.count, len(o.replicas)) > len(read.replicas) {
					c.report(topicLost, o, read)
				}
			}
		}
	}
}

// checkConfig checks that the config of one name is a linearizable register, and returns that.
func (c *checker) checkConfig(ops []*op) register {
	r := register{}
	for _, o := range ops {
		if (o.kind == createTopic || o.kind == alterConfig) && !o.rejected() {
			r.write(o.config.version, o)
		}
	}
	for _, o := range ops {
		if o.kind == describeConfig && o.ok() {
			if v := r.read(o.config.version, o); v == nil || v.write.config != o.config {
				c.report(configWrong, o)
			}
		}
	}
	if a, b := r.conflict(); a != nil {
		c.report(configWrong, a.write, a.first, b.write, b.first, b.last, a.last)
	}
	return r
}

// spans returns when each selected write of a config may have been in force.
func spans(configs register, keep func(write *op) bool) (all []span) {
	for _, v := range configs {
		if keep(v.write) {
			all = append(all, span{v.write.start, configs.overwritten(v), v.write.config.retention})
		}
	}
	return all
}

// checkPartition checks what was read from one partition of t against what was acknowledged.
func (c *checker) checkPartition(t *incarnation, ops []*op, retention []span) {
	reads := filter(ops, func(o *op) bool { return o.kind == fetch && o.ok() && o.id == t.id })
	acks := filter(ops, func(o *op) bool { return o.kind == produce && o.ok() && t.reached(o) })
	trims := filter(ops, func(o *op) bool { return o.kind == deleteRecords && !o.rejected() && t.mayReach(o) })
	c.checkUnique(acks, reads)
	sent := map[int64]time.Duration{} // when each record was first sent
	for _, o := range slices.Backward(ops) {
		if o.kind == produce {
			sent[o.value] = o.start
		}
	}
	for _, ack := range acks {
		verified := false
		for _, read := range reads {
			if ack.offset < read.logStart {
				switch {
				case slices.ContainsFunc(trims, func(trim *op) bool { return trim.start < read.end && ack.offset < trim.offset }):
					c.counts[recordsTrimmed]++
				case c.recordMayExpire(t, ack, retention, sent[ack.value], read.end):
					c.counts[recordsExpired]++
				case read.end <= t.notDeletedBefore:
					c.report(recordDeleted, ack, read)
				}
				break
			}
			i := ack.offset - read.offset
			served := i < 0 || i < int64(len(read.values)) && read.values[i] != noRecord
			if !served && read.final && ack.end <= read.start {
				c.report(recordLost, ack, read)
			}
			verified = verified || served
		}
		if verified {
			c.counts[recordsVerified]++
		}
	}
	for _, trim := range trims {
		for _, read := range reads {
			if trim.ok() && t.reached(trim) && read.final && trim.end <= read.start && read.logStart < trim.offset {
				c.report(trimUndone, trim, read)
			}
		}
	}
}

// checkUnique checks that all responses agree on one offset per record and one record per offset.
func (c *checker) checkUnique(acks, reads []*op) {
	byOffset, byValue := map[int64]sighting{}, map[int64]sighting{}
	add := func(p sighting) {
		if other, ok := byValue[p.value]; !ok {
			byValue[p.value] = p
		} else if other.offset != p.offset {
			c.checkDuplicate(other, p)
			byValue[p.value] = p
		} else if p.witness.kind == produce {
			c.counts[retriesVerified]++
		}
		if other, ok := byOffset[p.offset]; !ok {
			byOffset[p.offset] = p
		} else if other.value != p.value && other.witness.kind == produce {
			c.report(recordLost, other.witness, p.witness)
		} else if other.value != p.value {
			c.report(recordChanged, other.witness, p.witness)
		}
	}
	for _, ack := range acks {
		add(sighting{place{ack.partition, ack.offset}, ack.value, ack})
	}
	for _, read := range reads {
		for _, seen := range read.sightings() {
			add(seen)
		}
	}
}

// recordMayExpire reports whether a record may have expired in a period: by the settings of every
// node under a config in force then, and by the clocks of a majority of the replicas and of the nodes.
func (c *checker) recordMayExpire(t *incarnation, ack *op, retention []span, from, until time.Duration) bool {
	expiredOn := func(clock nodeID) bool {
		return every(nodes, func(id nodeID) bool {
			static := c.staticSpans(id, func(s staticSettings) time.Duration { return s.records })
			return c.mayExpire(clock, ack.timestamp, from, until, retention, c.clusterRetention, static)
		})
	}
	located := int(ack.partition) < len(t.replicas) // a client has seen where the partition is
	return majority(nodes, expiredOn) && (!located || majority(t.replicas[ack.partition], expiredOn))
}

// mayExpire reports whether something written at timestamp may have expired by a node's clock at some
// time in a period. An inherited retention in one layer defers to the next layer. The built-in
// default expires nothing.
func (c *checker) mayExpire(id nodeID, timestamp, from, until time.Duration, layers ...[]span) bool {
	return len(layers) > 0 && slices.ContainsFunc(layers[0], func(s span) bool {
		from, until := max(from, s.from), min(until, s.until)
		switch {
		case from > until:
			return false
		case s.retention == inherited:
			return c.mayExpire(id, timestamp, from, until, layers[1:]...)
		}
		return c.latestClock(id, from, until)-timestamp >= s.retention
	})
}

// staticSpans returns the values of one static setting of a node over time.
func (c *checker) staticSpans(id nodeID, setting func(staticSettings) time.Duration) (all []span) {
	until := never
	for _, s := range slices.Backward(c.starts) {
		if s.node == id {
			all, until = append(all, span{s.at, until, setting(s.settings)}), s.at
		}
	}
	return all
}

// latestClock returns the latest time that a node's wall clock showed in a period.
func (c *checker) latestClock(id nodeID, from, until time.Duration) time.Duration {
	latest, skew := -never, time.Duration(0)
	for _, step := range c.steps {
		if step.node != id || step.at > until {
			continue
		}
		if step.at >= from {
			latest = max(latest, step.at+skew)
		}
		skew = step.skew
	}
	return max(latest, until+skew)
}

// checkOffsets checks the commits and fetches of one consumer group for one topic name.
func (c *checker) checkOffsets(topics *incarnations, ops []*op) {
	r := register{}
	for _, o := range ops {
		if o.kind == commitOffset && !o.rejected() {
			r.write(o.offset, o)
		}
	}
	reads := filter(ops, func(o *op) bool { return o.kind == fetchOffset && o.ok() })
	for _, read := range filter(reads, func(o *op) bool { return o.offset != noOffset }) {
		switch v := r.read(read.offset, read); {
		case v == nil:
			c.report(commitOutdated, read)
		case !topics.mayLiveAt(v.write, read.start):
			c.report(commitOfDeleted, v.write, read)
		default:
			c.counts[commitsVerified]++
		}
	}
	if a, b := r.conflict(); a != nil {
		c.report(commitOutdated, a.write, a.first, b.write, b.first, b.last, a.last)
	}
	for _, read := range filter(reads, func(o *op) bool { return o.offset == noOffset }) {
		for _, t := range topics.all {
			commits := filter(ops, func(o *op) bool { return o.kind == commitOffset && o.ok() && o.end <= read.start && t.reached(o) })
			switch {
			case len(commits) == 0 || t.notDeletedBefore < read.end:
			case c.commitMayExpire(r, read):
				c.counts[commitsExpired]++
			default:
				c.report(commitLost, commits[len(commits)-1], read)
			}
		}
	}
}

// commitMayExpire reports whether a commit that may be the latest one at a read may have expired by
// the settings of every node and the clocks of a majority. Its age counts from the true time,
// whatever the coordinator's clock said.
func (c *checker) commitMayExpire(commits register, read *op) bool {
	for _, v := range commits {
		expiredOn := func(clock nodeID) bool {
			return every(nodes, func(id nodeID) bool {
				static := c.staticSpans(id, func(s staticSettings) time.Duration { return s.offsets })
				return c.mayExpire(clock, v.write.start, v.write.start, read.end, static)
			})
		}
		if majority(nodes, expiredOn) && commits.overwritten(v) > read.start {
			return true
		}
	}
	return false
}

// describe explains the violations, followed by the history that led to the first one.
func (v checkResult) describe(h *history) string {
	var rules []string
	var text strings.Builder
	for _, violation := range v.violations {
		rules = append(rules, string(violation.rule))
		fmt.Fprintf(&text, "%s:\n%s", violation.rule, violation.detail)
		for _, o := range slices.Compact(slices.Clone(violation.evidence)) {
			fmt.Fprintf(&text, "    %v\n", o)
		}
		if violation.rule == runFailed {
			for _, f := range h.failures {
				fmt.Fprintf(&text, "    %s %s\n", seconds(f.at), f.text)
			}
		}
	}
	return fmt.Sprintf("%s\n%s\nhistory (seconds):\n%s", strings.Join(rules, "; "), &text, h.format(v.violations[0].concerns))
}

// concerns selects the requests that help to understand a violation.
func (v violation) concerns(o *op) bool {
	if len(v.evidence) == 0 {
		return o.kind == createTopic || o.kind == deleteTopic
	}
	first, last := v.evidence[0], v.evidence[len(v.evidence)-1]
	data := func(o *op) bool { return o.kind == produce || o.kind == fetch || o.kind == deleteRecords }
	switch {
	case o.start > max(first.end, last.end):
		return false
	case o.kind == createTopic || o.kind == deleteTopic:
		return o.topic == last.topic
	case o.kind == alterConfig && data(last):
		return o.topic == last.topic || o.topic == allBrokers
	case o.topic != last.topic || o.end < min(first.start, last.start)-2*time.Second:
		return false
	}
	return o.kind == coordinate || o.kind == delayed || data(o) == data(last) && o.group == last.group && o.partition == last.partition
}

func majority(ids []nodeID, agrees func(nodeID) bool) bool {
	return len(filter(ids, agrees)) > len(ids)/2
}

func every(ids []nodeID, agrees func(nodeID) bool) bool {
	return len(filter(ids, agrees)) == len(ids)
}

func filter[T any](all []T, keep func(T) bool) (kept []T) {
	for _, x := range all {
		if keep(x) {
			kept = append(kept, x)
		}
	}
	return kept
}

func groupBy[T any, K comparable](ops []T, key func(T) K) map[K][]T {
	groups := map[K][]T{}
	for _, o := range ops {
		groups[key(o)] = append(groups[key(o)], o)
	}
	return groups
}
