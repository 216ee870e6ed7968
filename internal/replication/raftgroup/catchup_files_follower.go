package raftgroup

import (
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// downloadRetry is how long a follower asks for nothing after a failed write.
const downloadRetry = time.Second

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

// queuedBytes returns the bytes of the parts that are not written yet. d may be nil.
func (d *download) queuedBytes() int64 {
	if d == nil {
		return 0
	}
	return int64(d.partBytes)
}

// holdSnapshot reports whether a valid MsgSnap is kept from Raft, because it has a prefix and Raft
// might install it.
func (c *Core) holdSnapshot(now time.Time, m *pb.Message, note fileNote) bool {
	b, _ := c.decodeSnapshot(m.GetSnapshot())
	status := c.node.BasicStatus()
	if len(b.Manifest) == 0 || m.GetTerm() < status.GetTerm() || uint64(b.Index) <= status.GetCommit() {
		return false
	}
	if c.download == nil {
		c.download = &download{progressAt: now}
	}
	// During an install the message is dropped. Raft rejects the leader's question, which brings it
	// back.
	if d := c.download; !d.stepped {
		d.held, d.index, d.begin, d.round = m, b.Index, b.Manifest, note.round
		d.ended, d.mismatch = false, false
		for i := range d.parts {
			d.parts[i].round = 0
		}
	}
	return true
}

// receivePart takes a file part or the leader's question, and reports whether Raft is not to see m.
func (c *Core) receivePart(now time.Time, m *pb.Message, note fileNote) bool {
	d, isPart := c.download, len(m.GetEntries()) > 0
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
	if d.partBytes+len(data) <= c.catchUp.budget.window+maxMessageBytes && c.hasSpaceFor(now, d.index, len(data)) {
		d.parts, d.partBytes = append(d.parts, receivedPart{FilePart: note.part, data: data}), d.partBytes+len(data)
	}
	return true
}

// hasSpaceFor reports whether this follower may write bytes for the snapshot at index. The leader
// sends a rejected part again.
func (c *Core) hasSpaceFor(now time.Time, index raftid.Index, bytes int) bool {
	if c.diskFull() {
		return c.mayTake(now, index, bytes)
	}
	return c.space.admitPart == nil || c.space.admitPart(bytes)
}

// advanceDownload takes the next step of a download. Raft must have no output left. It reports
// whether Raft may have some now.
func (c *Core) advanceDownload(now time.Time) (acted bool, err error) {
	d := c.download
	if d.held != nil && d.held.GetTerm() < uint64(c.term) {
		d.held, d.begin = nil, nil
	}
	switch {
	case d.busy || d.stepped && c.incoming != nil:
	case d.ended:
		c.download = nil
	case d.stepped || c.applied >= d.index || now.Sub(d.progressAt) >= transferTimeout:
		c.endDownload(now)
	case d.held == nil && c.diskFull():
		// The download may be the only reason why this follower refuses the next leader's entries.
		c.endDownload(now)
	case d.held == nil:
		d.parts, d.partBytes = nil, 0
	case now.Before(d.retryAt):
	case d.begin == nil && d.missing.Bytes > 0 && d.round > 0 && (!c.diskFull() || c.space.follower.needs(now, d.index)):
		c.sendWant()
		return true, nil
	case d.begin != nil || len(d.parts) > 0:
		c.writeParts()
	case d.missing.Bytes == 0:
		m := d.held
		d.held, d.stepped = nil, true
		c.includeSelf(m)
		return true, c.storage.guard(func() error { return c.node.Step(m) })
	}
	return false, nil
}

// sendWant responds to the leader's question.
func (c *Core) sendWant() {
	d := c.download
	want := fileNote{
		round: d.round, mismatch: d.mismatch, part: d.missing.Next, remaining: d.missing.Bytes, window: int64(c.catchUp.budget.window),
	}
	c.out = append(c.out, &pb.Message{
		Type: pb.MsgAppResp.Enum(), From: new(uint64(c.id)), To: new(d.held.GetFrom()), Term: new(d.held.GetTerm()),
		Reject: new(true), Context: want.encode(),
	})
	d.round = 0
}

// writeParts starts a job that begins the download of a new manifest and writes the queued parts of
// one round. A failure keeps the complete files, and the leader sends the rest again.
func (c *Core) writeParts() {
	d, log := c.download, c.log
	held, begin, parts := d.held, d.begin, d.parts
	d.busy, d.begin, d.parts = true, nil, nil
	if at := slices.IndexFunc(parts, func(p receivedPart) bool { return p.round > 0 }); at >= 0 {
		parts, d.parts, d.round = parts[:at+1], slices.Clone(parts[at+1:]), parts[at].round
	}
	c.catchUp.background(func() task {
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
				c.downloadFailed(now, err)
			}
		}
	})
}

func (c *Core) downloadFailed(now time.Time, err error) {
	d := c.download
	d.retryAt, d.mismatch = now.Add(downloadRetry), errors.Is(err, prefix.ErrMismatch)
	c.catchUp.jobFailed(err)
	if suppressed, ok := c.catchUp.lossLog.Allow(now); ok {
		c.logger.Warn("failed to store a snapshot file from the leader; will retry", "error", err, "suppressed", suppressed)
	}
}

// endDownload starts a job that removes the received files, unless they were installed.
func (c *Core) endDownload(now time.Time) {
	d, log := c.download, c.log
	*d = download{busy: true, ended: true, progressAt: now}
	c.catchUp.background(func() task {
		log.EndDownload()
		return func(time.Time) { d.busy = false }
	})
}
