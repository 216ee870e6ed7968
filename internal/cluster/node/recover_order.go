package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/standing"
)

// Two survivors that each made themselves the only metadata voter would issue the same producer
// IDs. A stopped node cannot know what was done on the others, so RecoverMetadata only leaves an
// order in its directory if there are any. At its next start the node asks all other survivors, and
// carries the order out if standing.Ordered lets it.

const (
	orderName     = "recovery"
	orderBytesMax = 64 << 10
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
	d, err := n.pass(ctx, "waiting for the other survivors of the recovery", nil, func(time.Duration) (standing.Evidence, error) {
		return n.askSurvivors(ctx, o), nil
	})
	switch {
	case err != nil:
		return err
	case d.Cancel != "":
		n.env.Logger.Warn("canceled the recovery of the metadata", "reason", d.Cancel)
		return n.retryWithSpace(ctx, n.removeOrder)
	}
	n.env.Logger.Warn("this node is now the only metadata voter", "term", o.End.Term, "index", o.End.Index, "lost", o.Lost)
	// A retry does not ask again, because a reset that has begun cannot be canceled.
	return n.retryWithSpace(ctx, func() error { return n.resetMetadata(o.End, o.Lost) })
}

// askSurvivors gathers the evidence about an order.
func (n *Node) askSurvivors(ctx context.Context, o recoveryOrder) standing.Ordered {
	ordered := standing.Ordered{Node: n.NodeID(), Lost: o.Lost}
	for _, node := range o.Others {
		end, err := askNode[survivorEnd](ctx, n, node, callMetadataEnd, n.referrer(o.End))
		ordered.Others = append(ordered.Others, standing.Survivor{Node: node, Responded: err == nil, Ordered: end.Ordered, Newer: end.compare(o.End)})
	}
	if at := slices.IndexFunc(o.Lost, n.Up); at >= 0 {
		ordered.Returned = o.Lost[at]
	}
	return ordered
}

// serveOrder serves callMetadataEnd while the metadata group is not open.
func (n *Node) serveOrder() ([]byte, error) {
	o, err := n.readOrder()
	if err != nil {
		return nil, errNoLeader
	}
	return json.Marshal(survivorEnd{o.End, true})
}
