package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// ErrRejected means that the cluster no longer accepts this data directory: it was replaced or
// restored from an older copy, or its node was decommissioned. Open returns it, and a running node
// passes it to Env.Fatal. It is wrapped with the reason and what to do.
var ErrRejected = identityrules.ErrRejected

// sequenceInterval is how often the state file is synced and its sequence sent to the peers. An
// append raises the sequence within a second.
const sequenceInterval = time.Second

// expulsion holds the node's identityrules.Machine, and delivers its refusal to Open, or to
// Env.Fatal once Open has ended.
type expulsion struct {
	mu        sync.Mutex
	machine   identityrules.Machine
	abortOpen context.CancelCauseFunc // nil outside Open
}

// during runs open with a context that an expulsion ends, and prefers the expulsion as its error.
func (e *expulsion) during(ctx context.Context, open func(context.Context) error) error {
	ctx, e.abortOpen = context.WithCancelCause(ctx)
	err := open(ctx)

	e.mu.Lock()
	defer e.mu.Unlock()
	e.abortOpen(nil)
	e.abortOpen = nil
	return cmp.Or(e.machine.Refusal(), err)
}

func (e *expulsion) cause() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.machine.Refusal()
}

// decide takes a step of the node's identityrules.Machine. The first refusal ends the node.
func (n *Node) decide(evidence identityrules.Evidence) identityrules.Decision {
	e := &n.expulsion
	e.mu.Lock()
	refusedBefore := e.machine.Refusal() != nil
	end := e.abortOpen
	d := e.machine.Step(evidence)
	e.mu.Unlock()

	// A refusal cancels Open, or ends the process if Open has returned.
	if end == nil {
		end = n.env.Fatal
	}
	if d.Refusal != nil && !refusedBefore {
		end(d.Refusal)
	}
	return d
}

// awaitIdentityStep repeats a step of the start, every second and whenever changed is signaled,
// until the node may go on or is refused. It reports a longer wait under the message waiting.
func (n *Node) awaitIdentityStep(ctx context.Context, waiting string, changed <-chan struct{},
	gather func(waited time.Duration) (identityrules.Evidence, error),
) (identityrules.Decision, error) {
	defer n.reportWaiting("")
	ticker := time.NewTicker(waitCheckInterval)
	defer ticker.Stop()

	began := monotonic.Now()
	logAt := 2 * waitCheckInterval
	for {
		evidence, err := gather(monotonic.Since(began))
		if err != nil {
			return identityrules.Decision{}, err
		}
		d := n.decide(evidence)
		if d.Wait == "" {
			return d, d.Refusal
		}

		n.reportWaiting(waiting + ": " + d.Wait)
		if monotonic.Since(began) >= logAt {
			n.env.Logger.Warn(waiting, "waiting", d.Wait)
			logAt += waitLogInterval
		}

		select {
		case <-ctx.Done():
			return d, context.Cause(ctx)
		case <-changed:
		case <-ticker.C:
		}
	}
}

// awaitPeers gives the peers time to reject this data directory.
func (n *Node) awaitPeers(ctx context.Context, saved datadir.PeersRecord) error {
	t := n.cluster.transport
	poll := func(waited time.Duration) (identityrules.Evidence, error) {
		polled := identityrules.Polled{For: waited, Unused: !n.dir.State.HasReplica(metadataGroup)}
		for _, p := range n.Peers() {
			// A peer that was already gone in the last run is not waited for again.
			answer := t.Answer(p.ID)
			if answer == identityrules.Silent && saved.Peer(p.ID).WasGone(n.env.Clock.Now()) {
				answer = identityrules.Gone
			}
			polled.Peers = append(polled.Peers, identityrules.Peer{Address: p.Address, Answer: answer})
		}
		return polled, nil
	}

	_, err := n.awaitIdentityStep(ctx, "waiting for the peers", t.Answered(), poll)
	return err
}

// expel ends this node for a verdict of package identityrules. It waits for the disk only for
// identityrules.ErrRestored.
func (n *Node) expel(verdict error) {
	if errors.Is(verdict, identityrules.ErrRestored) {
		n.peerFile.MarkRestored()
	}
	n.decide(identityrules.Rejected{Verdict: verdict})
}

// advanceSequence makes the peers remember this start, so that they reject any copy of the
// directory from before it. It is called once a majority has accepted the node.
func (n *Node) advanceSequence() error {
	if err := n.reportSequence(true); err != nil {
		return err
	}

	// The peers must also recognize a copy that is taken during this run.
	n.tasks.Go(func() {
		var err error
		var frames int64
		workqueue.Repeat(n.running, sequenceInterval, nil, func() {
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
		if err := n.dir.State.Advance(); err != nil && !datadir.IsDiskFull(err) {
			return err
		}
	}

	// Only a durable sequence is reported, or a power loss would make this directory look like an
	// old copy.
	durable, err := n.dir.State.Confirm()
	if datadir.IsDiskFull(err) {
		return nil
	}
	if err == nil {
		n.cluster.transport.SetDurable(transport.Sequence(durable))
	}
	return err
}

// ErrSuperseded means that another process runs as this node, most likely on a copy of its data
// directory. Open returns it, and a running node passes it to Env.Fatal.
var ErrSuperseded = identityrules.ErrSuperseded

// survivorEnd is the response to peercall.MetadataEnd.
type survivorEnd struct {
	datadir.LogEnd
	Ordered bool `json:"ordered,omitempty"`
}

// settleOrder carries out or cancels the order to recover the metadata, if `oncemq cluster recover`
// has left one. It waits for the other survivors. The metadata group must not be open.
func (n *Node) settleOrder(ctx context.Context) error {
	o, err := n.dir.ReadOrder()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("%w: read %s: %w; run `oncemq cluster recover --data %s` again",
			datadir.ErrCorrupt, n.dir.OrderPath(), err, n.cfg.Dir)
	}

	// Two survivors that each became the only voter would issue the same producer IDs.
	ask := func(time.Duration) (identityrules.Evidence, error) { return n.askSurvivors(ctx, o), nil }
	d, err := n.awaitIdentityStep(ctx, "waiting for the other survivors of the recovery", nil, ask)
	switch {
	case err != nil:
		return err
	case d.Cancel != "":
		n.env.Logger.Warn("canceled the recovery of the metadata", "reason", d.Cancel)
		return n.retryWithSpace(ctx, n.dir.RemoveOrder)
	}

	n.env.Logger.Warn("this node is now the only metadata voter",
		"term", o.End.Term, "index", o.End.Index, "lost", o.Lost)
	// A retry does not ask again, because a reset that has begun cannot be canceled.
	return n.retryWithSpace(ctx, func() error { return n.dir.ResetMetadata(o.End, o.Lost) })
}

// askSurvivors gathers the evidence about an order.
func (n *Node) askSurvivors(ctx context.Context, o datadir.RecoveryOrder) identityrules.Ordered {
	ordered := identityrules.Ordered{Node: n.NodeID(), Lost: o.Lost}
	for _, node := range o.Others {
		end, err := peercall.Ask[survivorEnd](ctx, n, node, peercall.MetadataEnd, n.dir.Referrer(o.End))
		ordered.Others = append(ordered.Others, identityrules.Survivor{
			Node:      node,
			Responded: err == nil,
			Ordered:   end.Ordered,
			Newer:     end.Compare(o.End),
		})
	}

	if at := slices.IndexFunc(o.Lost, n.Up); at >= 0 {
		ordered.Returned = o.Lost[at]
	}
	return ordered
}

// serveOrder serves peercall.MetadataEnd while the metadata group is not open.
func (n *Node) serveOrder() ([]byte, error) {
	o, err := n.dir.ReadOrder()
	if err != nil {
		return nil, metaclient.ErrNoLeader
	}
	return json.Marshal(survivorEnd{o.End, true})
}

// serveMetadataEnd serves peercall.MetadataEnd while the metadata group is open.
func (n *Node) serveMetadataEnd(_ context.Context, from int32) (datadir.LogEnd, error) {
	end, err := datadir.EndOfLog(n.metadata.Segments())
	if err == nil && from != 0 && n.dir.ReferredBy(end) == 0 {
		err = n.dir.WriteReferral(end, from)
	}
	return end, err
}
