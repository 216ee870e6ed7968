package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// ErrRejected means that the cluster no longer accepts this data directory: it was replaced or
// restored from an older copy, or its node was decommissioned. Open returns it, and a running node
// passes it to Env.Fatal. It is wrapped with the reason and what to do.
var ErrRejected = errors.New("cluster rejects this data directory")

// sequenceInterval is how often the state file is synced and its sequence sent to the peers. An
// append raises the sequence within a second.
const sequenceInterval = time.Second

// expulsion delivers the first ErrRejected to Open, or to Env.Fatal once Open has ended.
type expulsion struct {
	mu        sync.Mutex
	err       error
	abortOpen context.CancelCauseFunc // nil outside Open
}

// during runs open with a context that an expulsion ends, and prefers the expulsion as its error.
func (e *expulsion) during(ctx context.Context, open func(context.Context) error) error {
	ctx, e.abortOpen = context.WithCancelCause(ctx)
	err := open(ctx)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.abortOpen(nil)
	if e.abortOpen = nil; e.err != nil {
		return e.err
	}
	return err
}

// record notes an expulsion, and reports whether it is the first and Open has ended.
func (e *expulsion) record(err error) (fatal bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.err != nil {
		return false
	}
	if e.err = err; e.abortOpen != nil {
		e.abortOpen(err)
	}
	return e.abortOpen == nil
}

func (e *expulsion) cause() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.err
}

// expel ends this node for one of the reasons of transport.Config.Expelled. It waits for the disk
// only for transport.ErrRestored.
func (n *Node) expel(reason error) {
	remedy := "stop using this directory, and check that the node's current one is mounted"
	switch {
	case errors.Is(reason, transport.ErrRemoved):
		remedy = "it can be shut down for good; to add this machine again, join it with an empty directory"
	case errors.Is(reason, transport.ErrRestored):
		n.updatePeerFile(func(r *peersRecord) { r.Restored = true })
		remedy = "it has lost votes and acknowledged records; put the current directory back, or empty this one and start the " +
			"node again to rebuild it from the other nodes, which needs cluster version 2"
	}
	if err := fmt.Errorf("%w: %s: %w; %s", ErrRejected, n.cfg.Dir, reason, remedy); n.expulsion.record(err) {
		n.env.Fatal(err)
	}
}

// advanceSequence makes the peers remember this start, so that they reject any copy of the
// directory from before it. It is called once a majority has accepted the node, since failed starts
// must not let a restored directory catch up with the sequence that a peer remembers.
func (n *Node) advanceSequence() error {
	if err := n.reportSequence(true); err != nil {
		return err
	}
	n.tasks.Go(func() {
		var err error
		var frames int64
		n.repeat(sequenceInterval, nil, func() {
			if err != nil {
				return
			}
			// An append through the WAL writes no state record until its checkpoint.
			before := frames
			frames = n.flushers.WALStats().Frames
			if err = n.reportSequence(frames > before); err != nil {
				n.env.Fatal(err)
			}
		})
	})
	return nil
}

// reportSequence tells the peers how far the state file is durable, after advancing it if asked to.
func (n *Node) reportSequence(advance bool) error {
	if advance {
		if err := n.state.Advance(); err != nil && !isDiskFull(err) {
			return err
		}
	}
	durable, err := n.state.SyncAll()
	if err == nil {
		n.cluster.transport.SetDurable(transport.Sequence(durable))
	}
	return err
}
