package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// roundsMax limits how often a run returns for partitions that were created meanwhile.
const roundsMax = 3

// Options configures Run. All fields but SkipUnavailable and DiskClock are required.
type Options struct {
	FS     vfs.FS
	Dir    string
	Source Source
	// Timeout is how long a partition or the metadata may be unavailable.
	Timeout time.Duration
	// SkipUnavailable keeps the stored log of such a partition instead of failing, and then
	// gives up the atomicity of transactions.
	SkipUnavailable bool
	Now             func() time.Time
	After           func(time.Duration) <-chan time.Time
	// DiskClock times the syncs, so that the steps in which files are written suit the disk. Without
	// it, all steps have the smallest size.
	DiskClock func() time.Time
	Progress  *Progress
}

// run is the state of one call of Run.
type run struct {
	Options
	dir      directory
	previous *manifest // nil in the first run
	next     manifest
	logs     map[raftid.Group]storedLog
	view     *metadata.View // the metadata that next lists
	timeout  atomic.Int64   // a time.Duration
	skipped  atomic.Bool    // a partition was unavailable
	// shares is the result of the last exportShares.
	shares map[raftid.Group]exportedShares
	// prefixFiles has the names of the complete prefix files and key runs in the directory.
	prefixFiles sync.Map
	// corrupt has the names of the files that verify has found corrupt, and whether each is repaired.
	corrupt sync.Map
}

// Run creates a backup in o.Dir, or brings the one there up to date. After an error or a crash, the
// directory holds the previous backup, or the new one if that was complete. The errors include
// ErrInUse, ErrNewerFormat, ErrCorrupt, ErrDiverged, ErrUnavailable and those of the file system.
func Run(ctx context.Context, o Options) (_ Summary, err error) {
	o.FS = pacing.NewStepper(o.FS, o.DiskClock)
	d := directory{o.FS, o.Dir}
	if err := d.checkOwn(); err != nil {
		return Summary{}, err
	}
	if err := o.FS.MkdirAll(d.join(filesName)); err != nil {
		return Summary{}, err
	}

	held, err := lock(o.FS, o.Dir)
	if err != nil {
		return Summary{}, err
	}
	defer func() { err = errors.Join(err, held.Close()) }()

	previous, err := d.readManifest()
	if err == nil && previous == nil {
		err = d.markFirstRun()
	} else if err == nil {
		err = d.checkDeletedSizes(previous.Deleted)
	}
	if err == nil { // a killed run may not have synced the manifest's name, on which sweep relies
		err = vfs.SyncDirAndParents(o.FS, o.Dir)
	}
	if err == nil {
		err = d.sweep(previous)
	}
	if err != nil {
		return Summary{}, err
	}

	// Verification comes first, so that this run downloads the corrupt files again.
	r := newRun(o, previous)
	if previous != nil {
		err = r.verify(ctx, previous)
	}
	if err == nil {
		err = r.stage(ctx)
	}
	if err != nil {
		return Summary{}, errors.Join(err, d.sweep(previous))
	}

	// The previous manifest lists the obsolete files, so they go only once it is replaced.
	if err := d.commit(); err != nil {
		return Summary{}, err
	}
	if err := d.sweep(&r.next); err != nil {
		return Summary{}, fmt.Errorf("the backup is complete, but its obsolete files were not removed: %w", err)
	}

	s := r.next.summary()
	s.DroppedTopics = []string{}
	s.CorruptFiles = r.corruptFiles()
	return s, nil
}

func newRun(o Options, previous *manifest) *run {
	r := &run{Options: o, dir: directory{o.FS, o.Dir}, previous: previous, logs: map[raftid.Group]storedLog{}}
	r.next = manifest{Run: 1, Started: o.Now().UTC()}
	r.timeout.Store(int64(o.Timeout))
	if previous == nil {
		return r
	}

	r.next.Cluster = previous.Cluster
	r.next.Run = previous.Run + 1
	r.next.Deleted = slices.Clone(previous.Deleted)
	for _, l := range previous.Logs {
		r.logs[l.Group] = l
		for _, f := range l.immutableFiles() {
			r.prefixFiles.Store(prefixFileName(l.Group, f), true)
		}
	}
	return r
}

// stage downloads the cluster and stages the manifest.
func (r *run) stage(ctx context.Context) error {
	body, err := r.downloadCluster(ctx)
	if err != nil {
		return err
	}
	if err := r.finishDeleted(ctx); err != nil {
		return err
	}

	r.next.Format = r.next.lowestFormat()
	return r.dir.stage(&r.next, body)
}

// downloadCluster brings the next manifest up to date, and returns the metadata.
func (r *run) downloadCluster(ctx context.Context) ([]byte, error) {
	for attempt := 1; ; attempt++ {
		body, err := r.downloadLogs(ctx)
		if err != nil || !r.next.hasTransactions() {
			return body, err
		}

		// A cut reads the metadata again and changes r.next, so the manifest is saved before it.
		uncut := r.next
		uncut.Torn = true
		if r.SkipUnavailable && r.skipped.Load() {
			r.next = uncut
			return body, nil
		}

		switch cutBody, err := r.cut(ctx); {
		case err == nil:
			return cutBody, nil
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case !errors.Is(err, ErrUnavailable):
			return nil, err
		case attempt < cutAttempts:
		case r.SkipUnavailable:
			r.next = uncut
			return body, nil
		default:
			return nil, fmt.Errorf("keep transactions whole: %w", err)
		}

		select {
		case <-ctx.Done():
		case <-r.After(time.Duration(attempt) * time.Second): // a coordinator may be failing over
		}
	}
}

// downloadLogs brings all stored logs up to date in the phases of phaseOrder, and returns the
// metadata.
func (r *run) downloadLogs(ctx context.Context) ([]byte, error) {
	visited := map[raftid.Group]bool{}
	for round := 0; ; round++ {
		body, err := r.readMetadata(ctx)
		if err != nil {
			return nil, err
		}

		// Once a phase has a new partition, all later phases are repeated to keep their order.
		var phases [len(phaseOrder)][]storedLog
		due := 0
		for phase, order := range phaseOrder {
			for _, l := range r.next.Logs {
				if l.order() == order && (!visited[l.Group] || due > 0) {
					phases[phase] = append(phases[phase], l)
				}
			}
			due += len(phases[phase])
		}
		if due == 0 || round == roundsMax {
			return body, nil
		}

		r.Progress.TotalPartitions.Add(int64(due))
		for phase, logs := range phases {
			update := func(ctx context.Context, i int) error { return r.update(ctx, &logs[i]) }
			if err := forEach(ctx, len(logs), update); err != nil {
				return nil, err
			}
			for _, l := range logs {
				r.logs[l.Group] = l
				visited[l.Group] = true
			}

			// All later phases are due, so none of their logs is older than these positions.
			if phaseOrder[phase] == metadata.BackupFirst && len(logs) > 0 {
				if err := r.exportShares(ctx, slices.Concat(phases[phase+1:]...)); err != nil {
					return nil, err
				}
			}
		}
	}
}

// phaseOrder has the phases of a backup. The table of internal topics gives their reasons.
var phaseOrder = [...]metadata.BackupOrder{metadata.BackupFirst, metadata.BackupOrdinary, metadata.BackupLast}

// order returns when the log is downloaded.
func (l *storedLog) order() metadata.BackupOrder { return metadata.TraitsOf(l.Topic).Backup }

// readMetadata returns the cluster's metadata, and lists its partitions in the next manifest.
func (r *run) readMetadata(ctx context.Context) ([]byte, error) {
	var whole adminapi.Chunk
	r.timeout.Store(int64(r.Timeout))
	err := r.retry(ctx, func() (_ bool, err error) {
		whole, err = readChunks(func(skip int) (adminapi.Chunk, error) {
			return r.Source.ReadMetadata(ctx, adminapi.ReadMetadataArguments{Skip: skip})
		})
		return false, err
	})
	if err != nil {
		return nil, fmt.Errorf("read the metadata: %w", err)
	}

	state, err := metadata.Parse(whole.Data)
	if errors.Is(err, metadata.ErrNewerVersion) {
		return nil, fmt.Errorf("%w: %w", ErrNewerFormat, err)
	} else if err != nil {
		return nil, fmt.Errorf("decode the metadata: %w", err)
	}

	cluster, _ := state.View().Cluster()
	if r.next.Cluster != (metadata.ID{}) && r.next.Cluster != cluster {
		return nil, fmt.Errorf("the directory holds a backup of cluster %s, but the brokers belong to cluster %s: use another directory",
			bootstrap.FormatClusterID(r.next.Cluster), bootstrap.FormatClusterID(cluster))
	}
	r.next.Cluster = cluster
	return whole.Data, r.listLogs(state.View())
}

func (r *run) listLogs(view *metadata.View) error {
	// A log may leave the metadata only if its topic was deleted. Otherwise the cluster has lost it.
	for _, l := range r.logs {
		t, ok := view.ByID(l.TopicID)
		kept := ok && int(l.Partition) < len(t.Partitions) && t.Partitions[l.Partition].Group == uint64(l.Group)
		deleted := !ok && view.GroupDeleted(uint64(l.Group))
		if !kept && !deleted {
			return fmt.Errorf("%w: %s was not deleted, but is missing", ErrDiverged, &l)
		}
	}

	if err := r.keepDeleted(view); err != nil {
		return err
	}

	r.view = view
	r.next.Logs = nil
	for _, t := range view.All() {
		r.next.Logs = append(r.next.Logs, r.logsOf(t)...)
	}
	return nil
}

// logsOf returns a stored log for each partition of a topic. It is empty if no run has copied it.
func (r *run) logsOf(t *metadata.Topic) (logs []storedLog) {
	for i, p := range t.Partitions {
		l := r.logs[raftid.Group(p.Group)]
		l.Group = raftid.Group(p.Group)
		l.Topic = t.Name
		l.TopicID = t.ID
		l.Partition = int32(i)
		if l.order() == metadata.BackupNever { // an empty log is never stale
			l.AsOf = r.next.Started
		}
		logs = append(logs, l)
	}
	return logs
}

// update brings a stored log up to date. It leaves l as it is if the topic was deleted or the
// partition is skipped.
func (r *run) update(ctx context.Context, l *storedLog) error {
	defer r.Progress.Partitions.Add(1)

	d := r.newDownloader(l)
	shares := r.shares[l.Group]
	err := shares.err
	if err == nil {
		err = r.retry(ctx, func() (bool, error) {
			end := d.log.End
			files := d.downloadedFiles
			err := d.catchUp(ctx)

			advanced := d.log.End != end || d.downloadedFiles > files
			return advanced && d.restarts <= restartsMax, err
		})
	}
	if closeErr := d.closeSegment(); closeErr != nil {
		err = closeErr
	}

	// A partition with a corrupt file cannot be skipped, because its stored log is not intact.
	if err == nil {
		err = r.checkRepaired(&d.log, nil)
	} else if errors.Is(err, ErrUnavailable) || errors.Is(err, errNotInCluster) {
		err = cmp.Or(r.checkRepaired(l, err), err)
	}

	switch {
	case errors.Is(err, errDeleted), r.skip(err):
	case err != nil:
		return fmt.Errorf("copy %s: %w", l, err)
	default:
		*l = d.log
		l.AsOf = r.next.Started
		l.Shares = shares.positions
	}
	return nil
}

// skip reports whether the run goes on without a partition that has failed with err, and notes that.
func (r *run) skip(err error) bool {
	if !errors.Is(err, ErrUnavailable) || !r.SkipUnavailable || errors.Is(err, ErrCorrupt) {
		return false
	}

	r.skipped.Store(true)
	r.timeout.Store(0) // the other partitions have had as long to recover
	return true
}

// Progress counts the work of a run. Any goroutine may read it. The totals may grow, and
// TotalBytes is 0 if it is unknown.
type Progress struct {
	Partitions, TotalPartitions atomic.Int64
	Bytes, TotalBytes           atomic.Int64
	// underway is how much is done of the partitions that are being downloaded, in progressSteps.
	underway atomic.Int64
}

// progressSteps is the number of steps in which the download of one partition counts as progress.
const progressSteps = 1000

// Part estimates how much of the work is done, from 0 to 1.
func (p *Progress) Part() float64 {
	if total := p.TotalBytes.Load(); total > 0 {
		return min(float64(p.Bytes.Load())/float64(total), 1)
	}

	done := progressSteps*p.Partitions.Load() + p.underway.Load()
	total := progressSteps * max(p.TotalPartitions.Load(), 1)
	return min(float64(done)/float64(total), 1)
}

// workers is the number of partitions that are downloaded at once. Each holds about 2 MiB, or twice
// its largest batch or snapshot.
const workers = 8

// forEach calls do for 0 to n-1 on several goroutines. The first error cancels the rest.
func forEach(ctx context.Context, n int, do func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var group sync.WaitGroup
	var started atomic.Int64
	for range min(n, workers) {
		group.Go(func() {
			for {
				i := int(started.Add(1)) - 1
				if i >= n || ctx.Err() != nil {
					return
				}
				if err := do(ctx, i); err != nil {
					cancel(err)
				}
			}
		})
	}
	group.Wait()
	return context.Cause(ctx)
}
