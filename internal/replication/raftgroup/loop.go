package raftgroup

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Clock tells the time. Its readings must include a monotonic part, like those of time.Now.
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

// Config holds what a replica needs from its node.
type Config struct {
	// Log is the replica's log. The owner of the Loop closes it after Loop.Close.
	Log *raftlog.Log
	// Flushers must keep running until the last replica is closed.
	Flushers *raftlog.Flushers
	Clock    Clock
	// Logger names the Raft group in its attributes. The loop logs through it, so it should not
	// block on lines below the error level.
	Logger *slog.Logger
	Host   Host
	// Peers may be nil if the Raft group never has another member.
	Peers Peers
	// Conditions, if set, is passed to Core.AddConditions.
	Conditions func() Conditions
	// CatchUp is the node's budget for lagging followers. Its size is also the window of live
	// appends. If it is nil, the replica has a small one of its own and never waits for other Raft
	// groups.
	CatchUp *CatchUpBudget
	// Backlog is the node's budget for received appends. If it is nil, only Raft limits them.
	Backlog *BacklogBudget
	// Throttle returns the limits for a learner on a node. It must not block. If it is nil,
	// learners catch up like voters.
	Throttle func(node uint32) Throttle
	// Go runs a read for a lagging follower on a new goroutine, so that a hung read delays nothing
	// else. If it is nil, Host.Background is used.
	Go func(read func())
	// DiskLow, if not nil, reports that the disk is near its low-water mark. A leader then keeps
	// no obsolete segments for its followers. It must not block.
	DiskLow func() bool
	// ClaimSpace reports whether a follower under the condition DiskFull may write this many bytes
	// that its leader cannot commit otherwise. It must not block. nil allows everything.
	ClaimSpace func(bytes int) bool
	// SpendSpace, if not nil, is told of each other batch that a follower takes, and reports
	// whether DiskFull may hold after it. It must not block.
	SpendSpace func(bytes int) (low bool)
	// AdmitPart reports whether a follower without DiskFull may write a part of a snapshot's files, and
	// counts its bytes if so. It must not block. nil allows everything.
	AdmitPart func(bytes int) bool
	// Preferred makes this replica of a replicated group campaign first when it is opened.
	Preferred bool
	// After calls f once on any goroutine after d, like time.AfterFunc. If it is nil, scheduled
	// campaigns start at the next Tick.
	After func(d time.Duration, f func())
	// Scheduler, if set, ticks the replica and lets it sleep while its Raft group is idle.
	// Otherwise the node must call Member.Tick, ReportNodeDown and ReportUnreachable itself.
	Scheduler *Scheduler
	// Watched, if not nil, reports whether clients wait for new entries. It must not block.
	Watched func() bool
	// LateCommits lets this replica, as a follower, learn of a commit up to 200 ms late while
	// nothing calls Loop.ReportRead. The state machine must call Core.AwaitFlush where that
	// applies.
	LateCommits bool
	// Stepped is for simulations. If it is set, the Loop starts no goroutine and passes it a
	// function that runs one turn and reports whether there was any work.
	Stepped func(step func() bool)
}

// Handler connects a Loop to the owner of its StateMachine. S is the type of a submission. Both
// methods run on the loop goroutine.
type Handler[S any] interface {
	// Admit validates and proposes submissions. It must not retain the slice.
	Admit(now time.Time, submissions []S)
	// Publish ends a turn: it makes the new state visible, then delivers the responses.
	Publish()
}

// Loop is the goroutine of one replica. In each turn it empties its mailbox, steps the Core, hands
// writes to the flushers and publishes the result. Its methods are safe for concurrent use unless
// noted.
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
	armed     time.Time  // time of the last requested wake-up
	waiting   []S        // submissions held during a leadership transfer
	published Leadership // last value reported to the host
	drain     func()     // runs the remaining turns of a stepped replica
	spare     mail[S]    // the previous turn's mail, reused

	sleep          sleep
	recordedCommit seglog.Index // see recordCommit

	transfers []chan struct{} // returned by TransferLeadership and not closed yet

	leadership atomic.Pointer[Leadership] // published, for other goroutines
	membership atomic.Pointer[Membership] // likewise
	read       atomic.Bool                // ReportRead was called since the last tick
	sendsFiles atomic.Bool                // see SendsFiles

	openDone bool          // opened is closed
	opened   chan struct{} // closed when WaitOpen may return
	openErr  error         // result of WaitOpen; written before opened is closed
	done     chan struct{}
}

// NewLoop returns the loop that drives c and h. It does nothing until Start is called.
func NewLoop[S any](cfg Config, c *Core, s Handler[S]) *Loop[S] {
	l := &Loop[S]{
		core: c, handler: s, box: newMailbox[S](),
		host: cfg.Host, clock: cfg.Clock, logger: cfg.Logger,
		peers: cfg.Peers, after: cfg.After, preferred: cfg.Preferred, stepped: cfg.Stepped,
		sleep:  sleep{scheduler: cfg.Scheduler, watched: cfg.Watched},
		opened: make(chan struct{}), done: make(chan struct{}),
	}
	if cfg.Conditions != nil {
		c.AddConditions(cfg.Conditions)
	}
	c.space.claim, c.space.spend = cfg.ClaimSpace, cfg.SpendSpace
	c.space.admitPart = cfg.AdmitPart
	c.late.allowed = cfg.LateCommits && cfg.Peers != nil
	l.box.peers, l.box.group, l.box.backlog.budget = cfg.Peers, c.group(), cfg.Backlog
	l.box.maxReceivedBytes = 2 * c.followers.window
	l.writer = cfg.Flushers.NewWriter(cfg.Log, l.box)
	l.box.expect = l.writer.Expect
	c.health.measure = l.writer.Delay
	c.health.observer, _ = cfg.Host.(StallObserver)
	c.health.link, _ = cfg.Peers.(LinkMonitor)
	l.snapshots = newSnapshotWriter(cfg, c.pendingSnapshots, l.box.post, l.writer.Roll)
	c.catchUp, c.holds.diskLow = l.newCatchUp(cfg.CatchUp, cfg.Go), cfg.DiskLow
	c.catchUp.throttle = cfg.Throttle
	l.published = c.leadership()
	first := l.published
	l.leadership.Store(&first)
	l.publishMembership()
	return l
}

// Start starts the loop goroutine, or hands the turns to Config.Stepped if that is set.
func (l *Loop[S]) Start() {
	l.schedule()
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

// Submit queues s for Handler.Admit and holds size bytes until they are passed to Release. It
// blocks, first come first served, while MaxHeldBytes are held. A caller that limits its
// submissions itself passes a size of 0, and never blocks. It returns false if the loop is closed.
func (l *Loop[S]) Submit(s S, size int) bool { return l.box.put(s, size) }

// Replace replaces the first submission that matches and that the loop has not taken yet, and
// reports whether there was one. Neither function may call the Loop.
func (l *Loop[S]) Replace(match func(S) bool, with func(S) S) bool { return l.box.replace(match, with) }

// Held returns the submissions that wait for a leadership transfer. It must be called on the loop
// goroutine, which may replace the elements.
func (l *Loop[S]) Held() []S { return l.waiting }

// Release returns the bytes of completed submissions.
func (l *Loop[S]) Release(size int) { l.box.release(size) }

// Post runs f on the loop goroutine, in call order and before the submissions of the same turn. It
// never blocks, so the caller must limit how many are queued. It returns false if the loop is
// closed.
func (l *Loop[S]) Post(f func(now time.Time)) bool { return l.box.post(f) }

// RetrySnapshots retries failed snapshot writes and segment deletions after this turn. It must be
// called on the loop goroutine.
func (l *Loop[S]) RetrySnapshots() { l.snapshots.retry() }

// SendsFiles reports whether a follower is getting a snapshot with files, or catching up after one.
// Removing entries could make it start over.
func (l *Loop[S]) SendsFiles() bool { return l.sendsFiles.Load() }

// Done returns a channel that is closed when the loop has ended.
func (l *Loop[S]) Done() <-chan struct{} { return l.done }

// run opens the Core and runs its turns.
func (l *Loop[S]) run() {
	l.core.open(l.clock.Now(), l.preferred)
	l.work(&l.spare)
	l.runTurns()
}

// runTurns runs turns until the mailbox is closed and the Core has settled. The replica is then
// offline. A sleeping replica gives up its goroutine, whose stack is a third of its memory.
func (l *Loop[S]) runTurns() {
	for {
		if l.sleep.asleep && l.core.IsReplicated() {
			l.spare = mail[S]{}
			if l.box.park(l.runTurns) {
				return
			}
		}
		var more bool
		l.spare, more = l.box.take(l.spare, l.core.settled())
		if !more {
			l.finish()
			return
		}
		l.work(&l.spare)
	}
}

// steps returns a function that runs one turn if there is any work.
func (l *Loop[S]) steps() func() bool {
	begun := false
	return func() (some bool) {
		if !begun {
			begun = true
			l.core.open(l.clock.Now(), l.preferred)
			l.work(&l.spare)
			return true
		}
		l.spare, some = l.box.poll(l.spare)
		if some {
			l.work(&l.spare)
		}
		return some
	}
}

func (l *Loop[S]) work(in *mail[S]) {
	l.box.backlog.beginTurn(in.backlogBytes, in.responses)
	l.turn(in)
	l.box.backlog.endTurn(l.core.offline != nil, l.core.download.queuedBytes())
	l.writer.EndExpect()
	l.publish()
	l.startDeferred()
	if !l.sleep.asleep && !l.box.backlog.urgent() {
		l.box.setWakeFilter(l.core.wakeFilter(in.received))
	}
}

// finish takes the replica offline and fails the remaining submissions.
func (l *Loop[S]) finish() {
	if l.core.offline == nil {
		l.core.takeOffline(ErrStopped)
		l.unschedule()
	}
	l.recordCommit()
	l.resume(l.clock.Now())
	l.publish()
	l.box.backlog.endTurn(true, 0)
	close(l.done)
}

// turn processes one batch of mail and then Raft's output. New segments come before the storage
// responses that let their entries be applied. Peer messages come before proposals, because they
// may depose this leader.
func (l *Loop[S]) turn(in *mail[S]) {
	l.goOffline(in.failure)
	if raftlog.IsCorruption(in.failure) {
		l.host.ReportCorruption(in.failure)
	}
	now := l.clock.Now()
	l.screenMail(now, in)
	if l.core.offline == nil {
		l.core.segmentsRolled(in.rolled)
		l.check(l.core.step(now, in.responses))
	}
	if l.core.offline == nil && l.core.IsReplicated() {
		l.check(l.stepPeers(now, in))
	}
	for _, t := range in.tasks {
		t(now)
	}
	l.admit(now, in.submissions)
	if l.core.offline == nil {
		l.check(l.advance(now))
	}
	if len(l.waiting) > 0 && !l.core.transferring(now) { // the leadership transfer has ended
		l.resume(now)
		if l.core.offline == nil {
			l.check(l.advance(now))
		}
	}
}

// stepPeers processes peer messages, ticks and scheduled campaigns.
func (l *Loop[S]) stepPeers(now time.Time, in *mail[S]) error {
	if in.lateTick {
		if err := l.tick(now); err != nil {
			return err
		}
	}
	in.received = l.core.declineTransfers(in.received)
	if err := l.core.receive(now, in.received); err != nil {
		return err
	}
	if in.ticked {
		if err := l.tick(now); err != nil {
			return err
		}
	}
	return l.core.maybeCampaign(now)
}

func (l *Loop[S]) tick(now time.Time) error {
	l.read.Store(false)
	l.recordCommit()
	l.core.tickSpace(now)
	return l.core.tick(now)
}

// admit passes submissions to the handler. During a leadership transfer it holds them briefly, so
// that clients retry when the new leader is in place.
func (l *Loop[S]) admit(now time.Time, submissions []S) {
	if l.core.transferring(now) {
		l.waiting = append(l.waiting, submissions...)
		return
	}
	l.resume(now)
	if len(submissions) > 0 {
		l.handler.Admit(now, submissions)
	}
}

// resume admits the held submissions.
func (l *Loop[S]) resume(now time.Time) {
	if len(l.waiting) > 0 {
		l.handler.Admit(now, l.waiting)
		l.waiting = nil
	}
}

// publish calls Handler.Publish, reports a leadership change to the host, and wakes the callers of
// ReadIndex and WaitOpen.
func (l *Loop[S]) publish() {
	now := l.core.leadership()
	changed := !now.equal(l.published)
	if changed {
		l.published = now
		l.leadership.Store(&now)
	}
	l.publishMembership()
	l.handler.Publish()
	if changed {
		l.host.LeadershipChanged(now)
	}
	for _, f := range l.core.afterPublish {
		f()
	}
	clear(l.core.afterPublish)
	l.core.afterPublish = l.core.afterPublish[:0]
	l.finishTransfers()
	if !l.openDone && (l.core.Ready() || l.core.offline != nil || !l.core.members.soleVoter(l.core.id)) {
		l.openDone, l.openErr = true, l.core.offline
		close(l.opened)
	}
}

// startDeferred starts the work that the turn requested. It runs after publish, because a segment
// may be deleted only after the log start offset that allows it is published.
func (l *Loop[S]) startDeferred() {
	if l.core.offline != nil {
		return
	}
	for _, t := range l.core.deferred {
		l.box.post(t)
	}
	clear(l.core.deferred)
	l.core.deferred = l.core.deferred[:0]
	l.startReclaim()
	if l.core.rollDue() {
		l.writer.Roll()
	}
	l.snapshots.sweep = l.snapshots.sweep || l.core.sweepRequested
	l.core.sweepRequested = false
	if !l.core.IsReplicated() {
		l.snapshots.startNext(l.core.sm.LogStart(), MaxIndex)
		return
	}
	if sends := l.core.catchUp.active && l.core.hasFileTransfers(); sends != l.sendsFiles.Load() {
		l.sendsFiles.Store(sends)
	}
	needed := MaxIndex
	if l.core.holdCheckDue(l.core.now) {
		l.snapshots.sweep = true
	}
	if l.snapshots.sweep {
		needed = l.core.firstNeededIndex(l.core.now)
	}
	l.snapshots.startNext(l.core.sm.LogStart(), needed)
	l.arm()
}

// arm requests a wake-up for the next scheduled campaign.
func (l *Loop[S]) arm() {
	at := l.core.election.campaignAt
	if l.after == nil || at.IsZero() || at.Equal(l.armed) {
		return
	}
	l.armed = at
	l.after(at.Sub(l.clock.Now()), l.box.wake)
}

// WaitOpen waits until the replica is ready, or in a replicated group until it has run its first
// turn. It returns why the replica went offline instead, or the context's error.
func (l *Loop[S]) WaitOpen(ctx context.Context) error {
	select {
	case <-l.opened:
		return l.openErr
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// advance processes Raft's output and sends its messages to the peers and the log writer.
func (l *Loop[S]) advance(now time.Time) error {
	store, err := l.core.advance(now)
	if l.core.updateDoubt() {
		l.writer.SetDoubt(l.core.doubt.Doubt)
	}
	l.updateSleep(now)
	l.send()
	for _, m := range store {
		l.box.backlog.store(m)
		l.writer.Submit(m)
	}
	clear(store)
	return err
}

// send sends the queued messages to other replicas.
func (l *Loop[S]) send() {
	if len(l.core.out) > 0 && l.peers != nil {
		l.peers.Send(l.core.group(), l.core.out)
	}
	l.core.out = nil
	if k := &l.core.catchUp; len(k.out) > 0 {
		k.budget.bulk.SendBulk(l.core.group(), k.out)
		k.out = nil
	}
}

// check takes the replica offline if err is not nil, and reports err as corruption unless it is
// ErrNewerLog or ErrContradicted.
func (l *Loop[S]) check(err error) {
	if err == nil || l.core.offline != nil {
		return
	}
	l.goOffline(err)
	if !errors.Is(err, ErrNewerLog) && !errors.Is(err, ErrContradicted) {
		l.host.ReportCorruption(err)
	}
}

// goOffline takes the replica offline without notifying the host. The flushers report their own
// failures.
func (l *Loop[S]) goOffline(err error) {
	if err == nil || l.core.offline != nil {
		return
	}
	l.logger.Error("taking replica offline", "error", err)
	l.recordCommit()
	l.core.takeOffline(err)
	l.unschedule()
	l.send()
}

// Close stops accepting work and waits until every submission has a response and no write is
// pending. It waits neither for disk space nor for other replicas: what cannot complete fails with
// ErrStopped. It does not close the log.
func (l *Loop[S]) Close() {
	l.box.close()
	l.writer.BeginClose()
	if l.drain != nil {
		l.drain()
	}
	<-l.done
	l.writer.Close()
}

// FailSync reports vfs.ErrSync from a write in the replica's directory that did not go through
// its log. It forces a log write, which fails and ends the process. It must be called on the loop
// goroutine.
func (l *Loop[S]) FailSync(err error) {
	l.core.log.Segments().Fail(err)
	l.writer.Roll()
}

// FailCorrupt takes the replica offline for corruption that its state machine cannot do without,
// and reports it to the host. It must be called in a task of Post.
func (l *Loop[S]) FailCorrupt(err error) { l.check(err) }

// Query returns the result of read, which runs on the loop goroutine. It fails with ErrStopped,
// with ErrOffline since an offline replica may have applied an entry in part, or with the context's
// error.
func Query[S, R any](ctx context.Context, l *Loop[S], read func() R) (R, error) {
	return callLoop(ctx, l, func(_ time.Time, done func(R, error)) {
		if l.core.offline != nil {
			done(*new(R), l.core.OfflineError())
			return
		}
		done(read(), nil)
	})
}

// callLoop runs start on the loop goroutine, unless ctx has ended by then. It returns what is
// passed to done, once that turn is published.
func callLoop[S, R any](ctx context.Context, l *Loop[S], start func(now time.Time, done func(R, error))) (none R, _ error) {
	type outcome struct {
		result R
		err    error
	}
	ended := make(chan outcome, 1)
	posted := l.box.post(func(now time.Time) {
		if ctx.Err() != nil {
			return
		}
		start(now, func(result R, err error) {
			l.core.afterPublish = append(l.core.afterPublish, func() { ended <- outcome{result, err} })
		})
	})
	if !posted {
		return none, ErrStopped
	}
	select {
	case o := <-ended:
		return o.result, o.err
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
}
