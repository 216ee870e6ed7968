package node

import (
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// emptyReplicaBytes is the disk space that a new replica takes: a block each for its directory,
// segment, index and snapshot.
const emptyReplicaBytes = 16 << 10

// OffsetsHeadroom returns the free bytes that new writes to the coordinators' topics may use. These
// continue below the low-water mark, so that transactions can end, and consumers can read what must
// then be deleted.
func (n *Node) OffsetsHeadroom() int64 { return n.space.Headroom() }

// DiskFull reports whether the disk is below its low-water mark, so that produce requests fail.
func (n *Node) DiskFull() bool { return n.space.Full() }

// offsetsHost is the host of a replica of a coordinator's topic.
type offsetsHost struct{ *partitionHost }

// DiskFull implements partition.Host.
func (h offsetsHost) DiskFull() bool { return h.spaceHost.space.Headroom() <= 0 }

// Conditions implements partition.Host.
func (h offsetsHost) Conditions(bool) raftgroup.Conditions {
	if !h.DiskLow() {
		return 0
	}

	topic, ok := h.metadataHost.metadata.View().ByID(h.id.Topic)
	return raftgroup.DiskLow.If(ok && topic.Traits().LeaderNeedsSpace)
}

// ClaimSpace implements partition.Host.
func (h offsetsHost) ClaimSpace(bytes int) bool { return h.spaceHost.space.Claim(int64(bytes)) }

// Changed returns a channel that is closed when this node next learns of a leadership change or a
// topic deletion.
func (n *Node) Changed() <-chan struct{} { return n.leaders.Changed() }
