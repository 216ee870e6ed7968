package backup

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// A restored cluster skips skippedBlocksMin producer ID blocks, for those that the nodes and
// principals of the old cluster got since the backup. It skips a random number more, below
// skippedBlocksSpread, so that two restores of one backup are unlikely to meet.
const (
	skippedBlocksMin    = 100_000
	skippedBlocksSpread = 1 << 19
)

// RestoreOptions configures Restore.
type RestoreOptions struct {
	// BackupFS holds the backup in Dir, which is only read.
	BackupFS vfs.FS
	Dir      string
	// FS holds the new data directory Data. DryRun only verifies the backup, and checks that Data,
	// if it is set, is empty.
	FS     vfs.FS
	Data   string
	DryRun bool
	// SkipCorrupt restores each partition's newest run of intact files instead of failing.
	SkipCorrupt bool
	// Undelete has the deleted topics to bring back. The others are left out, and only a DryRun
	// without SkipCorrupt reads their files.
	Undelete []Undeletion
	Random   io.Reader // cryptographically secure
	Boot     [16]byte  // the machine's boot ID
	// DiskClock is that of Options.
	DiskClock func() time.Time
	Progress  *Progress
}

// Restored describes a restored cluster. `oncemq restore --json` prints it, so its field names are
// stable.
type Restored struct {
	// ClusterID is the ID of the new cluster, or null if the backup was only verified.
	ClusterID *string `json:"cluster_id"`
	Backup    Summary `json:"backup"`
	// Undeleted holds the deleted topics that --undelete brings back. The backup's totals count them,
	// and its deleted topics are only those that are left out.
	Undeleted []UndeletedTopic `json:"undeleted_topics,omitempty"`
	// HandedOver holds the topics that are restored read-only, because a planned promotion has handed
	// them over to another cluster.
	HandedOver []HandedOverTopic `json:"handed_over_topics,omitempty"`
	// Lowered are the committed offsets that were beyond the end of their log.
	Lowered []LoweredOffset `json:"lowered_offsets"`
	// Raised holds the committed offsets that pointed to skipped records at the start of a log.
	Raised []LoweredOffset `json:"raised_offsets,omitempty"`
	// Skipped holds the records that --skip-corrupt leaves out. The backup's totals do not count
	// them.
	Skipped []SkippedRecords `json:"skipped_records"`
	// ForgottenKeys holds the restored records whose idempotency keys --skip-corrupt leaves out.
	ForgottenKeys []SkippedRecords `json:"forgotten_keys,omitempty"`
	// Undecided holds the restored records that read_committed consumers lose with --skip-corrupt,
	// because the outcome of their transaction is unknown.
	Undecided []UndecidedTransaction `json:"undecided_transactions,omitempty"`
	// OlderValues holds the skipped records at the end of compacted partitions. Their keys have an
	// older value after the restore, even if they were deleted.
	OlderValues []SkippedRecords `json:"older_values,omitempty"`
	// DroppedSettings are the nodes whose own dynamic settings were not restored.
	DroppedSettings []int32 `json:"nodes_with_dropped_configs"`
	// InheritedSettings are the old nodes' settings that keep data for longer than the defaults, which
	// they replace in the new cluster.
	InheritedSettings map[string]string `json:"inherited_configs,omitempty"`
	// HasDeliveries is false below cluster version 6, where share groups resume from their start offsets.
	HasDeliveries bool `json:"-"`
}

// HandedOverTopic is a topic that was read-only when it was backed up.
type HandedOverTopic struct {
	Topic     string `json:"topic"`
	ClusterID string `json:"cluster_id"` // the cluster that it was handed over to
}

// LoweredOffset is a committed offset, or a share group's start offset, that was moved to the end of
// its log, or to its start.
type LoweredOffset struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	From      int64  `json:"from"` // the committed offset in the backup
	To        int64  `json:"to"`   // the committed offset after the restore
}

// restorer is the state of one call of Restore.
type restorer struct {
	RestoreOptions
	backup    directory
	manifest  *manifest
	state     *metadata.State
	logs      map[store.Partition]*restoredLog
	undeleted []undeletedTopic
	target    *target // nil to verify only

	mu    sync.Mutex
	moved []LoweredOffset
}

// restoredLog is one of the manifest's logs, with what RestoreOptions.SkipCorrupt has left out of
// it.
type restoredLog struct {
	*storedLog
	loss offlinelog.Loss
	keyLoss
}

func (r *restorer) log(l *storedLog) *restoredLog {
	return r.logs[store.Partition{Topic: l.Topic, Index: l.Partition}]
}

// Restore verifies a backup and writes it into an empty or missing data directory, as node 1 of a
// new cluster. After an error it removes what it wrote, and after a crash no broker starts on an
// incomplete directory. The errors include ErrInUse, ErrNewerFormat, ErrCorrupt and those of the
// file systems.
func Restore(ctx context.Context, o RestoreOptions) (result Restored, err error) {
	r := &restorer{RestoreOptions: o, backup: directory{o.BackupFS, o.Dir}}
	if err := r.backup.checkIsBackup(); err != nil {
		return result, err
	}
	if o.Data != "" {
		data := &target{fs: o.FS, dir: o.Data}
		if err := data.checkEmpty(); err != nil {
			return result, err
		}
	}

	// The lock keeps a run from removing files. A backup on read-only media cannot have one.
	if held, lockErr := lock(o.BackupFS, o.Dir); lockErr == nil {
		defer func() { err = errors.Join(err, held.Close()) }()
	} else if errors.Is(lockErr, ErrInUse) {
		return result, lockErr
	}
	if err := r.open(); err != nil {
		return result, err
	}

	result = Restored{Lowered: []LoweredOffset{}, Skipped: []SkippedRecords{}, DroppedSettings: []int32{}}
	result.HasDeliveries = r.state.View().Version() >= metadata.Version6
	o.Progress.TotalPartitions.Store(int64(len(r.manifest.Logs)))
	o.Progress.TotalBytes.Store(r.bytesToRead())
	if o.SkipCorrupt {
		if err := r.salvage(ctx, &result); err != nil {
			return result, err
		}
	}

	// The summary comes after salvage, so that its totals leave out the skipped records.
	result.Backup = r.manifest.summary()
	if len(result.Skipped) > 0 && r.manifest.hasTransactions() {
		result.Backup.TornTransactions = true
	}

	if result.InheritedSettings, err = r.inheritSettings(); err != nil {
		return result, err
	}

	if o.DryRun {
		err = r.verify(ctx)
	} else if err = r.restore(ctx); err == nil {
		result.ClusterID = new(bootstrap.FormatClusterID(r.target.cluster))
	}

	r.reportChanges(&result)
	return result, err
}

// bytesToRead returns the total for the progress.
func (r *restorer) bytesToRead() (total int64) {
	logs := r.manifest.Logs
	switch {
	case r.SkipCorrupt:
		logs = slices.Concat(logs, logs) // they are read twice
	case r.DryRun:
		logs = r.manifest.allLogs()
	}

	for _, l := range logs {
		total += l.bytes()
	}
	return total
}

// verify reads what a restore would. Without SkipCorrupt it vouches for the deleted topics too.
func (r *restorer) verify(ctx context.Context) error {
	if err := forEach(ctx, len(r.manifest.Logs), r.restoreLog); err != nil || r.SkipCorrupt {
		return err
	}
	return r.verifyDeleted(ctx)
}

// reportChanges adds the undeleted and the read-only topics, the forgotten keys, the dropped settings
// and the moved offsets to result.
func (r *restorer) reportChanges(result *Restored) {
	result.Undeleted = r.describeUndeleted()
	result.ForgottenKeys = r.forgottenKeys()

	for _, t := range r.state.View().All() {
		if to := t.HandedOverTo(); to != "" {
			result.HandedOver = append(result.HandedOver, HandedOverTopic{Topic: t.Name, ClusterID: to})
		}
	}

	for _, b := range r.state.View().Brokers() {
		if len(settings.Load(r.state.View().Settings(b.ID))) > 0 {
			result.DroppedSettings = append(result.DroppedSettings, b.ID)
		}
	}

	// The logs are restored concurrently, so r.moved has no order of its own.
	slices.SortFunc(r.moved, func(a, b LoweredOffset) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	for _, m := range r.moved {
		if m.To < m.From {
			result.Lowered = append(result.Lowered, m)
		} else {
			result.Raised = append(result.Raised, m)
		}
	}
}

// inheritSettings makes all nodes of the backup former ones, whose longer retention the new cluster
// inherits, and returns the inherited settings.
func (r *restorer) inheritSettings() (map[string]string, error) {
	view := r.state.View()
	inherited := settings.NotedExpiry(view.Settings(metadata.AllNodes))
	for _, b := range view.Brokers() {
		inherited = settings.Inherit(nil, inherited, view.Settings(b.ID))
	}
	if len(inherited) == 0 {
		return nil, nil
	}

	change := metadata.Change{Set: metadata.Settings{settings.ExpiryNote: settings.FormatExpiry(inherited)}}
	result, err := r.state.Apply(metadata.Encode(&metadata.AlterNodes{Node: metadata.AllNodes, Change: change}))
	return inherited, cmp.Or(err, result.Rejected)
}

// open reads all of the backup but the segments, prefix files and key runs.
func (r *restorer) open() (err error) {
	if r.manifest, err = r.backup.requireManifest(); err != nil {
		return err
	}
	listed := map[string]content{metadataName(r.manifest.Run): r.manifest.Metadata}
	if err := r.backup.checkSizes(listed, ignoreExcess); err != nil {
		return err
	}
	if r.state, err = r.backup.readMetadata(r.manifest); err != nil {
		return err
	}
	if err := r.undelete(); err != nil {
		return err
	}

	// With SkipCorrupt, salvage deals with the files that are missing or short.
	if err := r.backup.checkSizes(filesOf(r.manifest.Logs), ignoreExcess); err != nil && !r.SkipCorrupt {
		return err
	}

	r.logs = map[store.Partition]*restoredLog{}
	for i := range r.manifest.Logs {
		l := &r.manifest.Logs[i]
		r.logs[store.Partition{Topic: l.Topic, Index: l.Partition}] = &restoredLog{storedLog: l}
	}
	return nil
}

func (r *restorer) restore(ctx context.Context) (err error) {
	if r.target, err = openTarget(pacing.NewStepper(r.FS, r.DiskClock), r.Data); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.target.close(err != nil)) }()

	disk, err := r.target.begin(ctx, r.Random, r.Boot)
	if err != nil {
		return err
	}

	var random uint32
	if err := binary.Read(r.Random, binary.BigEndian, &random); err != nil {
		return fmt.Errorf("choose producer IDs: %w", err)
	}
	state, err := r.state.Restored(r.target.cluster, disk, skippedBlocksMin+random%skippedBlocksSpread)
	if err != nil {
		return err
	}

	// A node that joins starts with empty metadata at index 1. The log starts later, so that such a
	// node gets this snapshot.
	w := &groupWriter{target: r.target, id: seglog.Identity{Partition: -1}}
	err = w.snapshot(snapshot.Snapshot{Index: 2, Term: 2, Body: state.AppendTo(nil)})
	if err := w.finish(err); err != nil {
		return err
	}

	if err := forEach(ctx, len(r.manifest.Logs), r.restoreLog); err != nil {
		return err
	}
	return r.target.commit()
}

// restoreLog verifies and writes the manifest's log i.
func (r *restorer) restoreLog(ctx context.Context, i int) error {
	defer r.Progress.Partitions.Add(1)
	l := &r.manifest.Logs[i]
	if r.target == nil {
		return cmp.Or(r.replay(ctx, l, discard{}), r.verifyPrefix(ctx, l))
	}

	id := seglog.Identity{Group: l.Group, Topic: l.TopicID, Partition: l.Partition}
	w := &groupWriter{target: r.target, id: id, logStart: l.LogStart}
	err := r.replay(ctx, l, w)
	if err := w.finish(err); err != nil {
		return err
	}

	if err := r.restorePrefix(ctx, l, w); err != nil {
		return err
	}
	return r.settle(r.log(l), w)
}

// replay passes v the log that a partition is to have.
func (r *restorer) replay(ctx context.Context, l *storedLog, v logVisitor) error {
	if len(l.Segments) == 0 {
		t, _ := r.state.View().ByID(l.TopicID)
		floor := l.Prefix.Floor // salvage may leave only a prefix
		compaction := sections.Compaction{Floor: floor, Mark: floor, Target: l.Prefix.CleanPoint}
		return v.snapshot(snapshot.Snapshot{
			Index:      max(l.End.Index, 1),
			Term:       max(l.End.Term, 1),
			NextOffset: l.End.Offset,
			Body:       dedupe.New(t.Rules, t.ProducerIDFloor).AppendTo(nil),
			Sections:   sections.State{Compaction: compaction}.Encode(),
		})
	}

	if !l.Keys.IsZero() {
		v = &learnedKeysFilter{logVisitor: v, keysEnd: l.Keys.KeysEnd}
	}

	var commits *commitReader
	if l.Topic == metadata.OffsetsTopic {
		commits = newCommitReader(v, l, r.logs)
		v = commits
	}

	if err := r.backup.readLog(ctx, l, r.Progress, v); err != nil {
		return err
	}
	if l.LogStart > 0 { // a leader with a full disk may have had it only in a snapshot
		if err := v.entry(logStartEntry(l.LogStart, l.End.Term)); err != nil {
			return err
		}
	}
	if commits == nil {
		return nil
	}

	if err := r.recommit(commits); err != nil {
		return err
	}
	commits.advanceShares()

	// The lock also covers Random.
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.target != nil {
		if err := commits.replaceStateIDs(r.Random); err != nil {
			return err
		}
	}
	moved, err := commits.move()
	r.moved = append(r.moved, moved...)
	return err
}

func logStartEntry(offset batch.Offset, term batch.Term) seglog.Entry {
	return seglog.Entry{Kind: seglog.KindLogStart, Version: 1, Term: term, Data: binary.BigEndian.AppendUint64(nil, uint64(offset))}
}

// discard is the logVisitor of a verification.
type discard struct{}

func (discard) snapshot(snapshot.Snapshot) error { return nil }
func (discard) entry(seglog.Entry) error         { return nil }
