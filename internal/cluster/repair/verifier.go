package repair

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// verifyRate is the speed of a verification in bytes per second, unless replica.catchup.rate is
// higher. A lower rate would spare only the network, which a verification does not use.
const verifyRate = 256 << 20

// Verifier reads local logs back from the disk when a move asks for that.
//
// A replica can be in sync and corrupt, because nothing has read its old records for days. So
// before a move gives up a copy, the leader has the replicas that stay read all their files; see
// raftgroup.Target.Verify. What they find is patched from the copies that are still there.
//
// The logs are read one at a time, smallest first, so that a small rebuild does not wait for all
// the moves of a balancing.
type Verifier struct {
	reader   *Reader
	view     func() *metadata.View
	settings func() *settings.Values

	mu    sync.Mutex
	queue []*storedLog  // each at most once
	added chan struct{} // capacity 1
}

// verification is the state of one log in the Verifier, whose mutex guards it.
type verification struct {
	// requested and done are revisions. The log is queued or being read while requested is higher.
	requested, done uint64
	bytes           int64 // the size of the log when it was queued
}

// NewVerifier returns a Verifier that only queues logs until Run. current returns the effective
// broker settings.
func NewVerifier(reader *Reader, view func() *metadata.View, current func() *settings.Values) *Verifier {
	return &Verifier{reader: reader, view: view, settings: current, added: make(chan struct{}, 1)}
}

// Verify reports whether a local log has been read back for a revision of its placement, with all
// its snapshots intact. Other corruption shows in Faults.Of. A log that has not been read yet is
// queued.
func (v *Verifier) Verify(group raftid.Group, revision uint64) bool {
	s := v.reader.logs.get(group)
	if s == nil || s.log == nil {
		return false
	}

	v.mu.Lock()
	state := &s.verification
	done := state.done >= revision
	if !done && state.requested == state.done {
		state.bytes = sizeOf(s.log)
		v.queue = append(v.queue, s)
		workqueue.Signal(v.added)
	}
	state.requested = max(state.requested, revision)
	v.mu.Unlock()

	return done && len(v.reader.logs.badSnapshots(s)) == 0
}

func sizeOf(log *raftlog.Log) int64 {
	manifest := log.Prefix().Manifest()
	size := manifest.Bytes() + manifest.KeyBytes()
	for _, segment := range log.Segments().Segments() {
		size += segment.Bytes
	}
	return size
}

// Run reads the queued logs until ctx ends.
func (v *Verifier) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-v.added:
		}

		for s, revision := v.next(); s != nil; s, revision = v.next() {
			v.read(ctx, s, revision)
		}
	}
}

// next takes the smallest log out of the queue, and returns it with its revision, or nil.
func (v *Verifier) next() (*storedLog, uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.queue) == 0 {
		return nil, 0
	}

	s := slices.MinFunc(v.queue, func(a, b *storedLog) int {
		return cmp.Compare(a.verification.bytes, b.verification.bytes)
	})
	v.queue = slices.DeleteFunc(v.queue, func(other *storedLog) bool { return other == s })
	return s, s.verification.requested
}

func (v *Verifier) read(ctx context.Context, s *storedLog, revision uint64) {
	r := reading{
		Reader:   v.reader,
		ctx:      ctx,
		rate:     max(verifyRate, v.settings().CatchUpRate),
		obsolete: func() bool { return v.isObsolete(s, revision) },
	}
	r.readLog(s, 0)

	v.mu.Lock()
	defer v.mu.Unlock()
	if !r.incomplete && ctx.Err() == nil {
		s.verification.done = revision
	}

	// If the read has failed or a later revision is needed, the next Verify queues the log again.
	s.verification.requested = s.verification.done
}

// isObsolete reports whether the move with a revision has ended, or was canceled or replaced.
func (v *Verifier) isObsolete(s *storedLog, revision uint64) bool {
	p, exists := v.view().Placement(s.partition())
	return !exists || p.Revision > revision || p.Revision == revision && p.Settled()
}
