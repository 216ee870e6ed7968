package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/raftid"
)

// Encoded sizes, in bytes, of the parts of a message's head.
const (
	messageBytes = 8 + 1 + 1 + 8*8 + 4 + 4 // excluding context, entries and snapshot
	entryBytes   = 1 + 8 + 8 + 4           // excluding its data
	metaBytes    = 8 + 8 + 8 + 1 + 4*4     // snapshot metadata, excluding members
)

// Message flags.
const (
	flagReject   = 1
	flagSnapshot = 2
	flagsKnown   = flagReject | flagSnapshot
)

// Heartbeat flag and context limit.
const (
	heartbeatResponse   = 1
	heartbeatContextMax = 255
)

var errMessage = errors.New("malformed message")

// peerMessageTypes are the Raft messages that replicas exchange. MsgProp is excluded: proposals are
// never forwarded, because only the leader assigns offsets.
var peerMessageTypes = map[pb.MessageType]bool{
	pb.MsgApp: true, pb.MsgAppResp: true, pb.MsgVote: true, pb.MsgVoteResp: true, pb.MsgSnap: true,
	pb.MsgHeartbeat: true, pb.MsgHeartbeatResp: true, pb.MsgTransferLeader: true, pb.MsgTimeoutNow: true,
	pb.MsgReadIndex: true, pb.MsgReadIndexResp: true, pb.MsgPreVote: true, pb.MsgPreVoteResp: true,
}

// measure returns the sizes of a message's head and payload, excluding snapshot data.
func measure(m *pb.Message) (head, payload int) {
	head = messageBytes + len(m.GetContext()) + entryBytes*len(m.GetEntries())
	for _, e := range m.GetEntries() {
		payload += len(e.GetData())
	}
	if m.GetType() == pb.MsgSnap {
		c := m.GetSnapshot().GetMetadata().GetConfState()
		members := len(c.GetVoters()) + len(c.GetLearners()) + len(c.GetVotersOutgoing()) + len(c.GetLearnersNext())
		head += metaBytes + 8*members
	}
	return head, payload
}

// appendMessage appends the head of a message:
//
//	group u64, type u8, flags u8 (1 reject, 2 snapshot), to u64, from u64, term u64,
//	log term u64, index u64, commit u64, reject hint u64, vote u64, u32 length, context,
//	u32 count, entries {type u8, term u64, index u64, length u32}
//	MsgSnap only: index u64, term u64, snapshot length u64, auto leave u8,
//	    voters, learners, outgoing voters, next learners {u32 count, u64 each}
//
// The frame's payload is the concatenated entry data.
func appendMessage(dst []byte, group raftid.Group, m *pb.Message) []byte {
	order := binary.BigEndian
	flags := byte(0)
	snapshot := m.GetType() == pb.MsgSnap
	if m.GetReject() {
		flags |= flagReject
	}
	if snapshot {
		flags |= flagSnapshot
	}

	dst = order.AppendUint64(dst, uint64(group))
	dst = append(dst, byte(m.GetType()), flags)
	for _, v := range [...]uint64{
		m.GetTo(), m.GetFrom(), m.GetTerm(), m.GetLogTerm(), m.GetIndex(), m.GetCommit(), m.GetRejectHint(), m.GetVote(),
	} {
		dst = order.AppendUint64(dst, v)
	}
	dst = order.AppendUint32(dst, uint32(len(m.GetContext())))
	dst = append(dst, m.GetContext()...)
	dst = order.AppendUint32(dst, uint32(len(m.GetEntries())))
	for _, e := range m.GetEntries() {
		dst = append(dst, byte(e.GetType()))
		dst = order.AppendUint64(dst, e.GetTerm())
		dst = order.AppendUint64(dst, e.GetIndex())
		dst = order.AppendUint32(dst, uint32(len(e.GetData())))
	}
	if snapshot {
		dst = appendSnapshot(dst, m.GetSnapshot())
	}
	return dst
}

func appendSnapshot(dst []byte, s *pb.Snapshot) []byte {
	order := binary.BigEndian
	dst = order.AppendUint64(dst, s.GetMetadata().GetIndex())
	dst = order.AppendUint64(dst, s.GetMetadata().GetTerm())
	dst = order.AppendUint64(dst, uint64(len(s.GetData())))

	members := s.GetMetadata().GetConfState()
	leave := byte(0)
	if members.GetAutoLeave() {
		leave = 1
	}

	dst = append(dst, leave)
	for _, ids := range [...][]uint64{
		members.GetVoters(), members.GetLearners(), members.GetVotersOutgoing(), members.GetLearnersNext(),
	} {
		dst = order.AppendUint32(dst, uint32(len(ids)))
		for _, id := range ids {
			dst = order.AppendUint64(dst, id)
		}
	}
	return dst
}

// received is a decoded message together with the values that its fields point to.
type received struct {
	message    pb.Message
	kind       pb.MessageType
	values     [8]uint64
	reject     bool
	group      raftid.Group
	snapshotIn int // bytes of snapshot data that follow in chunks
}

// parseMessage decodes the output of appendMessage. Entry data aliases payload; head is not
// retained.
func parseMessage(head, payload []byte) (*received, error) {
	f := fields.NewReader(head)
	r := &received{group: raftid.Group(f.Uint64())}
	r.kind = pb.MessageType(f.Uint8())
	flags := f.Uint8()
	r.reject = flags&flagReject != 0
	for i := range r.values {
		r.values[i] = f.Uint64()
	}

	// The fields of a pb.Message are pointers. Pointing into r saves an allocation for each.
	v := &r.values
	m := &r.message
	m.Type = &r.kind
	m.Reject = &r.reject
	m.To = &v[0]
	m.From = &v[1]
	m.Term = &v[2]
	m.LogTerm = &v[3]
	m.Index = &v[4]
	m.Commit = &v[5]
	m.RejectHint = &v[6]
	m.Vote = &v[7]

	// The reader reuses the head for the next frame.
	if context := f.Span(int(f.Uint32())); len(context) > 0 {
		m.Context = bytes.Clone(context)
	}

	if !peerMessageTypes[r.kind] || flags&^flagsKnown != 0 || (flags&flagSnapshot != 0) != (r.kind == pb.MsgSnap) {
		return nil, fmt.Errorf("%w: type %d, flags %#x", errMessage, r.kind, flags)
	}
	if err := r.entries(f, payload); err != nil {
		return nil, err
	}
	if r.kind == pb.MsgSnap {
		r.snapshot(f)
	}
	if !f.Done() || r.snapshotIn < 0 || r.snapshotIn > snapshotMax {
		return nil, fmt.Errorf("%w: %s of %d bytes", errMessage, r.kind, len(head))
	}
	return r, nil
}

// receivedEntry is a decoded entry together with the values that its fields point to.
type receivedEntry struct {
	entry       pb.Entry
	kind        pb.EntryType
	term, index uint64
}

func (r *received) entries(f *fields.Reader, payload []byte) error {
	n := f.Count(entryBytes)
	if n > 0 {
		all := make([]receivedEntry, n)
		r.message.Entries = make([]*pb.Entry, n)
		for i := range all {
			e := &all[i]
			e.kind = pb.EntryType(f.Uint8())
			e.term = f.Uint64()
			e.index = f.Uint64()
			e.entry.Type = &e.kind
			e.entry.Term = &e.term
			e.entry.Index = &e.index

			size := int(f.Uint32())
			if size > len(payload) || e.kind > pb.EntryConfChangeV2 {
				return fmt.Errorf("%w: entry of type %d and %d bytes, %d bytes remain", errMessage, e.kind, size, len(payload))
			}
			if size > 0 {
				e.entry.Data = payload[:size:size]
			}

			payload = payload[size:]
			r.message.Entries[i] = &e.entry
		}
	}
	if len(payload) > 0 {
		return fmt.Errorf("%w: %d trailing bytes after the entries", errMessage, len(payload))
	}
	return nil
}

func (r *received) snapshot(f *fields.Reader) {
	index := f.Uint64()
	term := f.Uint64()
	r.snapshotIn = int(min(f.Uint64(), snapshotMax+1))

	leave := f.Uint8() != 0
	members := &pb.ConfState{AutoLeave: &leave}
	for _, ids := range [...]*[]uint64{&members.Voters, &members.Learners, &members.VotersOutgoing, &members.LearnersNext} {
		if n := f.Count(8); n > 0 {
			*ids = make([]uint64, n)
			for i := range *ids {
				(*ids)[i] = f.Uint64()
			}
		}
	}

	r.message.Snapshot = &pb.Snapshot{Metadata: &pb.SnapshotMetadata{ConfState: members, Index: &index, Term: &term}}
}

// isHeartbeat reports whether m is a heartbeat or heartbeat response that appendHeartbeat can
// encode.
func isHeartbeat(m *pb.Message) bool {
	return (m.GetType() == pb.MsgHeartbeat || m.GetType() == pb.MsgHeartbeatResp) &&
		len(m.GetContext()) <= heartbeatContextMax && len(m.GetEntries()) == 0 && !m.GetReject() &&
		m.GetLogTerm()|m.GetIndex()|m.GetRejectHint()|m.GetVote() == 0
}

// appendHeartbeat appends one heartbeat; a frame holds many:
//
//	group u64, flags u8 (1 response), to u64, from u64, term u64, commit u64, u8 length, context
func appendHeartbeat(dst []byte, group raftid.Group, m *pb.Message) []byte {
	order := binary.BigEndian
	dst = order.AppendUint64(dst, uint64(group))
	flags := byte(0)
	if m.GetType() == pb.MsgHeartbeatResp {
		flags = heartbeatResponse
	}

	dst = append(dst, flags)
	for _, v := range [...]uint64{m.GetTo(), m.GetFrom(), m.GetTerm(), m.GetCommit()} {
		dst = order.AppendUint64(dst, v)
	}

	dst = append(dst, byte(len(m.GetContext())))
	return append(dst, m.GetContext()...)
}

// parseHeartbeat decodes the next heartbeat of a frame's head.
func parseHeartbeat(f *fields.Reader) (*received, error) {
	r := &received{group: raftid.Group(f.Uint64()), kind: pb.MsgHeartbeat}
	flags := f.Uint8()
	if flags == heartbeatResponse {
		r.kind = pb.MsgHeartbeatResp
	}

	v := &r.values
	m := &r.message
	m.Type = &r.kind
	m.To = &v[0]
	m.From = &v[1]
	m.Term = &v[2]
	m.Commit = &v[3]
	for i := range 4 {
		v[i] = f.Uint64()
	}
	if context := f.Span(int(f.Uint8())); len(context) > 0 {
		m.Context = bytes.Clone(context)
	}
	if !f.Ok() || flags > heartbeatResponse {
		return nil, fmt.Errorf("%w: heartbeat with flags %#x", errMessage, flags)
	}
	return r, nil
}
