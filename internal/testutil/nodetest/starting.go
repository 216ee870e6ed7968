package nodetest

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Starting is a call of Open in the background.
type Starting struct {
	t       *testing.T
	Cancel  context.CancelFunc
	Waiting atomic.Value // the last reason given to OnWaiting
	done    chan struct{}
	Node    *Node
	Err     error
}

// Launch opens a node that the Cluster does not manage. Of flags, it uses only PeerAddress,
// Founders, Join, NodeID, ClusterID and Settings.Retention. The test must call Stop.
func (c *Cluster) Launch(fs vfs.FS, flags node.Config) *Starting {
	ctx, cancel := context.WithCancel(c.T.Context())
	s := &Starting{t: c.T, Cancel: cancel, done: make(chan struct{})}
	s.Waiting.Store("")

	cfg := Config
	e := Env(c.T, fs, 0)
	cfg.PeerAddress = flags.PeerAddress
	cfg.Founders = flags.Founders
	cfg.Join = flags.Join
	cfg.NodeID = flags.NodeID
	cfg.ClusterID = flags.ClusterID
	if flags.Settings.Retention != 0 {
		cfg.Settings.Retention = flags.Settings.Retention
	}

	cfg.OnWaiting = func(reason string) { s.Waiting.Store(reason) }
	if cfg.PeerAddress != "" {
		c.Net.Reconnect(cfg.PeerAddress)
		cfg.PeerListener = c.Net.Listen(cfg.PeerAddress)
		e.Dial = c.Net.Dialer(cfg.PeerAddress)
	}

	showLogIfAsked(&e, cfg.PeerAddress)

	go func() {
		defer close(s.done)
		s.Node, s.Err = OpenWithMover(ctx, e, cfg)
	}()
	return s
}

// LaunchFounder starts a node in the background. The test must call Stop, or pass the node to Set.
func (c *Cluster) LaunchFounder(id int32) *Starting {
	return c.Launch(c.Disk(id), node.Config{PeerAddress: c.Address(id), Founders: c.Founders()})
}

// Ended waits for Open to return, and reports whether it did within a minute.
func (s *Starting) Ended() bool { return s.EndsWithin(time.Minute) }

// EndsWithin is Ended with another time limit.
func (s *Starting) EndsWithin(d time.Duration) bool {
	select {
	case <-s.done:
		return true
	case <-time.After(d):
		return false
	}
}

// WantNode waits for the node to start, and checks its ID.
func (s *Starting) WantNode(id int32) *Node {
	s.t.Helper()
	if !s.Ended() {
		s.t.Fatalf("node %d has not started: %s", id, s.Waiting.Load())
	}
	if s.Err != nil {
		s.t.Fatalf("node %d: %v", id, s.Err)
	}
	if s.Node.NodeID() != id {
		s.t.Fatalf("node ID = %d, want %d", s.Node.NodeID(), id)
	}
	return s.Node
}

// WantError checks that Open fails with an error of a kind that contains text. It calls Stop.
func (s *Starting) WantError(kind error, text string) {
	s.t.Helper()
	s.Ended()
	s.Stop()
	if !errors.Is(s.Err, kind) || !strings.Contains(s.Err.Error(), text) {
		s.t.Errorf("Open = %v, want %q with %q", s.Err, kind, text)
	}
}

// WantWaiting checks that Open outlasts every timeout of an admission, and says why.
func (s *Starting) WantWaiting(text string) {
	s.t.Helper()
	if s.EndsWithin(20 * time.Second) {
		s.t.Fatalf("Open = %v, want a wait for %q", s.Err, text)
	}
	if reason := s.Waiting.Load().(string); !strings.Contains(reason, text) {
		s.t.Errorf("reason for the wait = %q, want %q", reason, text)
	}
}

// Stop cancels the start, or closes the node if it has started. It may be called repeatedly.
func (s *Starting) Stop() {
	s.Cancel()
	if <-s.done; s.Node != nil {
		Close(s.t, s.Node)
		s.Node = nil
	}
}
