//go:build integration

package nodesim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
)

// A takeover is two drills on networks of their own: a source with the application of
// payments_test.go, and its standby. Either may have an episode. Then the application moves as
// docs/standby.md says, and paymentrules_test.go judges the result.

const (
	inputTopics  = `pay\..*`
	outputTopics = `bookings.*,dlq\..*`
	// resendMargin is how long before the checkpoint the runbook's resend begins.
	resendMargin = time.Minute
)

// takeoverScript is what one takeover does. A scene without an episode gives only a cluster's size.
type takeoverScript struct {
	standby, source scene
	cutover
}

// cutover is how the application gets to the standby.
type cutover struct {
	name  string
	force bool
	// split gives the output of the groups to a copier of its own. Before a forced promotion, that one
	// dies first.
	split bool
	// expire makes the outage so long that all payments are older than retention.ms.
	expire bool
	// forgetful leaves producers running during a planned promotion, and interrupted kills its first run.
	forgetful, interrupted bool
	// ordered gives the share groups share.order=key, and each a held key before the promotion.
	ordered bool
}

var cutovers = []cutover{
	{name: "planned"},
	{name: "forced", force: true},
	{name: "forced after one of two copiers has died", force: true, split: true},
	{name: "forced after a long outage", force: true, expire: true},
	{name: "planned with two copiers", split: true},
	{name: "planned with forgotten producers", forgetful: true},
	{name: "planned after an interruption", interrupted: true},
}

var noEpisode = scene{size: len(nodes)}

// The episodes that run without -all-features.
var (
	everydayOnSource  = []string{"lost majority", "corruption of an only replica"}
	everydayOnStandby = []string{"corruption of an only replica", "incremental backups"}
)

// Each way to move the application keeps every payment.
func TestTakeoverCutovers(t *testing.T) {
	t.Parallel()
	for _, c := range slices.Concat(cutovers, orderedCutovers) {
		t.Run(c.name, func(t *testing.T) {
			runDrills(t, func(uint64) script {
				return script{takeover: &takeoverScript{standby: noEpisode, source: noEpisode, cutover: c}}
			})
		})
	}
}

// So it does after each episode on either cluster. The cutover changes with the episode and the seed.
func TestTakeoverEpisodes(t *testing.T) {
	t.Parallel()
	for i, e := range drillEpisodes {
		run := func(where string, everyday []string, place func(*takeoverScript, scene)) {
			if !*allFeatures && !slices.Contains(everyday, e.name) {
				return
			}
			t.Run(e.name+" on the "+where, func(t *testing.T) {
				runDrills(t, func(seed uint64) script {
					turn := seed - defaultFirstSeed
					sc := &takeoverScript{standby: noEpisode, source: noEpisode, cutover: cutovers[(uint64(i)+turn)%uint64(len(cutovers))]}
					place(sc, e.inTurn(turn))
					return script{takeover: sc}
				})
			})
		}

		run("source", everydayOnSource, func(sc *takeoverScript, e scene) { sc.source = e })
		run("standby", everydayOnStandby, func(sc *takeoverScript, e scene) { sc.standby = e })
	}
}

// So it does after random episodes on both clusters.
func TestTakeoverSeeds(t *testing.T) {
	t.Parallel()
	runDrills(t, func(seed uint64) script {
		d := newRNG(^seed)
		return script{takeover: &takeoverScript{
			standby: pick(d, drillEpisodes...).inTurn(d.Uint64()),
			source:  pick(d, drillEpisodes...).inTurn(d.Uint64()),
			cutover: cutover{
				name: "random", force: d.chance(70), split: d.chance(50), expire: d.chance(30),
				forgetful: d.chance(50), interrupted: d.chance(30),
			},
		}}
	})
}

// takeover is a source and its standby. Only the test's goroutine changes it.
type takeover struct {
	source, standby *drill
	// originals are the source's topics with payments, and bookings is their output there.
	originals []*drillTopic
	bookings  *drillTopic
	// selections has the topics of each copier.
	selections []mirror.Selection
	// watchers read the mirrors while the source has its episode. It is nil at other times.
	watchers *probes
	// lastStretch is when the share groups had finished all earlier payments.
	lastStretch time.Duration
}

func playTakeover(t *testing.T, run string, seed uint64, sc takeoverScript) (counts map[string]int) {
	k := startTakeover(seed, sc)

	// The standby comes first, because no mirror follows a source that has been restored.
	if sc.standby.play != nil && k.passes() {
		k.standby.play(sc.standby.drillEpisode)
		k.source.verify(k.source.topics...)
	}
	if sc.source.play != nil && k.passes() {
		k.playOnSource(sc.source.drillEpisode)
	}
	if k.passes() {
		k.moveApplication(sc.cutover)
	}
	k.standby.standby.stopCopiers()

	counts = k.standby.finish(t, run)
	for _, more := range []map[string]int{k.source.finish(t, "the source in "+run), k.source.counts, k.standby.counts} {
		for what, n := range more {
			counts[what] += n
		}
	}
	if counts[paymentsVerified] == 0 && !t.Failed() {
		t.Errorf("%s verified nothing: %v", run, counts)
	}
	return counts
}

func startTakeover(seed uint64, sc takeoverScript) *takeover {
	// The clusters get different IDs, and their histories count from the same time.
	const otherCluster = 1 << 23
	source := newDrill(seed, shareScript(payments, sc.source))
	s := newDrill(seed^otherCluster, shareScript(mirroredPayments, sc.standby))
	k := &takeover{source: source, standby: s}
	source.takeover, s.takeover = k, k
	source.ordered = sc.ordered

	s.startAll(s.members...)
	source.startNodes()
	s.startNodes()
	source.createDeadLetterTopic()
	k.bookings = source.create("bookings", topicSpec{retention: forever, extraAge: rarely, replicas: source.anyPlacement(1)})
	source.judgeAtTheEnd(k.bookings)
	source.topics = []*drillTopic{source.createStableTopic()}

	all := s.selection(inputTopics + "," + outputTopics)
	k.selections = []mirror.Selection{all, all}
	if sc.split {
		k.selections = []mirror.Selection{s.selection(inputTopics), s.selection(outputTopics)}
	}
	s.standby = &standby{cluster: s.cluster, sourceNet: source.net, sourceBrokers: nodes, promoted: all}
	k.startCopiers()

	s.createFirstTopics(script{})
	return k
}

func (k *takeover) startCopiers() {
	s := k.standby
	s.standby.stops = nil
	for i, id := range copierHosts {
		s.standby.startCopier(s.d, id, k.selections[i])
	}
}

func (s *drill) selection(topics string) mirror.Selection {
	selection, err := mirror.NewSelection(topics, "")
	if err != nil {
		s.fail("select %s: %v", topics, err)
	}
	return selection
}

func (s *drill) judgeAtTheEnd(topics ...*drillTopic) {
	s.record(func(h *history) {
		for _, t := range topics {
			h.features[t.topic.name] = judgedAtTheEnd
		}
	})
}

func (k *takeover) passes() bool { return k.source.passes() && k.standby.passes() }

// createOnBoth creates a topic with payments on the source, and returns its mirror, which has the
// replicas of the spec.
func (k *takeover) createOnBoth(name string, spec topicSpec) *drillTopic {
	original := k.source.createWith(payments, name, topicSpec{extraAge: spec.extraAge, replicas: k.source.anyPlacement(len(spec.replicas))})
	k.source.topics = append(k.source.topics, original)

	t := k.mirrorOf(original)
	t.spec = spec
	k.standby.placeMirror(t)
	return t
}

// addPayments completes a new topic of the source. Nothing promises a topic to the application
// before its first checkpoint.
func (k *takeover) addPayments(t *drillTopic) {
	t.bookings = k.bookings
	k.originals = append(k.originals, t)
	k.standby.awaitCheckpoint(k.mirrorOf(t))
	k.watch(t)
}

// mirrorOf returns a new client's view of a topic on the standby, once it exists there.
func (k *takeover) mirrorOf(original *drillTopic) *drillTopic {
	t := k.standby.awaitTopic(original.topic.name, topicSpec{replicas: k.standby.anyPlacement(len(original.spec.replicas))})
	t.original = original
	k.standby.judgeAtTheEnd(t)
	return t
}

// awaitCheckpoint waits until a mirror has all that its source has now.
func (s *drill) awaitCheckpoint(t *drillTopic) {
	since := time.Now().UnixMilli()
	s.insist(t.topic.name+" gets a checkpoint", func() error {
		offsets, _ := t.fetchOffsets(adminapi.CheckpointGroup)
		for partition := range t.partitions() {
			stored := *cmp.Or(offsets[groupPartition{adminapi.CheckpointGroup, t.topic.name, partition}].Metadata, new(""))
			if c, _ := adminapi.ParseCheckpoint(stored); c.Time <= since {
				return fmt.Errorf("%s has %q", t.subject(partition), stored)
			}
		}
		return nil
	})
}

// playOnSource plays an episode while the mirrors are read, so that the checker knows which payments
// they have had.
func (k *takeover) playOnSource(e drillEpisode) {
	k.watchers = &probes{}
	for _, t := range k.originals {
		k.watch(t)
	}

	k.source.play(e)
	k.watchers.stop()
	k.watchers = nil
}

func (k *takeover) watch(original *drillTopic) {
	if k.watchers == nil {
		return
	}

	t := k.mirrorOf(original)
	k.watchers.repeat(k.standby.d, 3*time.Second, func(rng) bool {
		for partition := range t.partitions() {
			t.look(partition)
		}
		return true
	})
}

// moveApplication promotes the mirrors, and lets the application finish its work on the standby.
func (k *takeover) moveApplication(c cutover) {
	s := k.standby
	s.note("next cutover: %+v", c)
	retention := k.beginLastStretch(c)

	if !c.force {
		if report, promoted := k.switchOver(c); promoted {
			k.source.end(byKill, k.source.members...)
			k.finishWork(report, true)
			return
		}
	}

	k.loseSource(c.split)
	pause(retention)
	report, ok := k.failOver()
	if !ok {
		return
	}

	// Only the pause after a promotion keeps the payments now, and the remaining work may outlast it.
	if retention > 0 {
		pause(3 * time.Second)
		for _, t := range k.originals {
			s.alter(t.topic.name, "retention.ms", formatRetention(forever))
		}
	}
	k.finishWork(report, false)
}

// beginLastStretch runs the application on the source for a few more checkpoints. It returns the
// retention that it has given the payments, or 0. None of them expires before the source is lost.
func (k *takeover) beginLastStretch(c cutover) (retention time.Duration) {
	s := k.source
	s.judgeAtTheEnd(k.originals...) // nothing reads them on the source again
	if c.expire && c.force {
		retention = (s.now() + 50*time.Second).Truncate(time.Second)
	}

	for _, t := range k.originals {
		// A group has no offsets in a topic that it has never worked on.
		s.write(t, 1, 0)
		s.workUntilDrained(t, t.takeSnapshot(t.partitions()))
		if c.ordered {
			s.blockKey(t)
			s.awaitHold(t)
		}

		// With this default, a share group whose offsets are missing skips its backlog.
		s.alterResource(kmsg.ConfigResourceTypeGroupConfig, t.queue.group, map[string]string{"share.auto.offset.reset": "latest"})
		if retention > 0 {
			s.alter(t.topic.name, "retention.ms", formatRetention(retention))
		}
	}

	k.lastStretch = s.now()
	s.startClients()
	pause(s.d.between(3*checkpointInterval, 6*checkpointInterval))
	if c.split {
		pause(5 * checkpointInterval) // for the copiers to settle offsets
	}
	return retention
}

// switchOver tries a planned promotion. Only an operator's plan on either cluster may prevent it.
func (k *takeover) switchOver(c cutover) (report mirror.Report, promoted bool) {
	s := k.standby
	k.source.stopClients()
	mayRefuse := k.source.hasRecovered() || s.hasRecovered()
	if c.interrupted && !mayRefuse {
		k.interruptPromotion()
	}
	if c.forgetful {
		finish := k.forgetProducers()
		defer func() { finish(promoted) }()
	}
	report, _ = k.promote(mirror.Promotion{}, mayRefuse)

	var mirrors []adminapi.Mirror
	s.insist("list the mirrors", func() (err error) {
		mirrors, err = operate(s, s.anyMember(), adminapi.DescribeMirrors, adminapi.DescribeMirrorsArguments{})
		return err
	})

	switch {
	case len(mirrors) == 0:
		s.counts["takeover: planned promotions"]++
	case mayRefuse:
		s.counts["takeover: planned promotions refused after a plan"]++
	default:
		s.violate(deadEnd, "a planned promotion has left %+v", mirrors)
	}
	return report, len(mirrors) == 0
}

// hasRecovered reports whether the operator has run accept-loss, a recovery or a restore.
func (s *drill) hasRecovered() (recovered bool) {
	s.record(func(h *history) { recovered = len(h.rewinds) > 0 })
	return recovered
}

// loseSource cuts the power of the source's site. With split, the copier of the output dies first.
func (k *takeover) loseSource(split bool) {
	s := k.standby
	if split {
		s.note("the copier of the output dies for good")
		s.standby.stops[1]()
		pause(s.d.between(checkpointInterval, 4*checkpointInterval))
	}

	s.note("the source is lost")
	k.source.end(byPowerCut, k.source.members...)
	k.source.stopClients()
	s.standby.stopCopiers()
}

// failOver forces a promotion. It returns the last plan that the operator has confirmed, unless a run
// of the command has got to its report.
func (k *takeover) failOver() (report mirror.Report, ok bool) {
	s := k.standby
	s.counts["takeover: forced promotions"]++

	var plan mirror.Report
	confirm := func(r mirror.Report) error {
		plan = r
		return nil
	}
	if report, ok = k.promote(mirror.Promotion{Force: true, Confirm: confirm}, false); len(report.Partitions) == 0 {
		report = plan
	}
	s.counts["takeover: offsets rewound"] += len(report.Rewinds)
	return report, ok
}

// promote runs the command, half of the time while a leader of the standby has trouble.
func (k *takeover) promote(how mirror.Promotion, mayRefuse bool) (report mirror.Report, ok bool) {
	s := k.standby
	if s.d.chance(50) {
		return s.standby.promote(s.d.fork(), how, mayRefuse)
	}

	s.standby.mirrors = nil
	for _, t := range k.originals {
		s.standby.mirrors = append(s.standby.mirrors, k.mirrorOf(t))
	}
	report, ok = s.promoteDuring(new(pick(s.d, troubles...)), how, mayRefuse)
	return report, s.repair() && ok
}

// finishWork resends the recent payments, runs both groups to the end, and applies the rules.
func (k *takeover) finishWork(report mirror.Report, planned bool) {
	s := k.standby
	forcedAt := s.now()
	if planned {
		forcedAt = never
	}
	s.standby.stopCopiers()
	s.serial.Add(k.source.serial.Load()) // new payments need new keys
	pause(2 * time.Second)               // retention runs

	// The minute is for wrong clocks. The drill has none, so it must also do without.
	margin := pick(s.d, resendMargin, 0)

	bookings, deadLetters := k.mirrorOf(k.bookings), k.mirrorOf(k.source.deadLetters)
	for _, original := range k.originals {
		t := k.mirrorOf(original)
		t.bookings = bookings
		t.feature = original.feature
		t.queue = &queue{group: original.queue.group, queuePolicy: original.queue.queuePolicy}
		t.queue.kept, t.queue.keptValues = original.queue.kept, original.queue.keptValues
		t.queue.foreground = &worker{drillTopic: t, session: s.newSession(s.d.fork(), t.topic.name+"-drainer", t.topic.name)}

		resent := s.resendSince(t, s.completeUntil(t)-margin)
		s.counts["takeover: payments resent"] += len(resent)
		if t.queue.ordered && s.awaitHold(t) && planned {
			s.violate(holdChanged, "after a planned promotion, offset %d is delivered again", *t.queue.kept)
		}
		t.queue.kept = nil
		if !s.process(t) {
			return
		}
		if t.queue.ordered {
			k.checkOrderAcross(t, forcedAt)
		}

		c := paymentCheck{
			source: &k.source.history, standby: &s.history, differences: report.Differences,
			planned: planned, lastStretch: k.lastStretch,
			topic: t.topic.name, group: t.queue.group, bookingTopic: bookings.topic.name, deadTopic: deadLetters.topic.name,
			resent: resent, stored: s.countValues(t), booked: s.countValues(bookings), dead: s.countValues(deadLetters),
		}
		if f := c.check(s.counts); f.rule != "" {
			s.violate(f.rule, "%s", f.detail)
		}
	}
}

// completeUntil returns the time before which a promoted topic says that it has all payments.
func (s *drill) completeUntil(t *drillTopic) (until time.Duration) {
	s.insist("describe the promotion of "+t.topic.name, func() error {
		listed, err := operate(s, s.anyMember(), adminapi.DescribePromotions, adminapi.DescribeMirrorsArguments{Topic: t.topic.name})
		switch {
		case len(listed) != 1:
			return cmp.Or(err, errors.New("the topic does not remember it"))
		case listed[0].Planned():
			until = time.UnixMilli(listed[0].Time).Sub(s.began)
		default:
			until = time.UnixMilli(listed[0].Checkpoint).Sub(s.began)
		}
		return nil
	})
	return until
}

// process runs the share group and the consumer group of a topic until they have nothing left to do.
func (s *drill) process(t *drillTopic) bool {
	snapshot := t.takeSnapshot(t.partitions())
	if s.hasFailed() || !s.workUntilDrained(t, snapshot) {
		return false
	}

	for partition := range t.partitions() {
		b := &bookkeeper{drillTopic: t, partition: partition}
		s.insist(readerGroup+" finishes "+t.subject(partition), func() error { return b.book(len(snapshot[partition].values)) })
	}
	return !s.hasFailed()
}

// countValues returns how often a topic has each value. A dead letter has none if its record was gone.
func (s *drill) countValues(t *drillTopic) map[int64]int {
	counts := map[int64]int{}
	for partition := range t.partitions() {
		var records []*kgo.Record
		s.onMember(t.subject(partition)+" is read", func(to nodeID) *op {
			records = nil
			return t.scanRecords(to, partition, notFinal, func(_ *op, r *kgo.Record) { records = append(records, r) })
		})

		for _, r := range records {
			if !slices.ContainsFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key == "oncemq.omitted" }) {
				counts[s.valueOf(r)]++
			}
		}
	}
	return counts
}
