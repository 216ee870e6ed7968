package node

import (
	"context"
	"errors"
	"net"

	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// OpenStream is transport.Transport.OpenStream.
func (n *Node) OpenStream(ctx context.Context, node int32, head []byte) (net.Conn, error) {
	if n.cluster.transport == nil {
		return nil, transport.ErrNotConnected
	}
	return n.cluster.transport.OpenStream(ctx, transport.NodeID(node), head)
}

// ServeStreams passes the streams that other nodes open to handler. Until then they are rejected.
func (n *Node) ServeStreams(handler transport.StreamHandler) { n.streams.Store(&handler) }

func (n *Node) serveStream(ctx context.Context, head []byte, nc net.Conn) error {
	handler := n.streams.Load()
	if handler == nil {
		return errors.New("node is starting")
	}
	return (*handler)(ctx, head, nc)
}
