package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Two survivors that each made themselves the only metadata voter would issue the same producer
// IDs. A stopped node cannot know what was done on the others, so RecoverMetadata only leaves an
// order in its directory if there are any. At its next start the node asks all other survivors, and
// carries the order out once none has an order or newer metadata.
//
// Two nodes never both succeed. Each gets its order before it asks, so one of the two responses
// comes from a node that has an order, or that has carried it out and thereby has newer metadata.

const (
	orderName     = "recovery"
	orderBytesMax = 64 << 10
	// orderInterval is the pause between two rounds of questions.
	orderInterval = 200 * time.Millisecond
)

// recoveryOrder is the content of the order file.
type recoveryOrder struct {
	// End is that of the metadata log, which is not opened while the order exists.
	End    logEnd  `json:"end"`
	Lost   []int32 `json:"lost"`
	Others []int32 `json:"others"`
}

// survivorEnd is the response to callMetadataEnd.
type survivorEnd struct {
	logEnd
	Ordered bool `json:"ordered,omitempty"`
}

// judge returns the survivor that comes before node self, or else 0 and those that it waits for.
func (o recoveryOrder) judge(self int32, ends map[int32]survivorEnd) (before int32, pending []int32) {
	for _, node := range o.Others {
		end, responded := ends[node]
		switch newer := end.compare(o.End); {
		case newer > 0, newer == 0 && end.Ordered && node < self:
			return node, nil
		case !responded || end.Ordered:
			pending = append(pending, node)
		}
	}
	return 0, pending
}

func (n *Node) orderPath() string { return filepath.Join(n.cfg.Dir, orderName) }

func (n *Node) writeOrder(o recoveryOrder) error {
	if err := writeChecked(n.env.FS, n.orderPath(), o); err != nil {
		return err
	}
	return n.env.FS.SyncDir(n.cfg.Dir)
}

func (n *Node) readOrder() (o recoveryOrder, err error) {
	err = readChecked(n.env.FS, n.orderPath(), orderBytesMax, &o)
	return o, err
}

func (n *Node) removeOrder() error {
	if err := n.env.FS.Remove(n.orderPath()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return n.env.FS.SyncDir(n.cfg.Dir)
}

// settleOrder carries out or cancels the order, if there is one. It waits for the other survivors.
// The metadata group must not be open.
func (n *Node) settleOrder(ctx context.Context) error {
	o, err := n.readOrder()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("%w: read %s: %w; run `oncemq cluster recover --data %s` again", ErrCorrupt, n.orderPath(), err, n.cfg.Dir)
	}
	defer n.reportWaiting("")
	for waited := time.Duration(0); ; waited += orderInterval {
		before, pending := o.judge(n.NodeID(), n.askSurvivors(ctx, o.Others))
		switch returned := slices.IndexFunc(o.Lost, n.Up); {
		case returned >= 0:
			n.env.Logger.Warn("canceled the recovery of the metadata, because a lost node is running", "peer", o.Lost[returned])
			return n.removeOrder()
		case before != 0:
			n.env.Logger.Warn("canceled the recovery of the metadata, because a peer has newer metadata or was recovered too; "+
				"if it was not, stop it and run `oncemq cluster recover --data` there", "peer", before)
			return n.removeOrder()
		case len(pending) == 0:
			n.env.Logger.Warn("this node is now the only metadata voter", "term", o.End.Term, "index", o.End.Index, "lost", o.Lost)
			return n.resetMetadata(o.End, o.Lost)
		}
		lost := strings.ReplaceAll(strings.Trim(fmt.Sprint(slices.Sorted(slices.Values(slices.Concat(o.Lost, pending)))), "[]"), " ", ",")
		remedy := fmt.Sprintf("start %s; to give up those disks too, stop this node and run `oncemq cluster recover --data %s --lost %s --execute`",
			nameNodes(pending), n.cfg.Dir, lost)
		const waiting = "waiting for the other survivors of the recovery"
		if n.reportWaiting(waiting + ": " + remedy); waited%waitLogInterval == waitCheckInterval {
			n.env.Logger.Warn(waiting, "waiting", remedy)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(orderInterval):
		}
	}
}

// askSurvivors returns the responses of the nodes that give one.
func (n *Node) askSurvivors(ctx context.Context, nodes []int32) map[int32]survivorEnd {
	ends := map[int32]survivorEnd{}
	for _, node := range nodes {
		if !n.Up(node) {
			continue
		}
		if end, err := askNode[survivorEnd](ctx, n, node, callMetadataEnd, nil); err == nil {
			ends[node] = end
		}
	}
	return ends
}

// serveOrder serves callMetadataEnd while the metadata group is not open.
func (n *Node) serveOrder() ([]byte, error) {
	o, err := n.readOrder()
	if err != nil {
		return nil, errNoLeader
	}
	return json.Marshal(survivorEnd{o.End, true})
}
