package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/standing"
)

// survivorEnd is the response to peercall.MetadataEnd.
type survivorEnd struct {
	datadir.LogEnd
	Ordered bool `json:"ordered,omitempty"`
}

// settleOrder carries out or cancels the order, if there is one. It waits for the other survivors.
// The metadata group must not be open.
func (n *Node) settleOrder(ctx context.Context) error {
	o, err := n.dir.ReadOrder()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("%w: read %s: %w; run `oncemq cluster recover --data %s` again", datadir.ErrCorrupt, n.dir.OrderPath(), err, n.cfg.Dir)
	}
	d, err := n.pass(ctx, "waiting for the other survivors of the recovery", nil, func(time.Duration) (standing.Evidence, error) {
		return n.askSurvivors(ctx, o), nil
	})
	switch {
	case err != nil:
		return err
	case d.Cancel != "":
		n.env.Logger.Warn("canceled the recovery of the metadata", "reason", d.Cancel)
		return n.retryWithSpace(ctx, n.dir.RemoveOrder)
	}
	n.env.Logger.Warn("this node is now the only metadata voter", "term", o.End.Term, "index", o.End.Index, "lost", o.Lost)
	// A retry does not ask again, because a reset that has begun cannot be canceled.
	return n.retryWithSpace(ctx, func() error { return n.dir.ResetMetadata(o.End, o.Lost) })
}

// askSurvivors gathers the evidence about an order.
func (n *Node) askSurvivors(ctx context.Context, o datadir.RecoveryOrder) standing.Ordered {
	ordered := standing.Ordered{Node: n.NodeID(), Lost: o.Lost}
	for _, node := range o.Others {
		end, err := peercall.Ask[survivorEnd](ctx, n, node, peercall.MetadataEnd, n.dir.Referrer(o.End))
		ordered.Others = append(ordered.Others, standing.Survivor{Node: node, Responded: err == nil, Ordered: end.Ordered, Newer: end.Compare(o.End)})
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
func (n *Node) serveMetadataEnd(request []byte) (datadir.LogEnd, error) {
	end, err := datadir.EndOfLog(n.metadata.Segments())
	var from int32
	if err == nil && json.Unmarshal(request, &from) == nil && from != 0 && n.dir.ReferredBy(end) == 0 {
		err = n.dir.WriteReferral(end, from)
	}
	return end, err
}
