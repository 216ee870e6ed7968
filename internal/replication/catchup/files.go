package catchup

import (
	"encoding/binary"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// A snapshot with a compacted prefix or key runs is installed only after all its files are verified
// and durable on the follower. Its messages are Raft's types with a fileNote as their context, so
// they share the catch-up queue, budget and throttle with entries.
//
//	leader (files_leader.go)                follower (receiver.go)
//	MsgSnap with the manifest               holds it back from Raft
//	                                        rejecting MsgAppResp: the file and position it wants
//	a round of MsgApps with file parts      writes them
//	an empty MsgApp, until it is answered   rejecting MsgAppResp: what it wants next
//	                                        with all files, steps the MsgSnap; Raft acknowledges it
//
// The leader sends further rounds before it has the response, as far as it can tell what the
// follower will want. The follower responds to each round once it has written it.
//
// The index and log term of each MsgApp are those of the snapshot. So a follower that holds no such
// snapshot, after a restart or after its install, leaves the response to Raft.

// fileNote is the context of a message of a file transfer.
type fileNote struct {
	// round numbers the leader's rounds. The follower repeats it, which shows that neither this
	// round nor an earlier one is in flight.
	round uint64
	// mismatch is from the follower: the file that it wants has arrived once with a wrong SHA-256.
	mismatch bool
	// part is the place of the bytes in a leader's message, or what the follower wants.
	part raftlog.FilePart
	// remaining is from the follower: the bytes that it lacks in all files.
	remaining int64
	// window is from the follower: the bytes of parts that it can queue, or 0 for one round.
	window int64
}

// An encoded note is fileNoteMagic, round, mismatch as a byte, the SHA-256, position and remaining,
// and then the window unless it is 0. Further bytes are ignored.
const (
	fileNoteMagic = "file"
	fileNoteBytes = len(fileNoteMagic) + 8 + 1 + len(raftlog.FilePart{}.File) + 8 + 8
)

func (n fileNote) encode() []byte {
	b := append(make([]byte, 0, fileNoteBytes+8), fileNoteMagic...)
	b = append(binary.BigEndian.AppendUint64(b, n.round), 0)
	if n.mismatch {
		b[len(b)-1] = 1
	}
	b = binary.BigEndian.AppendUint64(append(b, n.part.File[:]...), uint64(n.part.Position))
	b = binary.BigEndian.AppendUint64(b, uint64(n.remaining))
	if n.window != 0 {
		b = binary.BigEndian.AppendUint64(b, uint64(n.window))
	}
	return b
}

// parseFileNote returns the note in m, if it has one.
func parseFileNote(m *pb.Message) (n fileNote, ok bool) {
	b, kind := m.GetContext(), m.GetType()
	if len(b) < fileNoteBytes || string(b[:len(fileNoteMagic)]) != fileNoteMagic ||
		kind != pb.MsgSnap && kind != pb.MsgApp && (kind != pb.MsgAppResp || !m.GetReject()) {
		return n, false
	}
	b = b[len(fileNoteMagic):]
	n.round, n.mismatch = binary.BigEndian.Uint64(b), b[8] == 1
	b = b[9+copy(n.part.File[:], b[9:]):]
	n.part.Position, n.remaining = int64(binary.BigEndian.Uint64(b)), int64(binary.BigEndian.Uint64(b[8:]))
	if b = b[16:]; len(b) >= 8 {
		n.window = max(int64(binary.BigEndian.Uint64(b)), 0)
	}
	return n, true
}

// IsFilePart reports whether m is a MsgApp whose only entry is not one of the log, but holds bytes
// of a prefix file.
func IsFilePart(m *pb.Message) bool {
	_, noted := parseFileNote(m)
	return noted && m.GetType() == pb.MsgApp && len(m.GetEntries()) == 1
}
