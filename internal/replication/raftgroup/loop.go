package raftgroup

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// Clock tells the time. Its readings carry a monotonic part, as those of time.Now do.
type Clock interface{ Now() time.Time }

// Host is the node that runs a replica. No method may block.
type Host interface {
	// Background runs job later on one of a limited number of goroutines. A dropped job is not
	// repeated until the replica is reopened. A job that runs after Close does nothing.
	Background(job func())
	// ReportCorruption is called each time a read finds corruption, and when corruption takes the
	// replica offline.
	ReportCorruption(err error)
	// LeadershipChanged is called when the replica's view of its Raft group's leadership changes.
	LeadershipChanged(Leadership)
}

// Config is what a replica needs from its node.
type Config struct {
	// Log is the replica's log; the replica closes it when it is closed.
	Log *raftlog.Log
	// Flushers are closed by the node after the last replica has ended.
	Flushers *raftlog.Flushers
	Clock    Clock
	Logger   *slog.Logger
	Host     Host
	// Peers is nil for a group of one replica.
	Peers Peers
	// Preferred: of a group of several, this is the replica that is to lead when nobody does yet.
	Preferred bool
	// After has f called once, on any goroutine, when d has passed, as time.AfterFunc does. When it is nil, what a group of
	// several plans is done at the next Tick.
	After func(d time.Duration, f func())
	// Stepped is nil but for a simulation: then the replica has no goroutine of its own. It is given the function that makes
	// one turn with what waits, and reports whether there was anything.
	Stepped func(step func() bool)
}

// shell is what a loop does with its core on behalf of the kind of replica.
type Handler[S any] interface {
	// admit takes submissions into the core.
	Admit(now time.Time, submissions []S)
	// publish shows the outside what the turn has changed, then delivers its answers.
	Publish()
}

// loop is the one goroutine of a replica.
type Loop[S any] struct {
	core      *Core
	handler   Handler[S]
	box       *mailbox[S]
	writer    *raftlog.Writer
	snapshots *snapshotWriter
	host      Host
	clock     Clock
	logger    *slog.Logger

	peers     Peers
	after     func(d time.Duration, f func())
	preferred bool
	stepped   func(step func() bool)
	armed     time.Time  // the time for which a wake-up was asked for last
	waiting   []S        // submissions that wait for the end of a hand-over of leadership
	published Leadership // as the host was told last
	drain     func()     // of a replica that is stepped: makes the turns that are left
	spare     mail[S]    // of the turn before

	leadership atomic.Pointer[Leadership] // as shown

	openDone bool          // opened is closed
	opened   chan struct{} // closed when the replica became ready, or will not
	openErr  error         // why it will not; written before opened is closed
	done     chan struct{}
}

// NewLoop returns the loop that drives c and h. It does nothing until Start is called.
func NewLoop[S any](cfg Config, c *Core, s Handler[S]) *Loop[S] {
	l := &Loop[S]{
		core: c, handler: s, box: newMailbox[S](),
		host: cfg.Host, clock: cfg.Clock, logger: cfg.Logger,
		peers: cfg.Peers, after: cfg.After, preferred: cfg.Preferred, stepped: cfg.Stepped,
		opened: make(chan struct{}), done: make(chan struct{}),
	}
	l.writer = cfg.Flushers.NewWriter(cfg.Log, l.box)
	l.snapshots = newSnapshotWriter(cfg, c.pendingSnapshots, l.box.post, l.writer.Roll)
	l.published = c.leadership()
	first := l.published
	l.leadership.Store(&first)
	return l
}

// Start starts the loop goroutine, or hands the turns to Config.Stepped if that is set.
func (l *Loop[S]) Start() {
	if l.stepped == nil {
		go l.run()
		return
	}
	step := l.steps()
	l.drain = func() {
		for step() {
		}
		l.finish()
	}
	l.stepped(step)
}

// Submit queues s for Handler.Admit and holds size bytes until they are passed to Release. It blocks,
// first come first served, while MaxHeldBytes are held. It returns false if the loop is closed.
func (l *Loop[S]) Submit(s S, size int) bool { return l.box.put(s, size) }

// Release returns the bytes of completed submissions.
func (l *Loop[S]) Release(size int) { l.box.release(size) }

// Post runs f on the loop goroutine, in call order and before the submissions of the same turn. It
// never blocks, so the caller must limit how many are queued. It returns false if the loop is closed.
func (l *Loop[S]) Post(f func(now time.Time)) bool { return l.box.post(f) }

// RetrySnapshots retries failed snapshot writes and segment deletions after this turn. It must be
// called on the loop goroutine.
func (l *Loop[S]) RetrySnapshots() { l.snapshots.retry() }

// Done returns a channel that is closed when the loop has ended.
func (l *Loop[S]) Done() <-chan struct{} { return l.done }

// run turns until the mailbox is closed and all that was accepted has ended. Then the replica is offline.
func (l *Loop[S]) run() {
	l.check(l.core.open(l.clock.Now(), l.preferred))
	for more := true; more; l.spare, more = l.box.take(l.spare, l.core.settled()) {
		l.work(&l.spare)
	}
	l.finish()
}

// steps returns what makes one turn, if there is anything to do.
func (l *Loop[S]) steps() func() bool {
	begun := false
	return func() (some bool) {
		if !begun {
			begun = true
			l.check(l.core.open(l.clock.Now(), l.preferred))
			l.work(&l.spare)
			return true
		}
		if l.spare, some, _ = l.box.poll(l.spare, l.core.settled()); some {
			l.work(&l.spare)
		}
		return some
	}
}

func (l *Loop[S]) work(in *mail[S]) {
	l.turn(in)
	l.Publish()
	l.startDeferred()
}

// finish ends the loop.
func (l *Loop[S]) finish() {
	if l.core.offline == nil {
		l.core.takeOffline(ErrStopped)
	}
	l.resume(l.clock.Now())
	l.Publish()
	close(l.done)
}

// turn takes in what the mailbox held, and hands on what the core has become ready to say. A segment is heard of before
// the responses that let its entries be applied. Messages of other replicas come before what is proposed: they may
// say that this one does not lead any more.
func (l *Loop[S]) turn(in *mail[S]) {
	if l.goOffline(in.failure); raftlog.IsCorruption(in.failure) {
		l.host.ReportCorruption(in.failure)
	}
	now := l.clock.Now()
	if l.core.offline == nil {
		l.core.segmentsRolled(in.rolled)
		l.check(l.core.step(now, in.responses))
	}
	if l.core.offline == nil && l.core.MultiVoter() {
		l.check(l.stepPeers(now, in))
	}
	for _, t := range in.tasks {
		t(now)
	}
	l.Admit(now, in.submissions)
	if l.core.offline == nil {
		l.check(l.advance(now))
	}
	if len(l.waiting) > 0 && !l.core.transferring(now) { // the hand-over has ended
		l.resume(now)
		if l.core.offline == nil {
			l.check(l.advance(now))
		}
	}
}

// hear takes in what other replicas say, and the time that has passed.
func (l *Loop[S]) stepPeers(now time.Time, in *mail[S]) error {
	if err := l.core.receive(now, l.core.declineTransfers(in.received)); err != nil {
		return err
	}
	if in.ticked {
		if err := l.core.tick(now); err != nil {
			return err
		}
	}
	return l.core.maybeCampaign(now)
}

// admit takes submissions into the core. While leadership is handed over they wait, for a while: the new leader is going
// to be asked soon.
func (l *Loop[S]) Admit(now time.Time, submissions []S) {
	if l.core.transferring(now) {
		l.waiting = append(l.waiting, submissions...)
		return
	}
	l.resume(now)
	if len(submissions) > 0 {
		l.handler.Admit(now, submissions)
	}
}

// resume admits the submissions that wait.
func (l *Loop[S]) resume(now time.Time) {
	if len(l.waiting) > 0 {
		l.handler.Admit(now, l.waiting)
		l.waiting = nil
	}
}

// publish has the shell publish, tells the host who leads, and lets those go on who wait for the replica to open, or for
// what the turn has found out.
func (l *Loop[S]) Publish() {
	now := l.core.leadership()
	changed := !now.equal(l.published)
	if changed {
		l.published = now
		l.leadership.Store(&now)
	}
	l.handler.Publish()
	if changed {
		l.host.LeadershipChanged(now)
	}
	for _, f := range l.core.afterPublish {
		f()
	}
	clear(l.core.afterPublish)
	l.core.afterPublish = l.core.afterPublish[:0]
	if !l.openDone && (l.core.Ready() || l.core.offline != nil || l.core.MultiVoter()) {
		l.openDone, l.openErr = true, l.core.offline
		close(l.opened)
	}
}

// follow begins what the turn has made due. It comes after publish: a segment may go only when the log start that lets
// it go was published.
func (l *Loop[S]) startDeferred() {
	if l.core.offline != nil {
		return
	}
	for _, t := range l.core.deferred {
		l.box.post(t)
	}
	clear(l.core.deferred)
	l.core.deferred = l.core.deferred[:0]
	if l.core.rollDue() {
		l.writer.Roll()
	}
	l.snapshots.sweep = l.snapshots.sweep || l.core.sweepRequested
	l.core.sweepRequested = false
	if !l.core.MultiVoter() {
		l.snapshots.startNext(l.core.sm.LogStart(), MaxIndex)
		return
	}
	l.snapshots.startNext(l.core.sm.LogStart(), l.core.firstNeededIndex(l.clock.Now()))
	l.arm()
}

// arm asks for a wake-up when the core has something to do at a time of its own.
func (l *Loop[S]) arm() {
	at := l.core.election.campaignAt
	if l.after == nil || at.IsZero() || at.Equal(l.armed) {
		return
	}
	l.armed = at
	l.after(at.Sub(l.clock.Now()), l.box.wake)
}

// wait waits until the replica is ready; it returns why it will not be, or the context's error.
func (l *Loop[S]) WaitOpen(ctx context.Context) error {
	select {
	case <-l.opened:
		return l.openErr
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// advance hands on what the core has become ready to say.
func (l *Loop[S]) advance(now time.Time) error {
	store, err := l.core.advance(now)
	l.send()
	for _, m := range store {
		l.writer.Submit(m)
	}
	return err
}

// send sends what is to be sent to other replicas.
func (l *Loop[S]) send() {
	if len(l.core.out) > 0 && l.peers != nil {
		l.peers.Send(l.core.pendingSnapshots.template.Group, l.core.out)
	}
	l.core.out = nil
}

// check takes the replica offline when it cannot go on, and tells the node when that is because of what stands in the log.
func (l *Loop[S]) check(err error) {
	if err == nil || l.core.offline != nil {
		return
	}
	l.goOffline(err)
	if !errors.Is(err, ErrNewerLog) {
		l.host.ReportCorruption(err)
	}
}

// failed takes the replica offline because of the flushers, which have told the node.
func (l *Loop[S]) goOffline(err error) {
	if err == nil || l.core.offline != nil {
		return
	}
	l.logger.Error("replica goes offline", "error", err)
	l.core.takeOffline(err)
	l.send()
}

// close waits until all that was accepted has been answered and nothing is on its way to the log any more. It does not wait
// for room on the disk: what was accepted and found none ends with ErrStopped.
func (l *Loop[S]) Close() {
	l.box.close()
	l.writer.BeginClose()
	if l.drain != nil {
		l.drain()
	}
	<-l.done
	l.writer.Close()
}
