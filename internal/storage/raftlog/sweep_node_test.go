package raftlog

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// The sizes of a sweepNode's appends. A large one bypasses the WAL, and fills a step alone.
const small, large = 50, 3000

// sweepTick is the interval of Flushers.Tick.
const sweepTick = 100 * time.Millisecond

// sweepNode runs a sweepCase in a synctest bubble.
//
// Its flushers are goroutines, but each call of the disk waits until the test serves it. So the
// calls have a fixed order, one of them can be slow while the others go on, and the test sees the
// disk exactly as it was at each response.
type sweepNode struct {
	*walNode
	sweepCase

	waitingMu sync.Mutex
	waiting   []diskCall
	ungated   bool // calls no longer wait; guarded by waitingMu

	counting    bool       // the way of writing has begun, and its faulty call is yet to come
	calls       []errfs.Op // those that were counted
	held        *diskCall  // the faulty call, while it waits
	full        bool       // all calls that need space fail
	refuseFrame bool       // the next write of the WAL finds the disk full

	checked uint64 // the sum of the acknowledged serials at the last check
	jobs    sync.WaitGroup
}

// diskCall is a call that waits for its result.
type diskCall struct {
	op     errfs.Op
	result chan error
}

// runSweepCase returns the calls of the way of writing, up to the faulty one.
func runSweepCase(t *testing.T, c sweepCase) (calls []errfs.Op) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := newSweepNode(t, c)
		defer n.end()
		n.run()
		calls = n.calls
	})
	return calls
}

// newSweepNode starts a node with three Raft groups, each of which has a few entries.
func newSweepNode(t *testing.T, c sweepCase) *sweepNode {
	n := &sweepNode{walNode: newWALNode(t, 3), sweepCase: c, ungated: true}
	n.inject = n.await

	cfg := WALConfig{Bytes: 16 * wal.BlockBytes, LargeFlushBytes: 1000}
	if c.way.configure != nil {
		c.way.configure(n.walNode, &cfg)
	}
	must(t, n.start(4, cfg))
	n.flushers.SetSteps(1000, func() int64 { return large + 1000 })

	n.setGated(true)
	for _, g := range n.groups {
		g.add(small, small)
		n.serve()
	}
	return n
}

// run executes the case.
func (n *sweepNode) run() {
	if n.way.prepare != nil {
		n.way.prepare(n, n.groups[0])
		n.serve()
	}

	// The timers belong to the operation: they write its recovery point, buffer and end mark.
	n.counting = true
	n.way.act(n, n.groups[0])
	for i := 0; i < 12 && n.held == nil; i++ {
		n.serve()
		n.sleep(sweepTick)
	}
	n.counting = false

	if n.call >= 0 {
		n.meetFault()
	}
	n.recoverAndCheck()
}

// meetFault lets the held call end with the fault, while appends arrive.
func (n *sweepNode) meetFault() {
	if n.held == nil {
		n.t.Fatalf("the call never came, after %v", n.calls)
	}

	n.arrive(n.arrivals.during...)
	if n.fault.errno == 0 {
		n.pass(turnTicks + 1)
	} else if len(n.arrivals.during) > 0 {
		n.serve()
	}

	call := n.held
	n.held = nil
	n.full = n.fault.lasts
	call.result <- n.faultOf(call.op)
	n.serve()

	n.arrive(n.arrivals.after...)
	n.serve()
	if n.full {
		n.flushers.Retry()
		n.serve()
		n.full = false
	}
}

// faultOf returns the result of the faulty call.
func (n *sweepNode) faultOf(op errfs.Op) error {
	switch {
	case n.fault.errno == 0:
		return nil
	case op.Kind == errfs.OpSyncData:
		n.mem.FailSync(n.fault.errno) // which also drops the file's unsynced pages
		return nil
	}
	return errfs.ShortWrite(n.fault.written, n.fault.errno).Inject(op)
}

// recoverAndCheck goes on with a healthy disk, and checks the outcome.
func (n *sweepNode) recoverAndCheck() {
	n.flushers.Retry()
	n.serve()

	// Like the response to a heartbeat, that of an empty message acknowledges the whole log.
	for _, g := range n.groups[:2] {
		g.add()
		n.serve()
	}

	// The WAL and the background jobs resume too.
	n.flushers.checkpointWAL()
	n.pass(1)
	n.arrive(small)
	n.serve()

	if err := cmp.Or(n.fatal, n.failed); err != nil && !n.mayFail() {
		n.t.Fatalf("unexpected failure: %v", err)
	}
	for _, g := range n.groups {
		if !g.acked() && n.fatal == nil && n.failed == nil {
			n.t.Fatalf("group %d: %d messages have no response", g.id, len(g.versions)-1)
		}
	}

	// A restart must also make durable what it finds, which a failed sync has not.
	restarted := n.mem.KillClone()
	n.check(restarted, n.boot)
	n.check(restarted.CrashClone(0, nil), boot2)
}

// mayFail reports whether the fault may end the process or fail a writer. A call that needs space
// must survive its absence.
func (n *sweepNode) mayFail() bool {
	return n.fault.errno == syscall.EIO || n.fault.errno == syscall.ENOSPC && !takesSpace(n.calls[n.call])
}

func takesSpace(op errfs.Op) bool {
	return slices.Contains([]errfs.Kind{errfs.OpCreate, errfs.OpWrite, errfs.OpAllocate, errfs.OpRename}, op.Kind)
}

// arrive submits appends of the given sizes to the first two Raft groups.
func (n *sweepNode) arrive(sizes ...int) {
	for _, size := range sizes {
		for _, g := range n.groups[:2] {
			synctest.Wait()
			g.add(size)
		}
	}
}

// background runs steps in order on a goroutine, like a replica's background job. It repeats a step
// while that finds the disk full, and gives up at any other error, which the fault must explain.
func (n *sweepNode) background(steps ...func() error) {
	n.jobs.Go(func() {
		for _, step := range steps {
			err := step()
			for errors.Is(err, vfs.ErrDiskFull) && !errors.Is(err, vfs.ErrSync) {
				n.sleep(sweepTick)
				err = step()
			}

			if err != nil {
				if !n.mayFail() {
					n.t.Errorf("background job: %v", err)
				}
				return
			}
		}
	})
}

// afterPowerLoss returns a background step that cuts the power of a copy of the disk, and passes check
// the configuration of g on that copy.
func (n *sweepNode) afterPowerLoss(g *walGroup, check func(Config)) func() error {
	return func() error {
		disk := n.mem.CrashClone(0, nil)
		state, _, err := openReplayed(disk, boot2)
		if err != nil {
			n.t.Errorf("start after a power loss: %v", err)
			return nil
		}

		check(g.config(disk, state, false))
		return state.Close()
	}
}

// sleep lets virtual time pass.
func (n *sweepNode) sleep(d time.Duration) { time.Sleep(d) }

// pass serves calls for some ticks.
func (n *sweepNode) pass(ticks Ticks) {
	for range ticks {
		n.serve()
		n.sleep(sweepTick)
		n.flushers.Tick()
	}
	n.serve()
}

// serve serves calls until none is left, or the faulty one has just come.
func (n *sweepNode) serve() {
	for !n.counting || n.held == nil {
		call, ok := n.nextCall()
		if !ok {
			n.sleep(gatherTimeout) // a frame may be about to begin
			if call, ok = n.nextCall(); !ok {
				return
			}
		}

		if n.counting {
			n.calls = append(n.calls, call.op)
		}
		if n.counting && len(n.calls)-1 == n.call {
			n.held = &call
		} else {
			call.result <- n.resultOf(call.op)
		}
	}
}

// resultOf returns the result of a call other than the faulty one.
func (n *sweepNode) resultOf(op errfs.Op) error {
	switch {
	case n.full && takesSpace(op):
		return syscall.ENOSPC
	case n.refuseFrame && inWAL(op) && op.Kind == errfs.OpWrite:
		n.refuseFrame = false
		return syscall.ENOSPC
	}
	return nil
}

// nextCall waits until all goroutines are blocked, checks any new responses, and takes the waiting
// call with the lowest path.
func (n *sweepNode) nextCall() (call diskCall, ok bool) {
	synctest.Wait()
	n.checkResponses()

	n.waitingMu.Lock()
	defer n.waitingMu.Unlock()
	if len(n.waiting) == 0 {
		return diskCall{}, false
	}
	slices.SortFunc(n.waiting, func(a, b diskCall) int {
		return cmp.Or(cmp.Compare(a.op.Path, b.op.Path), cmp.Compare(a.op.Kind, b.op.Kind), cmp.Compare(a.op.Off, b.op.Off))
	})
	call = n.waiting[0]
	n.waiting = n.waiting[1:]
	return call, true
}

// checkResponses cuts the power of a copy of the disk if there are new responses. Those before the
// fault are the same in all cases, and the case without one checks them.
func (n *sweepNode) checkResponses() {
	var acked uint64
	for _, g := range n.groups {
		acked += g.versions[0].serial
	}

	if acked > n.checked && (n.call < 0 || len(n.calls) > n.call) {
		n.check(n.mem.CrashClone(0, nil), boot2)
	}
	n.checked = acked
}

// await blocks a call of the disk until it is served.
func (n *sweepNode) await(op errfs.Op) error {
	call := diskCall{op: op, result: make(chan error, 1)}

	n.waitingMu.Lock()
	if n.ungated {
		call.result <- nil
	} else {
		n.waiting = append(n.waiting, call)
	}
	n.waitingMu.Unlock()
	return <-call.result
}

func (n *sweepNode) setGated(gated bool) {
	n.waitingMu.Lock()
	defer n.waitingMu.Unlock()
	n.ungated = !gated
	for _, call := range n.waiting {
		call.result <- nil
	}
	n.waiting = nil
}

// end stops the node's goroutines, also after the test has failed.
func (n *sweepNode) end() {
	if n.t.Failed() {
		n.t.Logf("case: %v\ncalls up to that one: %v", n.sweepCase, n.calls)
	}

	n.setGated(false)
	if n.held != nil {
		n.held.result <- nil
	}
	n.jobs.Wait()
	if err := n.stop(); err != nil && !n.mayFail() {
		n.t.Errorf("%v: stop: %v", n.sweepCase, err)
	}
}
