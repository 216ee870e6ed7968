package nodetest

import (
	"context"
	"errors"
	"log/slog"
	"os"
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

// Launch opens a node that the Cluster does not manage. Of flags, it uses the cluster's fields.
// The test must call stop.
func (c *Cluster) Launch(fs vfs.FS, flags node.Config) *Starting {
	ctx, cancel := context.WithCancel(c.T.Context())
	s := &Starting{t: c.T, Cancel: cancel, done: make(chan struct{})}
	s.Waiting.Store("")
	cfg, e := Config, Env(c.T, fs, 0)
	cfg.PeerAddress, cfg.Founders, cfg.Join, cfg.NodeID, cfg.ClusterID = flags.PeerAddress, flags.Founders, flags.Join, flags.NodeID, flags.ClusterID
	if flags.Settings.Retention != 0 {
		cfg.Settings.Retention = flags.Settings.Retention
	}
	cfg.OnWaiting = func(reason string) { s.Waiting.Store(reason) }
	if cfg.PeerAddress != "" {
		c.Net.Reconnect(cfg.PeerAddress)
		cfg.PeerListener, e.Dial = c.Net.Listen(cfg.PeerAddress), c.Net.Dialer(cfg.PeerAddress)
	}
	if os.Getenv("NODE_TEST_LOG") != "" {
		e.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("on", cfg.PeerAddress)
	}
	go func() {
		defer close(s.done)
		s.Node, s.Err = OpenWithMover(ctx, e, cfg)
	}()
	return s
}

// LaunchFounder starts node i in the background. The test must call stop, or pass the node to set.
func (c *Cluster) LaunchFounder(i int) *Starting {
	return c.Launch(c.FS[i], node.Config{PeerAddress: c.Founders[i], Founders: c.Founders})
}

// Ended waits for Open to return, and reports whether it did within a minute.
func (s *Starting) Ended() bool { return s.EndsWithin(time.Minute) }

func (s *Starting) EndsWithin(d time.Duration) bool {
	select {
	case <-s.done:
		return true
	case <-time.After(d):
		return false
	}
}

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

func (s *Starting) Stop() {
	s.Cancel()
	if <-s.done; s.Node != nil {
		Close(s.t, s.Node)
		s.Node = nil
	}
}
