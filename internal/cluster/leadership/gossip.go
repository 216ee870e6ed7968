package leadership

import (
	"context"
	"encoding/binary"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/relay"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

const (
	// gossipMessageBytes is the approximate maximum size of a peercall.NotifyLeaders message.
	gossipMessageBytes = 256 << 10
	// gossipInterval is how long changes are batched after a message was sent.
	gossipInterval = 50 * time.Millisecond
)

// Notifier sends one-way messages. *transport.Transport implements it.
type Notifier interface {
	Connected(transport.NodeID) bool
	Notify(node transport.NodeID, kind uint8, body []byte) bool
}

// Gossip exchanges the rows of a leader table with the peers. All exported fields are required. It
// is safe for concurrent use.
type Gossip struct {
	Self      transport.NodeID
	Leaders   *leadertable.Table
	Transport Notifier
	Roster    relay.Roster
	Logger    *slog.Logger
	// Via is relay.Relay.Via, and Status is peers.Statuses.Recent.
	Via    func(transport.NodeID) (transport.NodeID, bool)
	Status func(transport.NodeID) (peers.Status, bool)
	// MetadataOpen reports whether the local replica of the metadata group is open.
	MetadataOpen func() bool

	// rowSenders holds the transport.NodeID of each peer whose leaders are known through a third
	// node. The value is false once they have been dropped.
	rowSenders sync.Map
}

// Run sends this node's leadership changes to its peers until ctx ends. The first
// change is sent at once, and later ones are batched.
func (g *Gossip) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.Leaders.Pending():
		}
		g.sendLeaderUpdates()
		if !delay.Sleep(ctx, gossipInterval) {
			return
		}
	}
}

// sendLeaderUpdates sends the unsent rows to each connected peer. A disconnected peer gets a full
// sync when it reconnects.
func (g *Gossip) sendLeaderUpdates() {
	changes, needFullSync := g.Leaders.TakeUnsent()
	for _, p := range g.Roster.Peers() {
		node := uint32(p.ID)
		if !g.Transport.Connected(p.ID) {
			continue
		}

		rows := changes
		if needFullSync[node] {
			rows = g.Leaders.LocalRows()
		}
		if !g.sendRows(p.ID, peercall.NotifyLeaders, nil, rows) {
			g.Leaders.RequestFullSync(node)
		}
	}
}

// sendRows sends rows in messages that start with prefix, and reports whether the peer's send queue
// accepted all of them.
func (g *Gossip) sendRows(to transport.NodeID, kind uint8, prefix []byte, rows []leadertable.GroupRow) bool {
	for len(rows) > 0 {
		body := slices.Clone(prefix)
		for len(rows) > 0 && len(body) < gossipMessageBytes {
			body = rows[0].AppendTo(body)
			rows = rows[1:]
		}
		if !g.Transport.Notify(to, kind, body) {
			return false
		}
	}
	return true
}

// Receive applies a peer's peercall.NotifyLeaders. A malformed message is dropped as a whole.
func (g *Gossip) Receive(from uint32, body []byte) {
	if len(body) == 0 {
		g.Leaders.RequestFullSync(from)
		return
	}

	rows, err := leadertable.ParseRows(from, body)
	if err != nil {
		g.Logger.Warn("ignoring leadership update in an unknown format", "peer", from, "error", err)
		return
	}
	g.Leaders.ApplyRemote(from, rows)
}

// When the link between two nodes is down, clients can still reach both. Each therefore sends the
// other its rows of the leader table through a third node, and repeats them since nothing confirms
// their arrival. A link may be down in one direction only. The node that can still send then does
// not notice that its peer drops its rows or replaces them with older ones, so that peer asks for
// all rows again once it is connected.

// RelayInterval is how often the rows are repeated.
const RelayInterval = time.Second

// RunRelayed exchanges rows with the disconnected peers until ctx ends.
func (g *Gossip) RunRelayed(ctx context.Context) {
	workqueue.Repeat(ctx, RelayInterval, nil, func() {
		for _, p := range g.Roster.Peers() {
			if via, ok := g.Via(p.ID); ok {
				route := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, uint32(g.Self)), uint32(p.ID))
				g.sendRows(via, peercall.NotifyRelayedLeaders, route, g.Leaders.LocalRows())
			} else {
				g.endRelayedRows(p.ID)
			}
		}
	})
}

// endRelayedRows asks a peer whose rows were relayed for all of them. While that is not possible,
// because the third node has lost the peer too, its partitions have no known leader.
func (g *Gossip) endRelayedRows(peer transport.NodeID) {
	if _, relayed := g.rowSenders.Load(peer); !relayed {
		return
	}
	if g.Transport.Connected(peer) && g.Transport.Notify(peer, peercall.NotifyLeaders, nil) {
		g.rowSenders.Delete(peer)
	} else if g.rowSenders.CompareAndSwap(peer, true, false) {
		g.Leaders.NodeDown(uint32(peer))
	}
}

// ReceiveRelayed applies a peercall.NotifyRelayedLeaders, or passes it on if it is for another
// node. Rows that can arrive directly are ignored, since they may have been overtaken.
func (g *Gossip) ReceiveRelayed(body []byte) {
	if len(body) < 8 || !g.MetadataOpen() {
		return
	}
	sender := transport.NodeID(binary.BigEndian.Uint32(body))
	target := transport.NodeID(binary.BigEndian.Uint32(body[4:]))
	if !g.Roster.Admits(sender) {
		return
	}

	if target != g.Self {
		g.Transport.Notify(target, peercall.NotifyRelayedLeaders, body)
		return
	}

	status, recent := g.Status(sender)
	if _, ok := g.Via(sender); ok || recent && !slices.Contains(status.Connected, target) {
		g.Receive(uint32(sender), body[8:])
		g.rowSenders.Store(sender, true)
	}
}
