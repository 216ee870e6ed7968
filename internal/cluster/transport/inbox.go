package transport

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/raftid"
)

type replicaID = raftid.Replica

// inbox holds the partially received snapshots of an accepted data connection.
type inbox struct {
	snapshots map[uint64]*partialSnapshot
}

// partialSnapshot is a snapshot that is still being received.
type partialSnapshot struct {
	message *received
	data    []byte
}

var errSnapshot = errors.New("invalid snapshot stream")

// receive processes one frame.
func (c *connection) receive(f frame) error {
	switch f.kind {
	case kindPing:
		c.queue.due(kindPong)
		defer c.checkLag()
		return c.receiveEcho(f.head)
	case kindPong:
		return c.receiveEcho(f.head)
	case kindHeartbeats:
		return c.receiveHeartbeats(f.head)
	case kindMessage:
		m, err := parseMessage(f.head, f.payload)
		if err != nil {
			return err
		}
		if m.message.Snapshot != nil {
			return fmt.Errorf("%w: snapshot not sent in chunks", errSnapshot)
		}

		c.deliver(m)
	case kindSnapshot:
		return c.beginSnapshot(f.head)
	case kindChunk:
		return c.receiveChunk(f.head, f.payload)
	case kindNotify:
		if len(f.head) != 1 {
			return errMessage
		}

		switch f.head[0] {
		case notifyReceipt:
			c.p.receiveReceipt(f.payload)
		case notifySequence:
			c.receiveSequence(f.payload)
		default:
			c.p.t.config.Handler.Notified(c.p.id, f.head[0], f.payload)
		}
	case kindCall:
		return c.receiveCall(f.head, f.payload)
	case kindCancel:
		return c.receiveCancel(f.head)
	case kindReply:
		return c.receiveReply(f.head, f.payload)
	}
	return nil
}

func (c *connection) receiveHeartbeats(head []byte) error {
	for f := fields.NewReader(head); len(f.Src) > 0; {
		m, err := parseHeartbeat(f)
		if err != nil {
			return err
		}
		c.deliver(m)
	}
	return nil
}

// deliver passes a message to the Handler if it is from this peer's replica to one of this node's,
// and the peer is not late.
func (c *connection) deliver(m *received) {
	t := c.p.t
	to := replicaID(m.message.GetTo())
	from := replicaID(m.message.GetFrom())
	if NodeID(to.Node()) != t.config.Self || NodeID(from.Node()) != c.p.id {
		t.warnGroup(m.group, "dropped misaddressed Raft messages",
			"peer", c.p.id, "from", from, "to", to)
		return
	}
	if !c.p.late.Load() {
		t.config.Handler.Message(c.p.id, m.group, &m.message)
	}
}

func (c *connection) beginSnapshot(head []byte) error {
	if len(head) < 8 {
		return errMessage
	}

	m, err := parseMessage(head[8:], nil)
	if err != nil {
		return err
	}

	number := binary.BigEndian.Uint64(head)
	switch b := &c.inbox; {
	case m.message.Snapshot == nil || b.snapshots[number] != nil:
		return fmt.Errorf("%w: number %d is a duplicate or not a snapshot", errSnapshot, number)
	case m.snapshotIn == 0:
		c.deliver(m)
		return nil
	case len(b.snapshots) >= snapshotsOpen:
		return fmt.Errorf("%w: more than %d at once", errSnapshot, snapshotsOpen)
	case b.snapshots == nil:
		b.snapshots = make(map[uint64]*partialSnapshot)
	}

	c.inbox.snapshots[number] = &partialSnapshot{message: m}
	return nil
}

// receiveChunk appends a chunk to its snapshot, growing the buffer as data arrives, and delivers
// the snapshot when it is complete.
func (c *connection) receiveChunk(head, payload []byte) error {
	f := fields.NewReader(head)
	number := f.Uint64()
	at := f.Uint64()
	s := c.inbox.snapshots[number]
	if !f.Done() || s == nil || at != uint64(len(s.data)) || len(payload) == 0 ||
		len(s.data)+len(payload) > s.message.snapshotIn {
		return fmt.Errorf("%w: number %d, %d bytes at %d", errSnapshot, number, len(payload), at)
	}

	for len(payload) > 0 {
		if len(s.data) == cap(s.data) {
			s.data = grown(s.data, s.message.snapshotIn)
		}

		n := min(len(payload), cap(s.data)-len(s.data))
		s.data = append(s.data, payload[:n]...)
		payload = payload[n:]
	}

	if len(s.data) == s.message.snapshotIn {
		delete(c.inbox.snapshots, number)
		s.message.message.Snapshot.Data = s.data
		c.deliver(s.message)
	}
	return nil
}
