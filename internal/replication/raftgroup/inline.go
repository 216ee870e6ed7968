package raftgroup

import (
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// A turn of a solo leader (solo.go) takes a few microseconds, less than waking its goroutine. While
// that goroutine waits for mail, another may therefore borrow the Core and run a turn itself. Tasks
// and snapshots, which may take long, always run on the loop's own goroutine.

// SubmitInline is Submit with a size of 0, but runs the turn before it returns if the loop is idle
// and alone in its Raft group. The caller must hold no lock that the Handler takes, and must
// afterward call frame.Start or frame.Write.
func (l *Loop[S]) SubmitInline(s S, frame *raftlog.DeferredFrame) bool {
	if !l.box.borrow(l.lendable) {
		return l.Submit(s, 0)
	}
	l.borrowed.submissions = append(l.borrowed.submissions, s)
	l.writer.Expect()
	l.turn(&l.borrowed)
	l.writer.Defer(frame)
	l.endBorrowedTurn()
	return true
}

// sink is the loop's raftlog.InlineSink.
type sink[S any] struct {
	*mailbox[S]
	loop *Loop[S]
}

// FlushedInline implements raftlog.InlineSink.
func (s sink[S]) FlushedInline(responses []*pb.Message) bool {
	l := s.loop
	if !l.box.borrow(l.lendable) {
		return false
	}
	l.borrowed.responses = append(l.borrowed.responses, responses...)
	l.turn(&l.borrowed)
	l.endBorrowedTurn()
	return true
}

// lendable reports whether the next turn is short.
func (l *Loop[S]) lendable() bool {
	return l.core.solo.active && l.core.offline == nil && len(l.core.boundaries) == 0
}

func (l *Loop[S]) endBorrowedTurn() {
	l.Publish()
	l.startDeferred()
	l.borrowed.reset()
	l.box.giveBack()
}

// borrow reports whether the caller may run a turn, after which it must call giveBack. It calls
// lendable only while no turn is running.
func (m *mailbox[S]) borrow(lendable func() bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.idle || m.lent || m.closed || !m.waiting.empty() || !lendable() {
		return false
	}
	m.lent = true
	return true
}

func (m *mailbox[S]) giveBack() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lent = false
	if m.closed || !m.waiting.empty() {
		m.signal()
	}
}
