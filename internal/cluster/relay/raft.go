package relay

import (
	"encoding/binary"
	"errors"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

const (
	// chunkBytes is the largest Raft message that is relayed in one piece.
	chunkBytes = 256 << 10
	// messageMax limits a relayed Raft message. It is above the size of the largest metadata
	// snapshot that the limit on partitions allows with ordinary names and settings.
	messageMax = 256 << 20
)

// Send sends each message of the metadata group directly, or through a third node if the link to
// its target is down. It does not block.
func (r *Relay) Send(group raftid.Group, messages []*pb.Message) {
	for i, m := range messages {
		via, relayed := r.Via(targetOf(m))
		if !relayed || !r.send(via, m) {
			r.cfg.Transport.Send(group, messages[i:i+1]) // which reports what it drops
		}
	}
}

var _ raftgroup.LinkMonitor = (*Relay)(nil)

// Receiving implements raftgroup.LinkMonitor. Relayed messages do not count.
func (r *Relay) Receiving(node uint32) bool { return r.cfg.Transport.Receiving(node) }

func targetOf(m *pb.Message) transport.NodeID {
	return transport.NodeID(raftid.Replica(m.GetTo()).Node())
}

// send sends a Raft message through another node without blocking, and reports whether it
// took the message. Raft retries what is lost afterwards.
func (r *Relay) send(via transport.NodeID, m *pb.Message) bool {
	target := targetOf(m)
	snapshot := m.GetType() == pb.MsgSnap
	chunked := snapshot || proto.Size(m) > chunkBytes
	if chunked && !r.beginSending(target) {
		return false
	}

	encoded, err := proto.Marshal(m)
	if !chunked {
		return err == nil && r.cfg.Transport.Notify(via, peercall.NotifyRaftMessage, encoded)
	}

	r.cfg.Tasks.Go(func() {
		if err == nil {
			err = r.sendChunks(via, target, encoded)
		}
		r.endSending(target)
		if snapshot {
			r.cfg.Inbox.SnapshotSent(datadir.MetadataGroup, raftid.Replica(m.GetTo()), err == nil)
		}
	})
	return true
}

func (r *Relay) beginSending(target transport.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sending[target] {
		return false
	}
	r.sending[target] = true
	return true
}

func (r *Relay) endSending(target transport.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.sending, target)
}

// Forget drops the chunks from a node that has left the cluster.
func (r *Relay) Forget(sender transport.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.received, sender)
}

func (r *Relay) sendChunks(via, target transport.NodeID, encoded []byte) error {
	offset := 0
	for chunk := range slices.Chunk(encoded, chunkBytes) {
		var request []byte
		for _, field := range []int{int(r.cfg.Self), offset, len(encoded)} {
			request = binary.BigEndian.AppendUint32(request, uint32(field))
		}
		request = peercall.RelayRequest(target, peercall.RaftChunk, append(request, chunk...))

		if _, err := r.cfg.Call(r.cfg.Running, int32(via), peercall.Relay, request); err != nil {
			return err
		}
		offset += len(chunk)
	}
	return nil
}

// Receive delivers an encoded Raft message, or passes it on if it is for another node.
func (r *Relay) Receive(encoded []byte) {
	m := new(pb.Message)
	if !r.cfg.MetadataOpen() || proto.Unmarshal(encoded, m) != nil {
		return
	}

	if target := targetOf(m); target != r.cfg.Self {
		r.cfg.Transport.Notify(target, peercall.NotifyRaftMessage, encoded)
		return
	}
	r.cfg.Inbox.Message(transport.NodeID(raftid.Replica(m.GetFrom()).Node()), datadir.MetadataGroup, m)
}

// ServeChunk serves a peercall.RaftChunk.
func (r *Relay) ServeChunk(body []byte) error {
	if len(body) < 12 {
		return peercall.ErrMalformed
	}
	sender := binary.BigEndian.Uint32(body)
	offset := binary.BigEndian.Uint32(body[4:])
	size := binary.BigEndian.Uint32(body[8:])
	if !r.cfg.Roster.Admits(transport.NodeID(sender)) || size > messageMax {
		return peercall.ErrMalformed
	}

	encoded, err := r.addChunk(transport.NodeID(sender), int(offset), int(size), body[12:])
	if encoded != nil {
		r.Receive(encoded)
	}
	return err
}

// addChunk returns the whole message after its last chunk, else nil.
func (r *Relay) addChunk(sender transport.NodeID, offset, size int, chunk []byte) ([]byte, error) {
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
	r.received[sender] = message
	return nil, nil
}
