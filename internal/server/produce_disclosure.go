package server

import (
	"maps"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// A node reports disclosureBurst conflicts of a topic at once to a principal that may not read it, and
// then one more in each disclosureInterval.
const (
	disclosureBurst    = 10
	disclosureInterval = time.Minute
)

// disclosures limits the guesses at a stored record by a principal that may write but not read it.
//
// Such a principal can send many payloads with one idempotency key, and see which is no conflict. Each
// wrong guess is a conflict, and an honest producer has few of those. So only conflicts are counted,
// and beyond the limit a response says which records were dropped, but not which of them are conflicts.
// The rejection of a batch cannot be hidden, so the partition asks a prober before it decides on one.
//
// The zero value is ready, and safe for concurrent use.
type disclosures struct {
	mu sync.Mutex
	// restored has the time at which a writer has its whole burst again.
	restored map[topicWriter]time.Time
	// swept is when the writers that have it were last removed.
	swept time.Time
}

// topicWriter has a limit of its own. A record is in one topic, so the limits of other topics add no
// guesses at it.
type topicWriter struct {
	principal security.Principal
	topic     metadata.ID
}

// take returns how many conflicts a writer may learn of, and uses up to want of them.
func (d *disclosures) take(writer topicWriter, want int, now time.Time) (available int) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if now.Sub(d.swept) > disclosureInterval {
		maps.DeleteFunc(d.restored, func(_ topicWriter, at time.Time) bool { return at.Before(now) })
		d.swept = now
	}

	used := max(d.restored[writer].Sub(now), 0)
	available = max(int((disclosureBurst*disclosureInterval-used)/disclosureInterval), 0)
	if taken := min(want, available); taken > 0 {
		if d.restored == nil {
			d.restored = make(map[topicWriter]time.Time)
		}
		d.restored[writer] = now.Add(used + time.Duration(taken)*disclosureInterval)
	}
	return available
}

// prober is a principal that may write to a topic, but not read it. It implements
// keydedup.ProbeLimit.
type prober struct {
	server *Server
	writer topicWriter
}

// AllowProbe implements keydedup.ProbeLimit.
func (p *prober) AllowProbe(conflict bool) bool {
	if conflict {
		return p.take(1) > 0
	}
	return p.take(0) > 0
}

func (p *prober) take(conflicts int) (available int) {
	return p.server.disclosures.take(p.writer, conflicts, p.server.Now())
}

// withhold removes from the result of s what the principal must not learn.
func (p *prober) withhold(r *wire.ProduceResult, s *partition.Submission) {
	var reported int
	switch conflicts := r.Outcomes.Conflicts(); {
	case r.Code == int16(errcode.InvalidRecord): // AllowProbe has charged the first one
		reported = 1 + p.take(conflicts-1)
	case len(s.KnownConflicts) == 0: // or else the client has had its report with the rejection
		reported = p.take(conflicts)
	}
	r.Outcomes = r.Outcomes.WithheldAfter(reported)

	// A batch has originals only if all its records were dropped.
	for i := range r.Originals {
		r.Originals[i].Conflict = r.Outcomes.Of(i) == wire.OutcomeConflict
	}
}

// limitProbes gives a submission a prober if its client may not read the topic, and could learn from
// the response whether a record equals a stored one.
func (k *produceCheck) limitProbes(p *producedPartition, topic *metadata.Topic) {
	wantsOutcomes := k.req.KeySource != nil && k.req.KeySource.Outcomes
	if (p.keys != nil || wantsOutcomes) && !k.topics.Allows(acl.Read, acl.Topic(topic.Name)) {
		writer := topicWriter{principal: k.topics.Client().Principal, topic: topic.ID}
		p.submission.Probes = &prober{server: k.server, writer: writer}
	}
}
