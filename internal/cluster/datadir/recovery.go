package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// LogEnd is the position of the last entry of a log.
type LogEnd struct {
	Term  batch.Term   `json:"term"`
	Index raftid.Index `json:"index"`
}

// Compare orders logs as Raft's elections do.
func (e LogEnd) Compare(other LogEnd) int {
	return cmp.Or(cmp.Compare(e.Term, other.Term), cmp.Compare(e.Index, other.Index))
}

// EndOfLog returns the position of the last entry of an open log.
func EndOfLog(log *seglog.Log) (end LogEnd, err error) {
	end.Index = log.LastIndex()
	end.Term, err = log.Term(end.Index)
	return end, err
}

// IsForced reports whether a replica in a term has carried out f.
func IsForced(f metadata.Forced, term batch.Term) bool { return term >= f.Term+raftlog.ForcedTermJump }

// resetIntentFormat names the empty file that keeps a node from starting between forcing its
// metadata and resetting the counters. The name has the term and index at which the log ended
// before.
const resetIntentFormat = "recovering-%d-%d"

// ResetMetadata makes this node the only voter of the metadata group, whose log has the given end.
func (d *Dir) ResetMetadata(end LogEnd, lost []int32) error {
	// The reset takes several writes. While the intent exists, no start uses a half-reset log.
	intent := filepath.Join(d.Path, fmt.Sprintf(resetIntentFormat, end.Term, end.Index))
	if err := d.createResetIntent(intent); err != nil {
		return err
	}

	cfg := d.MetadataConfig()
	if err := raftlog.ForceSoleVoter(cfg, end.Term); err != nil {
		return err
	}

	// Metadata of version 1 lists no disks that could be retired, and its nodes cannot finalize it
	// without a majority. offline.RecoverMetadata has raised the identity.
	view, err := d.ReadTopics()
	if err == nil && view.Version() == metadata.Version1 {
		err = raftlog.AppendCommand(cfg, d.finalizeCommand())
	}
	if err != nil {
		return err
	}

	reset := &metadata.ResetMetadata{
		Forced: metadata.Forced{Replica: cfg.Identity.Replica, Term: end.Term, Index: end.Index},
		Lost:   lost,
	}
	if err := raftlog.AppendCommand(cfg, metadata.Encode(reset)); err != nil {
		return err
	}

	// The order goes before the intent, or the next start could carry it out a second time.
	if err := d.RemoveOrder(); err != nil {
		return err
	}
	if err := d.FS.Remove(intent); err != nil {
		return err
	}
	return d.FS.SyncDir(d.Path)
}

func (d *Dir) createResetIntent(path string) error {
	_, exists, err := d.FindResetIntent()
	if err != nil {
		return err
	}
	if !exists {
		file, err := d.FS.Create(path)
		if err != nil {
			return err
		}
		if err := errors.Join(file.SyncData(), file.Close()); err != nil {
			return err
		}
	}
	return d.FS.SyncDir(d.Path)
}

// FindResetIntent returns the position that an unfinished offline.RecoverMetadata has recorded.
func (d *Dir) FindResetIntent() (end LogEnd, found bool, _ error) {
	names, err := d.FS.List(d.Path)
	for _, name := range names {
		if _, err := fmt.Sscanf(name, resetIntentFormat, &end.Term, &end.Index); err == nil {
			return end, true, nil
		}
	}
	return LogEnd{}, false, err
}

// CheckResetFinished fails if offline.RecoverMetadata was interrupted.
func (d *Dir) CheckResetFinished() error {
	_, found, err := d.FindResetIntent()
	if found {
		return fmt.Errorf("%w: `oncemq cluster recover --data %s` was interrupted; run it again", ErrCorrupt, d.Path)
	}
	return err
}

// Two survivors that each made themselves the only metadata voter would issue the same producer
// IDs. A stopped node cannot know what was done on the others, so offline.RecoverMetadata only
// leaves an order in its directory if there are any. At its next start the node asks all other
// survivors, and carries the order out if identityrules.Ordered lets it.

const (
	orderName     = "recovery"
	orderBytesMax = 64 << 10
)

// RecoveryOrder is the content of the order file.
type RecoveryOrder struct {
	// End is that of the metadata log, which is not opened while the order exists.
	End    LogEnd  `json:"end"`
	Lost   []int32 `json:"lost"`
	Others []int32 `json:"others"`
}

// OrderPath returns the path of the order file.
func (d *Dir) OrderPath() string { return filepath.Join(d.Path, orderName) }

// WriteOrder stores an order durably, in place of any other.
func (d *Dir) WriteOrder(o RecoveryOrder) error {
	if err := writeChecked(d.FS, d.OrderPath(), o); err != nil {
		return err
	}
	return d.FS.SyncDir(d.Path)
}

// ReadOrder returns the order, or fs.ErrNotExist if there is none.
func (d *Dir) ReadOrder() (o RecoveryOrder, err error) {
	err = readChecked(d.FS, d.OrderPath(), orderBytesMax, &o)
	return o, err
}

// RemoveOrder removes the order durably, if there is one.
func (d *Dir) RemoveOrder() error {
	if err := d.FS.Remove(d.OrderPath()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return d.FS.SyncDir(d.Path)
}

// A survivor that has lost committed metadata votes for no other that lacks it too, which a stopped
// node cannot know. If its order is canceled in favor of a survivor with a longer log, that one
// would count its vote and refuse the recovery. So it names itself in its questions about the
// order, and the others record that in a referral.

const referralName = "referral"

// referral is the content of the referral file. An election changes End, and so voids it.
type referral struct {
	End  LogEnd `json:"end"`  // of the local metadata log
	From int32  `json:"from"` // the node that has lost entries
}

// Referrer returns the request of peercall.MetadataEnd: this node's ID if its metadata log, which
// has the given end, lacks committed entries, and otherwise 0.
func (d *Dir) Referrer(end LogEnd) int32 {
	if recorded, _ := d.State.Group(MetadataGroup); recorded.Doubt.Missing > end.Index {
		return d.NodeID()
	}
	return 0
}

// ReferredBy returns the node of the referral for a metadata log with the given end, or 0.
func (d *Dir) ReferredBy(end LogEnd) int32 {
	var r referral
	if readChecked(d.FS, filepath.Join(d.Path, referralName), orderBytesMax, &r) != nil || r.End != end {
		return 0
	}
	return r.From
}

// WriteReferral records that a node has lost entries, while the local metadata log has the given
// end.
func (d *Dir) WriteReferral(end LogEnd, from int32) error {
	return writeChecked(d.FS, filepath.Join(d.Path, referralName), referral{end, from})
}
