package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// restartsMax is how often retention or compaction may overtake the copy of a log before the
// attempts no longer count as progress.
const restartsMax = 8

var (
	errDeleted    = errors.New("topic was deleted")
	errNoSnapshot = unavailable(errors.New("the leader has no intact snapshot at the start of its log; if that persists, stop it and run `oncemq check-data`, and then any `oncemq accept-loss` that it suggests"))
	errOvertaken  = unavailable(errors.New("the leader deletes records faster than they are copied; " +
		"if compaction does that, set log.cleaner.threads=0 during the backup"))
	errLeaderBehind = unavailable(errors.New("the new leader has compacted less or written fewer keys than the previous one"))
)

// copier extends the copy of one log.
type copier struct {
	*run
	id          adminapi.LogID
	previous    logCopy // before this copier; its listed bytes are never changed
	log         logCopy
	node        int32    // that serves the log
	file        vfs.File // the last segment, if it is open
	restarts    int
	copiedFiles int      // prefix files and key runs
	leaderKeys  keysCopy // as of the last call of describe
}

func (r *run) newCopier(l *logCopy) *copier {
	c := &copier{run: r, previous: *l, id: adminapi.LogID{Cluster: r.next.Cluster, Topic: l.TopicID, Partition: l.Partition}}
	c.startOver()
	return c
}

// startOver discards what was copied, except the prefix files and key runs. No segment may be open.
func (c *copier) startOver() {
	c.log = c.previous
	c.log.Segments = slices.Clone(c.previous.Segments)
}

// catchUp copies what is committed now. After an error it may be called again, and continues.
func (c *copier) catchUp(ctx context.Context) error {
	r, err := c.describe(ctx)
	if err != nil {
		return err
	}
	if c.leaderKeys, err = decodeKeys(r.Keys); err != nil {
		return err
	}
	l, start := &c.log, seglog.Index(r.Start)
	if len(l.Segments) == 0 && start == 0 {
		return errNoSnapshot
	}
	if start > l.End.Index && !c.startsSegment(start) { // all that the copy has is deleted or compacted
		if err := c.beginSegment(ctx, start); err != nil {
			return err
		}
		c.restarts++
	}
	if err := c.copyUpTo(ctx, seglog.Index(r.End)); err != nil {
		return err
	}
	if l.End.Offset != batch.Offset(r.HighWatermark) {
		return fmt.Errorf("%w: entry %d ends at offset %d, but at %d in the cluster", ErrDiverged, r.End, l.End.Offset, r.HighWatermark)
	}
	// The log start offset decreases if the cluster has lost the entry that raised it.
	l.LogStart = max(l.LogStart, batch.Offset(r.LogStart))
	// Prefix and key runs come last, because the leader keeps them for this copy, but not its segments.
	if r.Prefix != nil {
		if err := c.copyPrefix(ctx, r.Prefix); err != nil {
			return err
		}
	}
	if err := c.checkNoAcceptedLoss(); err != nil {
		return err
	}
	l.Prefix = l.Prefix.from(l.LogStart)
	for len(l.Segments) > 1 && l.Segments[1].Start.Offset <= l.logNeededFrom() {
		l.Segments = l.Segments[1:]
	}
	if err := c.replaceCorruptStart(ctx, start); err != nil {
		return err
	}
	if err := c.copyKeys(ctx); err != nil {
		return err
	}
	if !l.isComplete() {
		// An earlier attempt has skipped entries that only the previous leader's prefix replaced, or has
		// copied a snapshot that needs its key runs.
		if err := c.closeSegment(); err != nil {
			return err
		}
		c.startOver()
		c.restarts++
		return errLeaderBehind
	}
	return c.repairSegments(ctx)
}

// checkNoAcceptedLoss returns ErrDiverged if the copy may lack records of the previous one because an
// operator has given them up.
//
// accept-loss raises the log start offset as retention does, and leaves gaps in a prefix as compaction
// does. What tells them apart is that it makes the term jump, like a recovery. The term still shows
// that when the entries in between are deleted, or the partition has moved. A compacted log is
// rejected even if its prefix is unchanged, because a later run would replace that.
//
// Half of the jump counts, because a recovery starts from the term of a survivor, which may have missed
// elections that the copy has seen.
func (c *copier) checkNoAcceptedLoss() error {
	was, l := &c.previous, &c.log
	mayDrop := was.records() > 0 && (l.LogStart > was.LogStart || !l.Prefix.IsZero())
	if mayDrop && l.End.Term-was.End.Term >= raftlog.ForcedTermJump/2 {
		return fmt.Errorf("%w: records were given up by accept-loss or cluster recover since the last run", ErrDiverged)
	}
	return nil
}

// describe finds the leader, and checks that its log continues the copy.
func (c *copier) describe(ctx context.Context) (adminapi.LogRange, error) {
	l := &c.log
	arguments := adminapi.DescribeLogArguments{LogID: c.id}
	if !slices.ContainsFunc(l.Prefix.Files, func(f prefix.File) bool { return c.isCorrupt(prefixFileName(l.Group, f)) }) {
		arguments.CleanPoint, arguments.TombstoneFloor = int64(l.Prefix.CleanPoint), int64(l.Prefix.Floor)
	}
	if !c.startsSegment(l.End.Index + 1) {
		arguments.Last = uint64(l.End.Index)
	}
	r, err := c.Source.DescribeLog(ctx, AnyNode, arguments)
	c.node = r.Redirect
	if err == nil && c.node != AnyNode {
		r, err = c.Source.DescribeLog(ctx, c.node, arguments)
	}
	switch {
	case err != nil:
		return r, unavailable(err)
	case r.Deleted:
		return r, errDeleted
	case r.Redirect != AnyNode:
		return r, unavailable(errors.New("the nodes disagree about the leader"))
	case seglog.Index(r.End) < l.End.Index || batch.Offset(r.HighWatermark) < l.End.Offset || r.LastChecksum != nil && *r.LastChecksum != l.LastChecksum:
		return r, fmt.Errorf("%w: the log no longer has entry %d, which ends at offset %d", ErrDiverged, l.End.Index, l.End.Offset)
	}
	return r, nil
}

// startsSegment reports whether the last segment starts with an entry.
func (c *copier) startsSegment(first seglog.Index) bool {
	n := len(c.log.Segments)
	return n > 0 && c.log.Segments[n-1].Start.Index == first-1
}

func (c *copier) read(ctx context.Context, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	return readChunks(func(skip int) (adminapi.Chunk, error) {
		a.LogID, a.Skip = c.id, skip
		return c.Source.ReadLog(ctx, c.node, a)
	})
}

// copyUpTo copies the entries up to last, and reports the progress.
func (c *copier) copyUpTo(ctx context.Context, last seglog.Index) error {
	from, reported := c.log.End.Index, int64(0)
	defer func() { c.Progress.underway.Add(-reported) }()
	for c.log.End.Index < last {
		if err := c.copyEntries(ctx, uint64(last)); err != nil {
			return err
		}
		done := int64(shares * (c.log.End.Index - from) / (last - from))
		c.Progress.underway.Add(done - reported)
		reported = done
	}
	return nil
}

// copyEntries copies the next entries, up to last at most. Where the leader has a snapshot, the copy
// starts a segment too, so that it can drop what retention and compaction delete, and a restored
// node need not replay the whole log.
func (c *copier) copyEntries(ctx context.Context, last uint64) error {
	next := c.log.End.Index + 1
	entries, err := c.read(ctx, adminapi.ReadLogArguments{From: uint64(next), To: last})
	if err != nil {
		return err
	}
	if entries.Gone {
		return errOvertaken
	}
	if entries.HasSnapshot && !c.startsSegment(next) {
		if err := c.beginSegment(ctx, next); err != nil && !errors.Is(err, errNoSnapshot) {
			return err
		}
	}
	end := c.log.End
	lastEntry, err := end.advanceOver(entries.Data)
	if err != nil {
		return err
	}
	if err := c.append(entries.Data); err != nil {
		return err
	}
	c.log.End, c.log.LastChecksum = end, adminapi.Checksum(lastEntry)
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

// beginSegment starts a segment with the leader's snapshot before entry first. If that leaves a gap,
// the earlier segments are dropped.
func (c *copier) beginSegment(ctx context.Context, first seglog.Index) error {
	encoded, err := c.read(ctx, adminapi.ReadLogArguments{From: uint64(first), Snapshot: true})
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
	if snap.KeysNeeded > c.leaderKeys.KeysEnd { // it was written after describe
		return errNoSnapshot
	}
	l, s := &c.log, segment{Start: position{snap.Index, snap.Term, snap.NextOffset}, KeysNeeded: snap.KeysNeeded}
	if snap.Index != first-1 || snap.Index == l.End.Index && s.Start != l.End {
		return fmt.Errorf("%w: the leader's snapshot is at %+v, but the backup ends at %+v", ErrDiverged, s.Start, l.End)
	}
	if err := c.closeSegment(); err != nil {
		return err
	}
	file, err := c.dir.create(c.dir.file(segmentName(l.Group, s)))
	if err != nil {
		return err
	}
	if s.Start != l.End {
		l.Segments = nil
	}
	c.file, l.Segments, l.End = file, append(l.Segments, s), s.Start
	return c.append(withLength(encoded.Data))
}

// append writes to the end of the last segment.
func (c *copier) append(b []byte) error {
	s := &c.log.Segments[len(c.log.Segments)-1]
	if c.file == nil {
		file, err := c.FS.Open(c.dir.file(segmentName(c.log.Group, *s)))
		if err != nil {
			return err
		}
		c.file = file
	}
	if _, err := c.file.WriteAt(b, s.Bytes); err != nil {
		return err
	}
	s.add(b)
	c.Progress.Bytes.Add(int64(len(b)))
	return nil
}

// closeSegment makes the open segment's content durable.
func (c *copier) closeSegment() error {
	file := c.file
	c.file = nil
	if file == nil {
		return nil
	}
	return errors.Join(file.SyncData(), file.Close())
}
