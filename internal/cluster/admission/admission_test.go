package admission

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// fakeCluster applies commands at once. Its nodes have no faulty replicas.
type fakeCluster struct {
	Metadata
	survey.Asker
	state *metadata.State
}

func (c *fakeCluster) View() *metadata.View            { return c.state.View() }
func (c *fakeCluster) Applied() raftid.Index           { return 1 }
func (c *fakeCluster) ReadIndex(context.Context) error { return nil }

func (c *fakeCluster) Propose(_ context.Context, command metadata.Command) (metadata.Result, error) {
	return c.state.Apply(metadata.Encode(command))
}

func (c *fakeCluster) Call(context.Context, int32, uint8, []byte) ([]byte, error) {
	return []byte("[]"), nil
}

// newAdmitter decides at node 1 of three. Node 3 is down.
func newAdmitter(t *testing.T) *Admitter {
	c := &fakeCluster{state: metadata.New()}
	for _, command := range []metadata.Command{
		&metadata.CreateCluster{ID: metadata.ID{1}, FirstProducerIDBlock: 1},
		&metadata.Finalize{Version: metadata.VersionMax, Founders: []metadata.Founder{
			{Node: 1, Disk: metadata.ID{1}, Address: "a:1"},
			{Node: 2, Disk: metadata.ID{2}, Address: "b:1"},
			{Node: 3, Disk: metadata.ID{3}, Address: "c:1"},
		}},
	} {
		if result, err := c.Propose(t.Context(), command); err != nil || result.Rejected != nil {
			t.Fatal(err, result.Rejected)
		}
	}

	running := map[int32]bool{1: true, 2: true}
	return &Admitter{
		Self:          1,
		Address:       "a:1",
		Logger:        slog.New(slog.DiscardHandler),
		Metadata:      c,
		Nodes:         c,
		Up:            func(node int32) bool { return running[node] },
		RunningNodes:  func(context.Context) (map[int32]bool, error) { return running, nil },
		Peer:          func(transport.NodeID) (transport.Peer, bool) { return transport.Peer{}, false },
		BeforeJoin:    func() error { return nil },
		BeforeReplace: func(context.Context, int32) error { return nil },
	}
}

func TestRepeatedApplicationGetsTheSameDecision(t *testing.T) {
	for name, c := range map[string]struct {
		application bootstrap.Application
		node        uint32
		err         error
	}{
		"new address":              {bootstrap.Application{Address: "d:1"}, 4, nil},
		"new address of a founder": {bootstrap.Application{Address: "d:1", ReplaceOnly: true}, 0, bootstrap.ErrJoin},
		"address of a silent node": {bootstrap.Application{Address: "c:1"}, 3, nil},
		"ID of a silent node":      {bootstrap.Application{Address: "d:1", Node: 3}, 3, nil},
		"running node":             {bootstrap.Application{Address: "b:1"}, 0, bootstrap.ErrNodeRunning},
		"address and ID differ":    {bootstrap.Application{Address: "b:1", Node: 3}, 0, bootstrap.ErrJoin},
	} {
		admitter := newAdmitter(t)
		c.application.Disk = metadata.ID{9}
		for range 2 {
			if got, err := admitter.Admit(t.Context(), c.application); got.Node != c.node || !errors.Is(err, c.err) {
				t.Errorf("%s: node %d, %v; want node %d, %v", name, got.Node, err, c.node, c.err)
			}
		}
	}
}

func TestReplacementNeedsAMajorityWithoutTheOldDisk(t *testing.T) {
	admitter := newAdmitter(t)
	admitter.Up = func(node int32) bool { return node == 1 }

	_, err := admitter.Admit(t.Context(), bootstrap.Application{Disk: metadata.ID{9}, Address: "c:1"})
	if err == nil || !strings.Contains(err.Error(), "majority") {
		t.Errorf("Admit = %v, want a rejection for lack of a majority", err)
	}
	if admitter.Metadata.View().DiskRetired(metadata.ID{3}) {
		t.Error("the old disk was retired")
	}
}
