package raftlog

import (
	"math"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

const (
	// turnTicks is how long a flush keeps its turn, so that a hung file holds up no other Raft group.
	turnTicks Ticks = 2
	// pacerSteps is the size of a step of large flushes, in the steps of background work. Producers
	// wait for these flushes, and smaller steps would cost them throughput.
	pacerSteps = 4
	// backlogSteps is the most steps that a partition's backlog is divided into. Steps cost throughput,
	// so without this limit a follower could fall ever further behind replicas that take none.
	backlogSteps = 8
	// turnsAfterSmallAppend is how long large flushes take turns after a small append. It is short,
	// since even a pure bulk load begins with a few small writes.
	turnsAfterSmallAppend = time.Second
)

// turns keeps large flushes from delaying small ones. It is guarded by Flushers.mu.
//
// Suppose that six partitions have 10 MiB each to write. If six flushers did that at once, they
// would occupy as many CPUs and then queue 60 MiB at the disk, ahead of the next WAL frame. Instead,
// large flushes take turns, and together normally write one step at a time. Each takes only the
// pending messages that fit into a step, and is an ordinary flush otherwise: it could have started
// before the others were submitted. The next turn begins once there is room, so nothing rests.
type turns struct {
	// step returns the size of a step, in bytes. If it is nil, no flush waits.
	step func() int64
	// largeBytes is the size of entries from which a flush needs a turn.
	largeBytes int64
	// smallAt is the time of the last small append that turns should protect; see noteAppend.
	smallAt time.Time

	waiting []*Writer // in writerQueued, oldest first
	running []*Writer // those whose turn has neither ended nor expired
	bytes   int64     // of running
}

// turn is a writer's part of the current step. The zero value means none.
type turn struct {
	bytes int64
	began Ticks
}

// SetSteps makes flushes of at least largeBytes take turns, within the bytes that step returns. It
// is for simulations, whose entries are small, and replaces what SetPacer has set. Call it before
// the first Writer exists.
func (f *Flushers) SetSteps(largeBytes int64, step func() int64) {
	f.turns.largeBytes = largeBytes
	f.turns.step = step
}

// pacedStep is the step of a node with a pacer. It has no limit while there is nothing to protect.
// The caller must hold f.mu.
func (f *Flushers) pacedStep() int64 {
	step := f.pacer.WriteStep()
	if step == math.MaxInt64 || f.pacer.Now().Sub(f.turns.smallAt) > turnsAfterSmallAppend {
		return math.MaxInt64
	}
	return pacerSteps * step
}

// noteAppend keeps the turns in force after a small append, unless its Raft group has had a large one
// lately. A bulk producer sends some small batches too, and turns for those would cost it throughput
// for nobody's benefit. The size of a flush would not do, because small appends add up behind a slow
// sync, which is when they need the turns most. The caller must hold f.mu.
func (f *Flushers) noteAppend(w *Writer, m *pb.Message) {
	bytes := entryBytes(m)
	if bytes == 0 {
		return
	}

	now := f.pacer.Now()
	if bytes >= f.turns.largeBytes {
		w.largeAt = now
	} else if now.Sub(w.largeAt) > turnsAfterSmallAppend {
		f.turns.smallAt = now
	}
}

// needsTurn reports whether the next flush of w is large. The metadata group never waits, because
// the node's lease depends on it.
func (t *turns) needsTurn(w *Writer) bool {
	if t.step == nil || w.log.group == 0 {
		return false
	}
	messages, bytes := w.nextFlush(t.largeBytes - 1)
	return bytes >= t.largeBytes || len(w.flushing) == 0 && messages < len(w.pending)
}

// nextFlush returns how many pending messages the next flush takes within limit, and the size of its
// entries. A new flush takes at least the first message with entries, and one that resumes takes none.
func (w *Writer) nextFlush(limit int64) (messages int, bytes int64) {
	if len(w.flushing) > 0 {
		return 0, entryBytes(w.flushing...)
	}

	messages = slices.IndexFunc(w.pending, func(m *pb.Message) bool {
		size := entryBytes(m)
		if bytes > 0 && size > 0 && bytes+size > limit {
			return true
		}
		bytes += size
		return false
	})
	if messages < 0 {
		return len(w.pending), bytes
	}
	return messages, bytes
}

// beginTurns passes waiting writers to the flushers as far as the step has room. The caller must
// hold f.mu.
func (f *Flushers) beginTurns() {
	t := &f.turns
	for len(t.waiting) > 0 {
		w := t.waiting[0]

		step := max(t.step(), entryBytes(w.pending...)/backlogSteps)
		messages, bytes := w.nextFlush(step)
		if len(t.running) > 0 && t.bytes+bytes > step {
			return
		}

		w.takePending(messages)
		w.turn = turn{bytes: bytes, began: Ticks(f.meter.now.Load())}

		t.waiting[0] = nil
		t.waiting = t.waiting[1:]
		t.running = append(t.running, w)
		t.bytes += bytes

		f.waiting = append(f.waiting, w)
		f.work.Signal()
	}
}

// endTurn gives the turn of w, if it has one, to the next writers. The caller must hold f.mu.
func (f *Flushers) endTurn(w *Writer) {
	if w.turn == (turn{}) {
		return
	}

	t := &f.turns
	t.running = slices.DeleteFunc(t.running, func(other *Writer) bool { return other == w })
	t.bytes -= w.turn.bytes
	w.turn = turn{}
	f.beginTurns()
}

// expireTurns ends the turns that have lasted for turnTicks. Their flushes go on. The caller must
// hold f.mu.
func (f *Flushers) expireTurns(now Ticks) {
	for t := &f.turns; len(t.running) > 0 && now-t.running[0].turn.began >= turnTicks; {
		f.endTurn(t.running[0])
	}
}
