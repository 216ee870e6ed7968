package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// When the link between two nodes is down, a third node relays their calls to the metadata leader,
// their dead letters, their calls about idempotency keys and transactions, and the messages of the
// metadata group. The Raft messages of partitions are not relayed.

const (
	// relayChunkBytes is the largest Raft message that is relayed in one piece.
	relayChunkBytes = 256 << 10
	// relayMessageMax limits a relayed Raft message. It is above the size of the largest metadata
	// snapshot that the limit on partitions allows with ordinary names and settings.
	relayMessageMax = 256 << 20
)

// relay sends, receives and passes on what goes through a third node.
type relay struct {
	node *Node

	// rowSenders holds the transport.NodeID of each peer whose leaders are known through a third
	// node. The value is false once they have been dropped.
	rowSenders sync.Map

	mu       sync.Mutex
	sending  map[transport.NodeID]bool   // the targets with a message in flight: one each
	received map[transport.NodeID][]byte // by sender, the chunks so far
}

// metadataPeers sends the messages of the metadata group.
type metadataPeers struct{ node *Node }

// Send sends each message directly, or through a third node if the link to its target is down.
func (p metadataPeers) Send(group seglog.GroupID, messages []*pb.Message) {
	n := p.node
	for i, m := range messages {
		via, relayed := n.relay.via(targetOf(m))
		if !relayed || !n.relay.send(via, m) {
			n.cluster.transport.Send(group, messages[i:i+1]) // which reports what it drops
		}
	}
}

// Receiving implements raftgroup.LinkMonitor. Relayed messages do not count.
func (p metadataPeers) Receiving(node uint32) bool { return p.node.cluster.transport.Receiving(node) }

func targetOf(m *pb.Message) transport.NodeID {
	return transport.NodeID(seglog.ReplicaID(m.GetTo()).Node())
}

// send sends a Raft message through another node without blocking, and reports whether it
// took the message. Raft retries what is lost afterwards.
func (r *relay) send(via transport.NodeID, m *pb.Message) bool {
	target, snapshot := targetOf(m), m.GetType() == pb.MsgSnap
	chunked := snapshot || proto.Size(m) > relayChunkBytes
	if chunked && !r.beginSending(target) {
		return false
	}
	encoded, err := proto.Marshal(m)
	if !chunked {
		return err == nil && r.node.cluster.transport.Notify(via, notifyRaftMessage, encoded)
	}
	// The ticking goroutines outlive the metadata replica, so this cannot race with their Wait.
	r.node.ticking.Go(func() {
		if err == nil {
			err = r.sendChunks(via, target, encoded)
		}
		r.endSending(target)
		if snapshot {
			peerHandler{r.node}.SnapshotSent(metadataGroup, seglog.ReplicaID(m.GetTo()), err == nil)
		}
	})
	return true
}

func (r *relay) beginSending(target transport.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sending[target] {
		return false
	}
	if r.sending == nil {
		r.sending = make(map[transport.NodeID]bool)
	}
	r.sending[target] = true
	return true
}

func (r *relay) endSending(target transport.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.sending, target)
}

// forget drops the chunks from a node that has left the cluster.
func (r *relay) forget(sender transport.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.received, sender)
}

func (r *relay) sendChunks(via, target transport.NodeID, encoded []byte) error {
	offset := 0
	for chunk := range slices.Chunk(encoded, relayChunkBytes) {
		var request []byte
		for _, field := range []int{int(r.node.NodeID()), offset, len(encoded)} {
			request = binary.BigEndian.AppendUint32(request, uint32(field))
		}
		_, err := r.node.Call(r.node.running, int32(via), peercall.Relay, peercall.RelayRequest(target, peercall.RaftChunk, append(request, chunk...)))
		if err != nil {
			return err
		}
		offset += len(chunk)
	}
	return nil
}

// receive delivers an encoded Raft message, or passes it on if it is for another node.
func (r *relay) receive(encoded []byte) {
	m := new(pb.Message)
	if !r.node.metadataOpen.Load() || proto.Unmarshal(encoded, m) != nil {
		return
	}
	if target := targetOf(m); target != transport.NodeID(r.node.NodeID()) {
		r.node.cluster.transport.Notify(target, notifyRaftMessage, encoded)
		return
	}
	peerHandler{r.node}.Message(transport.NodeID(seglog.ReplicaID(m.GetFrom()).Node()), metadataGroup, m)
}

func (r *relay) serveRaftChunk(body []byte) error {
	if len(body) < 12 {
		return peercall.ErrMalformed
	}
	sender, offset, size := binary.BigEndian.Uint32(body), binary.BigEndian.Uint32(body[4:]), binary.BigEndian.Uint32(body[8:])
	if !r.node.isPeer(transport.NodeID(sender)) || size > relayMessageMax {
		return peercall.ErrMalformed
	}
	encoded, err := r.addChunk(transport.NodeID(sender), int(offset), int(size), body[12:])
	if encoded != nil {
		r.receive(encoded)
	}
	return err
}

// addChunk returns the whole message after its last chunk, else nil.
func (r *relay) addChunk(sender transport.NodeID, offset, size int, chunk []byte) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	message := r.received[sender]
	delete(r.received, sender)
	if offset == 0 {
		message = nil
	}
	if offset != len(message) || offset+len(chunk) > size {
		return nil, errors.New("chunk of a relayed message is out of order")
	}
	if message = append(message, chunk...); len(message) == size {
		return message, nil
	}
	if r.received == nil {
		r.received = make(map[transport.NodeID][]byte)
	}
	r.received[sender] = message
	return nil, nil
}

// call calls another node, through a third one if the link to it is down.
func (r *relay) call(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error) {
	if via, relayed := r.via(transport.NodeID(node)); relayed {
		return r.node.Call(ctx, int32(via), peercall.Relay, peercall.RelayRequest(transport.NodeID(node), method, request))
	}
	return r.node.Call(ctx, node, method, request)
}

// serveCall passes a call on over the direct link, so a call takes at most two hops.
func (r *relay) serveCall(ctx context.Context, body []byte) ([]byte, error) {
	if len(body) < 5 {
		return nil, peercall.ErrMalformed
	}
	target, method, request := transport.NodeID(binary.BigEndian.Uint32(body)), body[4], body[5:]
	switch {
	case target == peercall.ToLeader && (method == peercall.ReadIndex || method == peercall.ProposeOnce):
		switch target = r.node.client.Leader(); target {
		case 0:
			return nil, metaclient.ErrNoLeader
		case transport.NodeID(r.node.NodeID()):
			return r.node.client.Serve(ctx, method, request)
		}
	case method != peercall.RaftChunk && method != peercall.DeadLetters:
		return nil, fmt.Errorf("%w: method %d is not relayed", peercall.ErrMalformed, method)
	}
	return r.node.cluster.transport.Call(ctx, target, method, request)
}

// nextHop returns the node itself, or one that can reach it while the link to it is down.
func (r *relay) nextHop(node int32) transport.NodeID {
	if via, relayed := r.via(transport.NodeID(node)); relayed {
		return via
	}
	return transport.NodeID(node)
}

// via returns a node that can pass messages on to a peer that this node is not connected to.
func (r *relay) via(target transport.NodeID) (via transport.NodeID, ok bool) {
	if r.node.cluster.transport.Connected(target) {
		return 0, false
	}
	for _, p := range r.node.Peers() {
		status, recent := r.node.peers.recent(p.ID)
		if recent && slices.Contains(status.Connected, target) && r.node.cluster.transport.Connected(p.ID) {
			return p.ID, true
		}
	}
	return 0, false
}
