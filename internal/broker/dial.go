package broker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
)

// streamHead tells another node for which HTTP client a stream carries Kafka requests.
type streamHead struct {
	Principal security.Principal `json:"principal"`
	Address   netip.Addr         `json:"address"`
	Login     metadata.ID        `json:"login,omitzero"`
	Groups    security.Groups    `json:"groups,omitempty"`
}

// Dial returns a Kafka connection on which a node serves the HTTP client caller: a pipe to this
// node, or a stream over the peer port to another. address is a request.NodeAddress.
func (c *Core) Dial(ctx context.Context, caller *request.Session, address string) (net.Conn, error) {
	id, ok := request.ParseNodeAddress(address)
	if !ok {
		return nil, fmt.Errorf("invalid node address %q", address)
	}
	nc, err := c.dial(ctx, caller, id)
	if err != nil {
		return nil, fmt.Errorf("node %d: %w", id, err)
	}
	return nc, nil
}

// Dial is Core.Dial.
func (b *Broker) Dial(ctx context.Context, caller *request.Session, address string) (net.Conn, error) {
	return b.core.Dial(ctx, caller, address)
}

func (c *Core) dial(ctx context.Context, caller *request.Session, node int32) (net.Conn, error) {
	if node == c.Node.NodeID() {
		client, server := net.Pipe()
		if err := c.Server.ServeConn(ctx, server, caller); err != nil {
			return nil, err
		}
		return pipeConn{client}, nil
	}
	head, err := json.Marshal(streamHead{caller.Principal, caller.Address, caller.Login, caller.Groups})
	if err != nil {
		return nil, err
	}
	return c.Node.OpenStream(ctx, node, head)
}

// serveStream serves the other end of another node's Dial.
func (c *Core) serveStream(ctx context.Context, encoded []byte, nc net.Conn) error {
	var head streamHead
	if err := json.Unmarshal(encoded, &head); err != nil || head.Principal == "" {
		return errors.New("malformed stream head")
	}
	caller := request.NewHTTPSession(head.Principal, head.Address)
	caller.Login = head.Login
	caller.Groups = head.Groups
	return c.Server.ServeConn(ctx, nc, caller)
}

// pipeConn reports a closed pipe as a closed socket, after which Kafka clients retry.
type pipeConn struct{ net.Conn }

func (c pipeConn) Read(b []byte) (int, error)  { return asSocket(c.Conn.Read(b)) }
func (c pipeConn) Write(b []byte) (int, error) { return asSocket(c.Conn.Write(b)) }

func asSocket(n int, err error) (int, error) {
	if errors.Is(err, io.ErrClosedPipe) {
		err = net.ErrClosed
	}
	return n, err
}
