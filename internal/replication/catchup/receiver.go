package catchup

import (
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// downloadRetry is how long a follower asks for nothing after a failed write.
const downloadRetry = time.Second

// Receiver is a follower's side of a snapshot with files. The loop goroutine owns it.
type Receiver struct {
	cfg      Config
	replica  Recipient
	download *download // nil unless files are being received
	lossLog  loglimit.Limiter
}

// NewReceiver returns the Receiver of a replica.
func NewReceiver(cfg Config, replica Recipient) *Receiver {
	return &Receiver{cfg: cfg, replica: replica, lossLog: loglimit.Limiter{Interval: warnInterval}}
}

// Active reports whether files are being received.
func (r *Receiver) Active() bool { return r.download != nil }

// Writing reports whether a job writes or removes files.
func (r *Receiver) Writing() bool { return r.download != nil && r.download.busy }

// download is a follower's state while it gets the prefix files of a snapshot. Background jobs
// write them, one at a time. The files outlast the snapshot's leader, since the next one may have
// the same.
type download struct {
	// held is the MsgSnap that waits for the files. It is nil once its term is over or Raft has it.
	held  *pb.Message
	index raftid.Index // of the latest snapshot
	// begin is the manifest of held until a job has taken it.
	begin []byte

	parts      []receivedPart
	partBytes  int // of parts, and of those that are being written
	busy       bool
	missing    raftlog.Missing // as of the last job
	mismatch   bool
	retryAt    time.Time
	progressAt time.Time

	// round is that of the leader's question, until it is answered; else 0. No queued part precedes
	// that question.
	round uint64
	// stepped is set once Raft has the snapshot, and ended once the files are released.
	stepped, ended bool
}

type receivedPart struct {
	raftlog.FilePart
	data  []byte
	round uint64 // of the question that follows the part, or 0
}

// QueuedBytes returns the bytes of the parts that are not written yet.
func (r *Receiver) QueuedBytes() int64 {
	if r.download == nil {
		return 0
	}
	return int64(r.download.partBytes)
}

// Hold keeps a valid MsgSnap, whose snapshot b has a manifest, until its files have arrived.
func (r *Receiver) Hold(now time.Time, m *pb.Message, b snapshot.Snapshot) {
	note, _ := parseFileNote(m)
	if r.download == nil {
		r.download = &download{progressAt: now}
	}
	// During an install the message is dropped. Raft rejects the leader's question, which brings it
	// back.
	if d := r.download; !d.stepped {
		d.held, d.index, d.begin, d.round = m, b.Index, b.Manifest, note.round
		d.ended, d.mismatch = false, false
		for i := range d.parts {
			d.parts[i].round = 0
		}
	}
}

// TakeAppend handles a MsgApp with a file part or the leader's question, and reports whether Raft
// is not to see m.
func (r *Receiver) TakeAppend(now time.Time, m *pb.Message) bool {
	note, noted := parseFileNote(m)
	if !noted {
		return false
	}

	d, isPart := r.download, len(m.GetEntries()) > 0
	if d == nil || d.held == nil || d.held.GetTerm() != m.GetTerm() || uint64(d.index) != m.GetIndex() {
		return isPart
	}
	if !isPart {
		if len(d.parts) == 0 {
			d.round = note.round
		} else {
			d.parts[len(d.parts)-1].round = note.round
		}
		return true
	}
	data := m.GetEntries()[0].GetData()
	if d.partBytes+len(data) <= r.cfg.Budget.window+MaxMessageBytes && r.replica.ClaimSpace(now, d.index, len(data)) {
		d.parts, d.partBytes = append(d.parts, receivedPart{FilePart: note.part, data: data}), d.partBytes+len(data)
	}
	return true
}

// Advance takes the next step of a download. Raft must have no output left. It reports whether
// there may be some now. complete, if not nil, is the MsgSnap that Raft must now see.
func (r *Receiver) Advance(now time.Time) (complete *pb.Message, acted bool) {
	d := r.download
	if d == nil {
		return nil, false
	}

	at := r.replica.Position()
	if d.held != nil && d.held.GetTerm() < uint64(at.Term) {
		d.held, d.begin = nil, nil
	}
	switch {
	case d.busy || d.stepped && r.replica.Installing():
	case d.ended:
		r.download = nil
	case d.stepped || at.Applied >= d.index || now.Sub(d.progressAt) >= transferTimeout:
		r.endDownload(now)
	case d.held == nil && r.replica.DiskFull():
		// The download may be the only reason why this follower refuses the next leader's entries.
		r.endDownload(now)
	case d.held == nil:
		d.parts, d.partBytes = nil, 0
	case now.Before(d.retryAt):
	case d.begin == nil && d.missing.Bytes > 0 && d.round > 0 && (!r.replica.DiskFull() || r.replica.Needed(now, d.index)):
		r.sendWant()
		return nil, true
	case d.begin != nil || len(d.parts) > 0:
		r.writeParts()
	case d.missing.Bytes == 0:
		m := d.held
		d.held, d.stepped = nil, true
		return m, true
	}
	return nil, false
}

// sendWant responds to the leader's question.
func (r *Receiver) sendWant() {
	d := r.download
	want := fileNote{
		round: d.round, mismatch: d.mismatch, part: d.missing.Next, remaining: d.missing.Bytes, window: int64(r.cfg.Budget.window),
	}
	r.replica.Send(&pb.Message{
		Type: pb.MsgAppResp.Enum(), From: new(r.cfg.ID), To: new(d.held.GetFrom()), Term: new(d.held.GetTerm()),
		Reject: new(true), Context: want.encode(),
	})
	d.round = 0
}

// writeParts starts a job that begins the download of a new manifest and writes the queued parts of
// one round. A failure keeps the complete files, and the leader sends the rest again.
func (r *Receiver) writeParts() {
	d, log := r.download, r.cfg.Log
	held, begin, parts := d.held, d.begin, d.parts
	d.busy, d.begin, d.parts = true, nil, nil
	if at := slices.IndexFunc(parts, func(p receivedPart) bool { return p.round > 0 }); at >= 0 {
		parts, d.parts, d.round = parts[:at+1], slices.Clone(parts[at+1:]), parts[at].round
	}
	r.cfg.Jobs.Run(func() task {
		var err error
		if begin != nil {
			err = log.BeginDownload(begin)
		}
		begun, bytes := err == nil, 0
		for _, part := range parts {
			if bytes += len(part.data); err == nil {
				err = log.WriteDownload(part.FilePart, part.data)
			}
		}
		missing := log.MissingFiles()
		return func(now time.Time) {
			if !begun && d.held == held {
				d.begin = begin
			}
			if missing.Bytes < d.missing.Bytes {
				d.progressAt, d.mismatch = now, false
			}
			d.busy, d.missing, d.partBytes = false, missing, d.partBytes-bytes
			if err != nil {
				r.downloadFailed(now, err)
			}
		}
	})
}

func (r *Receiver) downloadFailed(now time.Time, err error) {
	d := r.download
	d.retryAt, d.mismatch = now.Add(downloadRetry), errors.Is(err, prefix.ErrMismatch)
	r.cfg.Jobs.Failed(err)
	if suppressed, ok := r.lossLog.Allow(now); ok {
		r.cfg.Logger.Warn("failed to store a snapshot file from the leader; will retry", "error", err, "suppressed", suppressed)
	}
}

// endDownload starts a job that removes the received files, unless they were installed.
func (r *Receiver) endDownload(now time.Time) {
	d, log := r.download, r.cfg.Log
	*d = download{busy: true, ended: true, progressAt: now}
	r.cfg.Jobs.Run(func() task {
		log.EndDownload()
		return func(time.Time) { d.busy = false }
	})
}
