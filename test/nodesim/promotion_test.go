//go:build integration

package nodesim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Every drill with mirrors ends with their promotion. The copiers keep running, and applications
// try to write to the standby all the while.

const (
	// commandHost runs `oncemq mirror promote`.
	commandHost nodeID = 300
	// ownOffset is what an application commits on the standby, and ownMetadata its metadata.
	ownOffset   = 7
	ownMetadata = "promoted"
	// resendsMax limits the known and the unknown keys that are sent to a promoted topic.
	resendsMax = 25
)

// failover is a way to end a drill with mirrors.
type failover struct {
	name  string
	force bool
	// prepare runs while the source's applications write.
	prepare func(*drill)
	trouble *trouble // nil: a random one
}

var failovers = []failover{
	{name: "planned", prepare: (*drill).windDownSource},
	{name: "forced after the loss of the source", force: true, prepare: func(s *drill) { s.standby.source.setDown(true) }},
	{name: "forced while the source works", force: true, prepare: func(*drill) {}},
	{name: "forced after an unclean election", force: true, prepare: (*drill).divergeSource},
}

// trouble is what goes wrong on the standby during a promotion. begin returns what ends it.
type trouble struct {
	name  string
	begin func(s *drill, victim nodeID) (end func())
}

var troubles = []trouble{
	{"a leader is isolated", func(s *drill, victim nodeID) func() { return s.cutOff(victim, s.membersBut(victim)...) }},
	{"a leader lacks the metadata", func(s *drill, victim nodeID) func() { return s.cutOff(victim, s.metadataLeader()) }},
	{"a leader is down", func(s *drill, victim nodeID) func() {
		s.end(s.anyEnding(), victim)
		return func() { s.startAll(victim) }
	}},
}

// cutOff cuts the links between a node and some others.
func (s *drill) cutOff(id nodeID, from ...nodeID) (heal func()) {
	var links []link
	for _, other := range from {
		links = append(links, both(id, other)...)
	}
	s.note("%v is cut off from %v", id, from)
	s.net.set(linkFault{cut: true}, links...)
	return func() { s.net.set(linkFault{}, links...) }
}

// windDownSource stops the source's applications. Its consumers leave a little later, and one
// application has been overlooked.
func (s *drill) windDownSource() {
	s.stopClients()
	source, d := s.standby.source, s.d.fork()
	t := pick(d, s.standby.mirrors...).mirror.original

	source.running.Go(func() {
		pause(d.between(0, 3*time.Second))
		source.change(func() { source.members = false })
		for range d.IntN(6) {
			pause(d.between(time.Second, 7*time.Second))
			source.change(func() {
				if d.chance(25) {
					source.writeBatch(t, t.logs[0], false)
				} else {
					source.commit(groupPartition{sourceGroups[1], t.name, 0}, t.logs[0])
				}
			})
		}
	})
}

// divergeSource makes the source lose records that may have been copied, and write others instead.
func (s *drill) divergeSource() {
	t := s.newestMirror().original
	s.note("%s has unclean elections on the source", t.name)
	for _, l := range t.logs {
		s.standby.source.electUnclean(l, 1+s.d.IntN(6))
	}
	pause(s.d.between(3*time.Second, 10*time.Second))
}

// failOver promotes all mirrors, and checks what they hold once applications have written to them.
func (s *drill) failOver(f *failover) {
	f = cmp.Or(f, new(pick(s.d, failovers...)))
	during := cmp.Or(f.trouble, new(pick(s.d, troubles...)))
	s.note("next promotion: %s, and %s", f.name, during.name)
	s.counts["mirror: promotions: "+f.name]++

	s.startClients()
	pause(s.d.between(time.Second, 3*time.Second))
	f.prepare(s)

	// The applications move: they no longer audit, and write wherever they can.
	s.stopClients()
	moved := &probes{}
	var topics []*promotedTopic
	for _, t := range s.standby.mirrors {
		topics = append(topics, s.moveApplications(t, moved, f.force))
	}

	report, ok := s.promoteDuring(during, mirror.Promotion{Force: f.force, Accept: s.acceptedDifferences()}, false)
	for _, t := range topics {
		if ok {
			s.eventually(t.topic.name+" accepts applications", t.accepts)
		}
	}
	moved.stop()

	if ok && s.repair() {
		for _, t := range topics {
			s.checkPromoted(t, report, f.force)
		}
	}
}

// acceptedDifferences returns the --accept of an operator who has given up records of a mirror.
func (s *drill) acceptedDifferences() (kinds []adminapi.DifferenceKind) {
	s.record(func(h *history) {
		if len(h.lastingLosses()) > 0 {
			kinds = append(kinds, adminapi.RecordsDiffer)
		}
	})
	return kinds
}

// promoteDuring runs the command while a leader of a mirror has trouble. The trouble ends a little
// after the command, or earlier if it blocks the command.
func (s *drill) promoteDuring(during *trouble, how mirror.Promotion, mayRefuse bool) (report mirror.Report, ok bool) {
	victim := s.anyMirrorLeader()

	done := make(chan struct{})
	d := s.d.fork()
	go func() {
		defer close(done)
		pause(d.between(0, time.Second))
		report, ok = s.standby.promote(d, how, mayRefuse)
	}()

	pause(s.d.between(0, 2*time.Second))
	end := during.begin(s, victim)
	select {
	case <-done:
		s.counts["mirror: promotions that ended during the trouble"]++
		s.copyToReportedEnds(report)
		pause(time.Second)
	case <-time.After(s.d.between(5*time.Second, 25*time.Second)):
	}
	end()
	<-done
	return report, ok
}

// copyToReportedEnds is a copier that has missed the promotion. It also tries the nodes that have.
func (s *drill) copyToReportedEnds(report mirror.Report) {
	asCopier := s.transportAs(adminapi.CopierClientID)
	var requests sync.WaitGroup
	for _, t := range s.standby.mirrors {
		for _, p := range knownEnds(report, t) {
			for _, to := range s.members {
				requests.Go(func() { t.requireRejected(asCopier, to, p.Partition, p.End) })
			}
		}
	}
	requests.Wait()
}

// knownEnds returns the ends of a topic in a report. A forced promotion lacks those without a leader.
func knownEnds(report mirror.Report, t *drillTopic) []mirror.PartitionEnd {
	return filter(report.Partitions, func(p mirror.PartitionEnd) bool { return p.Topic == t.topic.name && p.End >= 0 })
}

// anyMirrorLeader returns a member that leads a mirror's partition, if possible not the metadata too.
func (s *drill) anyMirrorLeader() nodeID {
	var leaders []nodeID
	for _, t := range s.standby.mirrors {
		leaders = append(leaders, t.leader(0), t.leader(t.partitions()-1))
	}

	leaders = filter(leaders, func(id nodeID) bool { return slices.Contains(s.members, id) && id != s.metadataLeader() })
	if len(leaders) == 0 {
		return s.anyMember()
	}
	return pick(s.d, leaders...)
}

// promote repeats `oncemq mirror promote` until it succeeds. The command has slow links, so that much
// happens between its steps, and its first run may be killed. The report is empty if a run that
// failed has promoted the mirrors. With mayRefuse, a planned promotion that is not ready is given up.
func (b *standby) promote(d rng, how mirror.Promotion, mayRefuse bool) (report mirror.Report, ok bool) {
	delay := linkFault{delay: d.between(0, 300*time.Millisecond)}
	for _, id := range nodes {
		b.net.set(delay, link{commandHost, id})
	}
	for _, id := range b.sourceBrokers {
		b.sourceNet.set(delay, link{commandHost, id})
	}

	var err error
	limit := pick(d, time.Minute, time.Minute, d.between(0, 8*time.Second))
	for deadline := b.now() + repairMax; b.now() < deadline; limit = time.Minute {
		cfg, kill := b.newProcess(commandHost, b.promoted)
		killer := time.AfterFunc(limit, kill)
		ctx, cancel := context.WithTimeout(context.Background(), limit+latency)
		report, err = mirror.Promote(ctx, cfg, how)
		killer.Stop()
		cancel()

		b.note("mirror promote returns %+v with error %v", report, err)
		if err == nil || errors.Is(err, mirror.ErrNoMirrors) {
			return report, true
		}
		if mayRefuse && errors.Is(err, mirror.ErrNotReady) {
			return report, false
		}
		pause(time.Second)
	}

	b.violate(deadEnd, "mirror promote: %v", err)
	return report, false
}

// promotedTopic is a mirror whose applications have moved to the standby.
type promotedTopic struct {
	*drillTopic
	applications []*movedApplication // one for each partition
	// copyingAt is the last time at which the topic is known not to have been sealed.
	copyingAt atomic.Int64
}

// movedApplication is what an application has had acknowledged by the standby.
type movedApplication struct {
	acks               []*op
	written, committed atomic.Bool
}

func (t *promotedTopic) accepts() bool {
	return !slices.ContainsFunc(t.applications, func(a *movedApplication) bool { return !a.written.Load() || !a.committed.Load() })
}

// moveApplications starts the clients of a topic for the time of its promotion. A copier that knows
// nothing of that follows each of their writes. With busySource, the source has writers too.
func (s *drill) moveApplications(mirrored *drillTopic, clients *probes, busySource bool) *promotedTopic {
	t := &promotedTopic{drillTopic: mirrored}
	asCopier := s.transportAs(adminapi.CopierClientID)

	for partition := range t.partitions() {
		a, w := &movedApplication{}, &writer{drillTopic: mirrored, partition: partition}
		t.applications = append(t.applications, a)

		clients.repeat(s.d, 200*time.Millisecond, func(rng) bool {
			if ack := w.attempt(); ack.ok() {
				a.acks = append(a.acks, ack)
				a.written.Store(true)
				t.requireRejected(asCopier, ack.node, partition, ack.offset+1)
			}
			return len(a.acks) < 5
		})
		clients.repeat(s.d, 300*time.Millisecond, func(rng) bool {
			a.committed.Store(t.commitOwnOffset(t.roundtrip, partition))
			if a.committed.Load() && t.commitOwnOffset(asCopier, partition) {
				t.violate(writersMixed, "%s has accepted a copied offset after an application's", t.subject(partition))
			}
			return !a.committed.Load()
		})
		clients.repeat(s.d, 200*time.Millisecond, func(rng) bool {
			if busySource {
				t.mirror.source.work(t.mirror.original, partition)
			}
			return busySource
		})
	}

	clients.repeat(s.d, 100*time.Millisecond, func(d rng) bool {
		asked := t.now()
		described, _ := operate(s, d.node(), adminapi.DescribeMirrors, adminapi.DescribeMirrorsArguments{Topic: t.topic.name})
		if len(described) == 1 && described[0].State == adminapi.MirrorCopying {
			t.copyingAt.Store(int64(asked))
		}
		return !busySource
	})
	return t
}

// commitOwnOffset commits an offset for the first of the source's groups on the standby.
func (t *drillTopic) commitOwnOffset(via transport, partition int32) (accepted bool) {
	req := &kmsg.OffsetCommitRequest{Version: 9, Group: sourceGroups[0], Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{
		Topic:      t.topic.name,
		Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: ownOffset, LeaderEpoch: -1, Metadata: new(ownMetadata)}},
	}}}
	resp, _ := via(t.coordinatorOf(req.Group), req)
	r, ok := resp.(*kmsg.OffsetCommitResponse)
	return ok && r.Topics[0].Partitions[0].ErrorCode == 0
}

// requireRejected sends a batch for an offset as a copier would, after the mirror's promotion.
func (t *drillTopic) requireRejected(asCopier transport, to nodeID, partition int32, offset int64) {
	filler := batch.NewFiller(batch.Offset(offset), batch.Offset(offset))
	req := rawclient.ProduceRequest(13, rawclient.Topic{ID: t.topic.id}, partition, filler)
	req.TimeoutMillis = millis(produceTimeout)

	resp, _ := asCopier(to, req)
	if r, ok := resp.(*kmsg.ProduceResponse); ok && r.Topics[0].Partitions[0].ErrorCode == 0 {
		t.violate(writersMixed, "%v has accepted a copy at offset %d of the promoted %s", to, offset, t.subject(partition))
	}
}

// transportAs returns a transport with another client ID, and a connection for each request.
func (c *cluster) transportAs(clientID string) transport {
	formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID))
	return func(to nodeID, req kmsg.Request) (kmsg.Response, bool) {
		conn, err := (&host{net: c.net, id: outside}).dial(context.Background(), to.kafkaAddress())
		if err != nil {
			return nil, false
		}
		client := rawclient.New(conn, rawclient.Options{Timeout: clientTimeout})
		defer client.Close()

		const flexibleHeader = 5                                 // the correlation ID, and no tagged fields
		_ = client.SendRaw(formatter.AppendRequest(nil, req, 1)) // the receive fails too
		resp := req.ResponseKind()
		resp.SetVersion(req.GetVersion())
		if frame, err := client.ReceiveFrame(); err != nil || resp.ReadFrom(frame[flexibleHeader:]) != nil {
			return nil, true
		}
		return resp, true
	}
}

// checkPromoted checks the records, the offsets and the idempotency keys of a promoted topic.
func (s *drill) checkPromoted(t *promotedTopic, report mirror.Report, force bool) {
	var offsets standbyOffsets
	s.eventually("the offsets are read", func() (complete bool) {
		offsets, complete = t.fetchOffsets(sourceGroups...)
		return complete
	})

	var ends []int64
	for partition, a := range t.applications {
		partition := int32(partition)
		read := s.readPromoted(t.drillTopic, partition)
		if !s.checkHandover(t, partition, read, a.acks, report) {
			return
		}
		if own := offsets[groupPartition{sourceGroups[0], t.topic.name, partition}]; own.Offset != ownOffset || *own.Metadata != ownMetadata {
			s.violate(writersMixed, "the application's offset in %s has been replaced: %s", t.subject(partition), offsets)
		}

		read.end = read.produced[0].offset
		ends = append(ends, read.end)
		t.checkMirror(partition, read, func(c mirrorCheck) finding {
			if force {
				return cmp.Or(c.records(), c.checkpoint(max(report.Checkpoint.Sub(s.began), 0), nil))
			}
			return cmp.Or(c.records(), t.checkPlanned(c, partition, offsets))
		})
	}

	if t.spec.configs["dedup.by"] != "" {
		s.checkResends(t.drillTopic, ends)
	}
	s.counts[s.feature.topicsChecked()]++
}

// checkPlanned requires all that the source had before the seal. It needs the source's lock.
func (t *promotedTopic) checkPlanned(c mirrorCheck, partition int32, offsets standbyOffsets) finding {
	beforeSeal := time.Duration(t.copyingAt.Load())

	// The applications have replaced the offsets of the first group.
	group := sourceGroups[1]
	if t.mirror.source.offsets[groupPartition{group, t.topic.name, partition}].at < beforeSeal {
		if err := t.offsetsDiffer(partition, c.mirror.end, offsets, []string{group}); err != nil {
			return findingOf(promotedEarly, "%v", err)
		}
	}
	return c.reaches(promotedEarly, beforeSeal)
}

func (s *drill) readPromoted(t *drillTopic, partition int32) (read mirrorLog) {
	s.eventually(t.subject(partition)+" is read", func() (ok bool) {
		read, ok = t.readMirror(partition)
		return ok
	})
	return read
}

// checkHandover checks that the applications' records follow the copied ones, at the reported end.
func (s *drill) checkHandover(t *promotedTopic, partition int32, read mirrorLog, acks []*op, report mirror.Report) (ok bool) {
	for _, ack := range acks {
		if !slices.ContainsFunc(read.produced, func(c content) bool { return c.offset == ack.offset && c.value == ack.value }) {
			s.violate(recordLost, "%v", ack)
		}
	}
	if len(read.produced) == 0 {
		return false
	}

	first := read.produced[0].offset
	if n := len(read.copied); n > 0 && read.copied[n-1].offset > first {
		s.violate(writersMixed, "%s has the copy %+v after an application's record at %d", t.subject(partition), read.copied[n-1], first)
	}
	for _, p := range knownEnds(report, t.drillTopic) {
		if p.Partition == partition && p.End != first {
			s.violate(endMoved, "%s was to end at %d, but the first new record is at %d", t.subject(partition), p.End, first)
		}
	}
	return !s.hasFailed()
}

// checkResends sends records of the source to a promoted topic, whose copied parts have these ends. Those
// that it has copied must be dropped. Those that were aborted or not copied must be stored.
func (s *drill) checkResends(t *drillTopic, ends []int64) {
	known, unknown := t.sortKeys(ends)
	copies := map[int64]int{}
	for _, records := range [][]seenRecord{known, unknown} {
		for _, i := range s.d.Perm(len(records))[:min(len(records), resendsMax)] {
			r := records[i]
			w := &writer{drillTopic: t, partition: r.partition, key: r.key, tombstone: r.tombstone}
			if t.spec.configs["dedup.scope"] == "topic" {
				w.partition = s.d.Int32N(t.partitions())
			}
			w.write(r.value)
			copies[r.value] = 0
		}
	}

	for partition := range t.partitions() {
		for _, c := range s.readPromoted(t, partition).produced {
			if n, resent := copies[c.value]; resent {
				copies[c.value] = n + 1
			}
		}
	}

	for value, n := range copies {
		switch isKnown := slices.ContainsFunc(known, func(r seenRecord) bool { return r.value == value }); {
		case isKnown && n > 0:
			s.violate(keyUnknown, "%s has stored %d again", t.topic.name, value)
		case isKnown:
			s.counts["mirror: resends dropped"]++
		case n != 1:
			s.violate(recordLost, "%s has stored %d, which it never copied, %d times", t.topic.name, value, n)
		default:
			s.counts["mirror: resends stored"]++
		}
	}
}

// sortKeys returns records whose idempotency keys a mirror must know, and those that it cannot know.
// A plan may have given up the keys of what was seen before it.
func (t *drillTopic) sortKeys(ends []int64) (known, unknown []seenRecord) {
	var forgottenAt time.Duration
	var forgotten losses
	t.record(func(h *history) {
		own := func(l loss) bool { return l.topic == t.topic.name }
		forgottenAt = mirrorCheck{listed: filter(h.losses, own)}.lostAt()
		forgotten = filter(h.duplicates, own)
	})

	t.mirror.source.view(func() {
		for _, value := range slices.Sorted(maps.Keys(t.mirror.seen)) {
			r := t.mirror.seen[value]
			listed := slices.ContainsFunc(forgotten, func(l loss) bool { return l.partition == r.partition && l.first <= r.offset && r.offset < l.next })
			if r.at > forgottenAt && !listed {
				known = append(known, r)
			}
		}

		for partition, l := range t.mirror.original.logs {
			records := l.everWritten()
			skipped := map[int64]bool{}
			for _, r := range records {
				skipped[r.value] = skipped[r.value] || r.committed() && r.offset < ends[partition]
			}
			for _, r := range records {
				if !skipped[r.value] {
					skipped[r.value] = true
					unknown = append(unknown, seenRecord{content: content{value: r.value, key: fmt.Sprint(r.value)}, partition: int32(partition)})
				}
			}
		}
	})
	return known, unknown
}
