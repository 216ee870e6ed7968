package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// restartsMax is how often retention or compaction may overtake the download of a log before the
// attempts no longer count as progress.
const restartsMax = 8

var (
	errDeleted    = errors.New("topic was deleted")
	errNoSnapshot = unavailable(errors.New("the leader has no intact snapshot at the start of its log; if that persists, stop it and run `oncemq check-data`, and then any `oncemq accept-loss` that it suggests"))
	errOvertaken  = unavailable(errors.New("the leader deletes records faster than they are copied; " +
		"if compaction does that, set log.cleaner.threads=0 during the backup"))
	errLeaderBehind = unavailable(errors.New("the new leader has compacted less or written fewer keys than the previous one"))
)

// downloader extends one stored log.
type downloader struct {
	*run
	id              adminapi.LogID
	previous        storedLog // before this downloader; its listed bytes are never changed
	log             storedLog
	node            int32    // that serves the log
	file            vfs.File // the last segment, if it is open
	restarts        int
	downloadedFiles int        // prefix files and key runs
	leaderKeys      storedKeys // pinned for the last call of catchUp
}

func (r *run) newDownloader(l *storedLog) *downloader {
	d := &downloader{run: r, previous: *l, id: r.logID(l)}
	d.startOver()
	return d
}

func (r *run) logID(l *storedLog) adminapi.LogID {
	return adminapi.LogID{Cluster: r.next.Cluster, Topic: l.TopicID, Partition: l.Partition}
}

// startOver discards what was downloaded, except the prefix files and key runs. No segment may be
// open.
func (d *downloader) startOver() {
	d.log = d.previous
	d.log.Segments = slices.Clone(d.previous.Segments)
}

// catchUp downloads what is committed now. After an error it may be called again, and continues.
func (d *downloader) catchUp(ctx context.Context) error {
	r, err := d.describe(ctx)
	if err != nil {
		return err
	}
	if d.leaderKeys, err = decodeKeys(r.Keys); err != nil {
		return err
	}

	l := &d.log
	start := raftid.Index(r.Start)
	if len(l.Segments) == 0 && start == 0 {
		return errNoSnapshot
	}
	if start > l.End.Index && !d.startsSegment(start) { // all that the stored log has is deleted or compacted
		if err := d.beginSegment(ctx, start); err != nil {
			return err
		}
		d.restarts++
	}

	if err := d.downloadUpTo(ctx, raftid.Index(r.End)); err != nil {
		return err
	}
	if l.End.Offset != batch.Offset(r.HighWatermark) {
		return fmt.Errorf("%w: entry %d ends at offset %d, but at %d in the cluster", ErrDiverged, r.End, l.End.Offset, r.HighWatermark)
	}

	// The log start offset decreases if the cluster has lost the entry that raised it.
	l.LogStart = max(l.LogStart, batch.Offset(r.LogStart))

	// Prefix and key runs come last, because the leader keeps them for this download, but not its
	// segments.
	if r.Prefix != nil {
		if err := d.downloadPrefix(ctx, r.Prefix); err != nil {
			return err
		}
	}

	// The backup must not drop records that the cluster has lost, so this check comes first.
	if err := d.checkNoAcceptedLoss(); err != nil {
		return err
	}
	l.Prefix = l.Prefix.from(l.LogStart)
	for len(l.Segments) > 1 && l.Segments[1].Start.Offset <= l.logNeededFrom() {
		l.Segments = l.Segments[1:]
	}

	if err := d.replaceCorruptStart(ctx, start); err != nil {
		return err
	}
	if err := d.downloadKeys(ctx); err != nil {
		return err
	}

	if !l.isComplete() || d.hasSnapshotOfEarlierLeader() {
		// An earlier attempt has skipped entries that only the previous leader's prefix replaced,
		// or has downloaded a snapshot that needs its key runs.
		if err := d.closeSegment(); err != nil {
			return err
		}
		d.startOver()
		d.restarts++
		return errLeaderBehind
	}

	// Repairs come last, because a corrupt segment that was dropped above needs none.
	return d.repairSegments(ctx)
}

// checkNoAcceptedLoss returns ErrDiverged if the stored log may lack records of the previous one
// because an operator has given them up.
//
// accept-loss raises the log start offset as retention does, and leaves offset gaps in a prefix as
// compaction does. What tells them apart is that it makes the term jump, like a recovery. The term
// still shows that when the entries in between are deleted, or the partition has moved. A compacted
// log is rejected even if its prefix is unchanged, because a later run would replace that.
//
// Half of the jump counts, because a recovery starts from the term of a survivor, which may have
// missed elections that the stored log has seen.
func (d *downloader) checkNoAcceptedLoss() error {
	was, l := &d.previous, &d.log
	mayDrop := was.records() > 0 && (l.LogStart > was.LogStart || !l.Prefix.IsZero())
	if mayDrop && l.End.Term-was.End.Term >= raftlog.ForcedTermJump/2 {
		return fmt.Errorf("%w: records were given up by accept-loss or cluster recover since the last run", ErrDiverged)
	}
	return nil
}

// describe finds the leader, and checks that its log continues the stored log.
func (d *downloader) describe(ctx context.Context) (adminapi.LogRange, error) {
	l := &d.log
	arguments := adminapi.DescribeLogArguments{LogID: d.id}

	// The leader omits its prefix unless it is newer than the named one. So a corrupt prefix is not
	// named.
	corrupt := func(f prefix.File) bool { return d.isCorrupt(prefixFileName(l.Group, f)) }
	if !slices.ContainsFunc(l.Prefix.Files, corrupt) {
		arguments.CleanPoint = int64(l.Prefix.CleanPoint)
		arguments.TombstoneFloor = int64(l.Prefix.Floor)
	}
	if !d.startsSegment(l.End.Index + 1) {
		arguments.Last = uint64(l.End.Index)
	}

	r, node, err := d.describeAtLeader(ctx, arguments)
	if err != nil {
		return r, err
	}
	d.node = node

	shorter := raftid.Index(r.End) < l.End.Index || batch.Offset(r.HighWatermark) < l.End.Offset
	lastDiffers := r.LastChecksum != nil && *r.LastChecksum != l.LastChecksum
	if shorter || lastDiffers {
		return r, fmt.Errorf("%w: the log no longer has entry %d, which ends at offset %d", ErrDiverged, l.End.Index, l.End.Offset)
	}
	return r, nil
}

// describeAtLeader calls DescribeLog, follows its redirection, and returns the node that has served it.
func (r *run) describeAtLeader(ctx context.Context, a adminapi.DescribeLogArguments) (_ adminapi.LogRange, node int32, _ error) {
	described, err := r.Source.DescribeLog(ctx, AnyNode, a)
	node = described.Redirect
	if err == nil && node != AnyNode {
		described, err = r.Source.DescribeLog(ctx, node, a)
	}

	switch {
	case err != nil:
		err = unavailable(err)
	case described.Deleted:
		err = errDeleted
	case described.Redirect != AnyNode:
		err = unavailable(errors.New("the nodes disagree about the leader"))
	}
	return described, node, err
}

// startsSegment reports whether the last segment starts with an entry.
func (d *downloader) startsSegment(first raftid.Index) bool {
	n := len(d.log.Segments)
	return n > 0 && d.log.Segments[n-1].Start.Index == first-1
}

func (d *downloader) read(ctx context.Context, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	return readChunks(func(skip int) (adminapi.Chunk, error) {
		a.LogID = d.id
		a.Skip = skip
		return d.Source.ReadLog(ctx, d.node, a)
	})
}

// downloadUpTo downloads the entries up to last, and reports the progress.
func (d *downloader) downloadUpTo(ctx context.Context, last raftid.Index) error {
	from := d.log.End.Index
	var reported int64
	defer func() { d.Progress.underway.Add(-reported) }()

	for d.log.End.Index < last {
		if err := d.downloadEntries(ctx, uint64(last)); err != nil {
			return err
		}
		done := int64(progressSteps * (d.log.End.Index - from) / (last - from))
		d.Progress.underway.Add(done - reported)
		reported = done
	}
	return nil
}

// downloadEntries downloads the next entries, up to last at most. Where the leader has a snapshot,
// the stored log starts a segment too, so that it can drop what retention and compaction delete,
// and a restored node need not replay the whole log.
func (d *downloader) downloadEntries(ctx context.Context, last uint64) error {
	next := d.log.End.Index + 1
	entries, err := d.read(ctx, adminapi.ReadLogArguments{From: uint64(next), To: last})
	if err != nil {
		return err
	}
	if entries.Gone {
		return errOvertaken
	}

	if entries.HasSnapshot && !d.startsSegment(next) {
		if err := d.beginSegment(ctx, next); err != nil && !errors.Is(err, errNoSnapshot) {
			return err
		}
	}

	// The end moves only after the entries are checked and written, so that a retry can resume
	// there.
	end := d.log.End
	lastEntry, err := end.advanceOver(entries.Data)
	if err != nil {
		return err
	}
	if err := d.append(entries.Data); err != nil {
		return err
	}
	d.log.End = end
	d.log.LastChecksum = adminapi.Checksum(lastEntry)
	return nil
}

// advanceOver moves past encoded entries of the leader, and returns the last of them.
func (p *position) advanceOver(entries []byte) (last []byte, _ error) {
	for rest := bytes.NewReader(entries); rest.Len() > 0; {
		last = entries[len(entries)-rest.Len():]
		e, err := raftlog.ReadExported(rest)
		if err == nil {
			err = p.advance(&e)
		}
		if err != nil {
			return nil, fmt.Errorf("the leader's log does not continue the backup, or has a newer format: %w", err)
		}
	}
	return last, nil
}

// beginSegment starts a segment with the leader's snapshot before entry first. If that skips
// entries, the earlier segments are dropped.
func (d *downloader) beginSegment(ctx context.Context, first raftid.Index) error {
	encoded, err := d.read(ctx, adminapi.ReadLogArguments{From: uint64(first), Snapshot: true})
	if err != nil {
		return err
	}
	if encoded.Gone {
		return errNoSnapshot
	}

	snap, err := snapshot.Decode("of the leader", encoded.Data, sections.Schema)
	if err != nil {
		return err
	}
	if snap.KeysNeeded > d.leaderKeys.KeysEnd { // it needs runs that were pinned after it
		return errNoSnapshot
	}

	l := &d.log
	s := segment{Start: positionOf(snap), KeysNeeded: snap.KeysNeeded}
	contradictsEnd := snap.Index == l.End.Index && s.Start != l.End
	if snap.Index != first-1 || contradictsEnd {
		return fmt.Errorf("%w: the leader's snapshot is at %+v, but the backup ends at %+v", ErrDiverged, s.Start, l.End)
	}

	if err := d.closeSegment(); err != nil {
		return err
	}
	file, err := d.dir.create(d.dir.file(segmentName(l.Group, s)))
	if err != nil {
		return err
	}

	if s.Start != l.End {
		l.Segments = nil
	}
	d.file = file
	l.Segments = append(l.Segments, s)
	l.End = s.Start
	return d.append(withLength(encoded.Data))
}

// append writes to the end of the last segment.
func (d *downloader) append(b []byte) error {
	s := &d.log.Segments[len(d.log.Segments)-1]
	if d.file == nil {
		file, err := d.FS.Open(d.dir.file(segmentName(d.log.Group, *s)))
		if err != nil {
			return err
		}
		d.file = file
	}

	if _, err := d.file.WriteAt(b, s.Bytes); err != nil {
		return err
	}
	s.add(b)
	d.Progress.Bytes.Add(int64(len(b)))
	return nil
}

// closeSegment makes the open segment's content durable.
func (d *downloader) closeSegment() error {
	file := d.file
	d.file = nil
	if file == nil {
		return nil
	}
	return errors.Join(file.SyncData(), file.Close())
}
