package relay

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

func TestChunksOutOfOrderAreRejected(t *testing.T) {
	t.Parallel()
	var r Relay
	r.Init(Config{})
	for i, step := range []struct {
		offset, size int
		chunk, want  string
		fails        bool
	}{
		{offset: 2, size: 4, chunk: "cd", fails: true},
		{offset: 0, size: 4, chunk: "ab"},
		{offset: 0, size: 3, chunk: "x"}, // the sender starts over
		{offset: 1, size: 3, chunk: "yz", want: "xyz"},
		{offset: 3, size: 4, chunk: "d", fails: true},
		{offset: 0, size: 1, chunk: "ab", fails: true},
	} {
		got, err := r.addChunk(1, step.offset, step.size, []byte(step.chunk))
		if string(got) != step.want || (err != nil) != step.fails {
			t.Errorf("step %d: %q, %v", i, got, err)
		}
	}
}

// chainNode is one of the nodes 1, 2 and 3, of which only neighbors are connected.
type chainNode struct {
	Transport // direct sends are not expected
	id        transport.NodeID
	all       map[transport.NodeID]*chainNode
	relay     Relay

	received  []*pb.Message
	snapshots []bool
}

func newChain(t *testing.T, tasks *sync.WaitGroup) map[transport.NodeID]*chainNode {
	all := map[transport.NodeID]*chainNode{}
	for id := transport.NodeID(1); id <= 3; id++ {
		n := &chainNode{id: id, all: all}
		n.relay.Init(Config{
			Self:      id,
			Transport: n,
			Roster:    n,
			Inbox:     n,
			Status: func(peer transport.NodeID) (peers.Status, bool) {
				return peers.Status{Report: peers.Report{Connected: []transport.NodeID{peer - 1, peer + 1}}}, true
			},
			Call: func(ctx context.Context, node int32, method uint8, body []byte) ([]byte, error) {
				return n.Call(ctx, transport.NodeID(node), method, body)
			},
			MetadataOpen: func() bool { return true },
			Running:      t.Context(),
			Tasks:        tasks,
		})
		all[id] = n
	}
	return all
}

func (n *chainNode) Peers() []transport.Peer              { return []transport.Peer{{ID: 1}, {ID: 2}, {ID: 3}} }
func (n *chainNode) Admits(node transport.NodeID) bool    { return n.all[node] != nil }
func (n *chainNode) Connected(node transport.NodeID) bool { return node == n.id-1 || node == n.id+1 }

func (n *chainNode) Notify(node transport.NodeID, _ uint8, body []byte) bool {
	if n.Connected(node) {
		n.all[node].relay.Receive(body)
	}
	return n.Connected(node)
}

func (n *chainNode) Call(ctx context.Context, node transport.NodeID, method uint8, body []byte) ([]byte, error) {
	switch {
	case !n.Connected(node):
		return nil, transport.ErrNotConnected
	case method == peercall.Relay:
		return n.all[node].relay.ServeCall(ctx, body)
	case method == peercall.RaftChunk:
		return nil, n.all[node].relay.ServeChunk(body)
	}
	return nil, nil
}

func (n *chainNode) Message(_ transport.NodeID, _ raftid.Group, m *pb.Message) {
	n.received = append(n.received, m)
}

func (n *chainNode) SnapshotSent(_ raftid.Group, _ raftid.Replica, ok bool) {
	n.snapshots = append(n.snapshots, ok)
}

func TestRaftMessagesCrossAThirdNode(t *testing.T) {
	var tasks sync.WaitGroup
	nodes := newChain(t, &tasks)
	from, to := uint64(metadata.ReplicaID(1, 1)), uint64(metadata.ReplicaID(3, 1))
	sent := []*pb.Message{
		{Type: pb.MsgHeartbeat.Enum(), From: &from, To: &to},
		{Type: pb.MsgSnap.Enum(), From: &from, To: &to, Context: bytes.Repeat([]byte("abc"), chunkBytes)},
	}

	nodes[1].relay.Send(datadir.MetadataGroup, sent)
	tasks.Wait()

	if !slices.EqualFunc(nodes[3].received, sent, func(a, b *pb.Message) bool { return proto.Equal(a, b) }) {
		t.Errorf("node 3 got %d messages, want the two that were sent", len(nodes[3].received))
	}
	if !slices.Equal(nodes[1].snapshots, []bool{true}) {
		t.Errorf("reported snapshots = %v, want one success", nodes[1].snapshots)
	}
}

func TestOnlySomeCallsAreRelayed(t *testing.T) {
	nodes := newChain(t, nil)
	for method, want := range map[uint8]error{peercall.DeadLetters: nil, peercall.Finalize: peercall.ErrMalformed} {
		if _, err := nodes[1].relay.Call(t.Context(), 3, method, nil); !errors.Is(err, want) {
			t.Errorf("method %d: %v, want %v", method, err, want)
		}
	}
}
