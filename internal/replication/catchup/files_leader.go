package catchup

import (
	"errors"
	"math"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

const (
	// transferTimeout is how long a leader keeps files and segments for a follower that makes no
	// progress.
	transferTimeout = 10 * time.Minute
	// transferPause follows a transfer that was given up, so that the sweep can delete what it has
	// kept before the next one starts.
	transferPause = 10 * time.Second
	// minPartBytes is the least that a round reads of a file, whatever the throttle grants.
	minPartBytes = 4 << 10
)

// fileTransfer is a leader's state of a snapshot with a prefix, from its MsgSnap until the follower
// has caught up. All that time the leader keeps the entries that the follower lacks. Otherwise a
// long transfer would end behind the log, and start again with files that cleaning has since
// replaced.
type fileTransfer struct {
	files *raftlog.PinnedFiles // nil once the follower has installed the snapshot
	index raftid.Index         // of the snapshot
	term  uint64

	round uint64          // the latest one sent
	lacks raftlog.Missing // what the follower will lack after it
	want  fileNote        // the follower's response to an earlier one

	// least is the lowest distance so far, and progressAt its time. The distance is in bytes of
	// files before the install, and in entries after it.
	least      int64
	progressAt time.Time
}

// sendsFiles reports whether the follower has yet to install the snapshot. t may be nil.
func (t *fileTransfer) sendsFiles() bool { return t != nil && t.files != nil }

func (t *fileTransfer) recordDistance(now time.Time, distance int64) {
	if distance < t.least {
		t.least, t.progressAt = distance, now
	}
}

// beginFileTransfer takes over the files of a snapshot round that is about to be sent.
func (s *Sender) beginFileTransfer(now time.Time, v *Follower, r *round) {
	s.endFileTransfer(v)
	meta := r.messages[0].GetSnapshot().GetMetadata()
	v.fileTransfer = &fileTransfer{
		files: r.pinned, index: raftid.Index(meta.GetIndex()), term: meta.GetTerm(),
		want: fileNote{remaining: r.pinned.Bytes()}, least: math.MaxInt64, progressAt: now,
	}
	r.messages[0].Context = s.nextRound(v.fileTransfer)
	s.cfg.Logger.Info("sending snapshot with files", "follower", nodeOf(v.ID), "bytes", v.fileTransfer.want.remaining)
}

// endFileTransfer stops keeping files and segments for a follower.
func (s *Sender) endFileTransfer(v *Follower) {
	if v.fileTransfer != nil {
		s.unpin(v.fileTransfer.files)
		v.fileTransfer = nil
		s.leader.RequestSweep()
	}
}

// unpin releases files in the background, since that may remove them. files may be nil.
func (s *Sender) unpin(files *raftlog.PinnedFiles) {
	if files != nil {
		s.cfg.Jobs.Run(func() task {
			files.Release()
			return func(time.Time) {}
		})
	}
}

// checkFileTransfer follows a transfer's progress, and ends one that is complete or cannot go on.
func (s *Sender) checkFileTransfer(now time.Time, v *Follower, match raftid.Index) {
	t := v.fileTransfer
	if t == nil {
		return
	}
	if t.sendsFiles() && match >= t.index {
		s.unpin(t.files)
		t.files, t.least = nil, math.MaxInt64
	}
	if !t.sendsFiles() {
		t.recordDistance(now, int64(s.leader.Position().Last-match))
	}
	reason := ""
	switch {
	case !v.behind && !t.sendsFiles():
		s.endFileTransfer(v)
		return
	case now.Sub(t.progressAt) >= transferTimeout:
		reason = "no progress"
	case max(t.index, match)+1 < s.cfg.Log.RetainedFrom():
		reason = "log deleted"
	case t.sendsFiles() && s.cfg.Log.Prefix().Corruption() != nil:
		reason = "prefix corrupt"
	case t.sendsFiles() && s.diskLow() && t.files.Outdated():
		reason = "disk low"
	default:
		return
	}
	s.cfg.Logger.Warn("giving up snapshot transfer; it will start again", "follower", nodeOf(v.ID), "reason", reason)
	v.snapshotAfter = now.Add(transferPause)
	if t.sendsFiles() {
		s.loseRounds(now, v)
	}
	s.endFileTransfer(v)
}

// advanceFileTransfer asks what a follower wants next, or starts to read it.
func (s *Sender) advanceFileTransfer(now time.Time, v *Follower) {
	t := v.fileTransfer
	if v.InRound() {
		s.confirm(now, v)
	}
	switch {
	case v.mayReadAhead(now, int(min(t.want.window, int64(s.cfg.Budget.window)))) && !s.refuses(v.ID, t.index):
		s.beginRound(now, v, minPartBytes, t.readParts(t.lacks, false))
	case !v.InRound() && v.Responsive(now):
		s.beginRound(now, v, minPartBytes, t.readParts(raftlog.Missing{Next: t.want.part, Bytes: t.want.remaining}, t.want.mismatch))
	default:
		s.releaseClaim(now, v)
	}
}

// readParts returns the read of about limit bytes of what the follower lacks. It ends with the
// message that asks for the next want.
func (t *fileTransfer) readParts(lacks raftlog.Missing, mismatch bool) func(limit int) *round {
	files := t.files
	return func(limit int) *round {
		r := &round{fileTransfer: t, lacks: lacks}
		if mismatch { // either this copy is corrupt, or the fault was not here
			r.err = files.Verify(lacks.Next.File)
		}
		for r.err == nil && !r.final && r.bytes < limit && len(r.messages) < maxRoundMessages {
			var data []byte
			data, r.err = files.Read(r.lacks.Next, min(limit-r.bytes, MaxMessageBytes))
			r.final = len(data) == 0
			if r.final {
				break
			}
			r.messages = append(r.messages, &pb.Message{
				Type: pb.MsgApp.Enum(), Context: fileNote{part: r.lacks.Next}.encode(), Entries: []*pb.Entry{{Data: data}},
			})
			after, known := files.After(r.lacks, len(data))
			r.bytes, r.lacks, r.final = r.bytes+len(data), after, !known
		}
		r.messages = append(r.messages, &pb.Message{Type: pb.MsgApp.Enum()})
		return r
	}
}

// sendParts sends a round of readParts. A failed read ends only the transfer: if it has found
// corruption, the leader is under the condition Corrupt and its successor sends the files.
func (s *Sender) sendParts(now time.Time, v *Follower, r *round) {
	t := v.fileTransfer
	if t != r.fileTransfer || !t.sendsFiles() {
		v.continues = false
		s.releaseClaim(now, v)
		return
	}
	r.messages[len(r.messages)-1].Context, t.lacks = s.nextRound(t), r.lacks
	v.recordRound(now, r.err == nil && !r.final)
	if r.err != nil {
		if !errors.Is(r.err, raftlog.ErrNotPinned) { // else the follower holds an earlier snapshot
			s.cfg.Logger.Warn("failed to read a snapshot file for a follower", "follower", nodeOf(v.ID), "error", r.err)
		}
		s.loseRounds(now, v)
		return
	}
	for _, m := range r.messages {
		m.Index, m.LogTerm = new(uint64(t.index)), new(t.term)
		s.send(v, m)
	}
}

// nextRound returns the context of the message that ends a new round.
func (s *Sender) nextRound(t *fileTransfer) []byte {
	s.rounds++
	t.round = s.rounds
	return fileNote{round: t.round}.encode()
}

// TakeResponse handles a MsgAppResp of a file transfer, which Raft must not see, and reports
// whether m is one.
func (s *Sender) TakeResponse(now time.Time, m *pb.Message) bool {
	want, noted := parseFileNote(m)
	if noted {
		s.receiveWant(now, m, want)
	}
	return noted
}

// receiveWant ends a round, and those before it, with the follower's response to it.
func (s *Sender) receiveWant(now time.Time, m *pb.Message, want fileNote) {
	v := s.leader.Follower(m.GetFrom())
	t, at := v.fileTransfer, slices.IndexFunc(v.sentRounds, func(r sentRound) bool { return r.number == want.round })
	if !t.sendsFiles() || at < 0 || m.GetTerm() != uint64(s.leader.Position().Term) {
		return
	}
	if want.remaining > v.sentRounds[at].remaining { // it will ignore the parts after the gap
		v.continues = false
		s.releaseClaim(now, v)
	}
	s.releaseRounds(now, v, at+1)
	first := t.want.round == 0
	if (first || want.remaining < t.want.remaining) && !want.mismatch {
		v.losses = 0
		s.cfg.Budget.extend(now, v.sentRounds)
	} else if !v.InRound() {
		v.losses++
	}
	t.want, v.snapshot, v.HeardAt, v.lostAt = want, false, now, now
	t.recordDistance(now, want.remaining)
}

// PrefixBytesBehind returns the bytes of prefix files that a follower is yet to get. match is
// the last entry that it has.
func (s *Sender) PrefixBytesBehind(v *Follower, match raftid.Index) int64 {
	switch {
	case v.fileTransfer.sendsFiles():
		return max(v.fileTransfer.want.remaining, 0)
	case v.behind && match+1 < s.cfg.Log.RetainedFrom():
		m := s.cfg.Log.Prefix().Manifest()
		return m.Bytes() + m.KeyBytes()
	default:
		return 0
	}
}
