package backup

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/lossrules"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// UndecidedTransaction is a transaction whose records are restored, but whose marker may be in a
// corrupt file. The restored node aborts it, even if it was committed.
type UndecidedTransaction struct {
	Topic      string `json:"topic"`
	Partition  int32  `json:"partition"`
	ProducerID int64  `json:"producer_id"` // the producer whose records in the range are aborted
	From       int64  `json:"from"`        // the first offset of the range
	To         int64  `json:"to"`          // the offset after the range
}

// salvageTransactions returns the transactions that are open at the end of kept, which is what
// remains of was. Each has its marker, if the corrupt files after that end still prove it.
func (r *restorer) salvageTransactions(ctx context.Context, was, kept storedLog) ([]offlinelog.Transaction, error) {
	if len(kept.Segments) == 0 || kept.End == was.End {
		return nil, nil
	}

	tracker := &lossrules.Tracker{}
	last := storedLog{Group: kept.Group, Segments: kept.Segments[len(kept.Segments)-1:], End: kept.End}
	if err := r.backup.readLog(ctx, &last, &Progress{}, keptEntries{tracker}); err != nil {
		return nil, err
	}
	if len(tracker.Open()) == 0 {
		return nil, nil
	}

	next := kept.End.Offset
	for _, s := range was.Segments {
		if s.Start.Index >= kept.End.Index && s.Start.Offset == next {
			next = r.backup.readMarkers(ctx, was.Group, s, tracker.Lose)
		}
	}
	return tracker.Open(), context.Cause(ctx)
}

// keptEntries is the logVisitor that passes a log to a tracker.
type keptEntries struct{ tracker *lossrules.Tracker }

func (k keptEntries) snapshot(snap snapshot.Snapshot) error { return k.tracker.Load(snap) }
func (k keptEntries) entry(e seglog.Entry) error            { return k.tracker.Keep(e) }

// readMarkers visits the markers of a corrupt segment file in order, and returns the offset up to
// which it has visited all of them. A failed read only ends the search.
//
// Only batches have checksums in the file. A marker takes an offset, so none is missed as long as
// each batch starts where the previous one has ended.
func (d directory) readMarkers(ctx context.Context, group raftid.Group, s segment, visit func(seglog.Entry)) (next batch.Offset) {
	next = s.Start.Offset
	file, err := d.fs.Open(d.file(segmentName(group, s)))
	if err != nil {
		return next
	}
	defer func() { _ = file.Close() }() // it was only read

	in := bufio.NewReaderSize(io.NewSectionReader(file, 0, s.Bytes), readBufferBytes)
	var snapshotBytes uint32
	if err = binary.Read(in, binary.BigEndian, &snapshotBytes); err == nil {
		_, err = in.Discard(int(snapshotBytes))
	}

	for err == nil && ctx.Err() == nil {
		var e seglog.Entry
		if e, err = raftlog.ReadExported(in); err != nil || e.Kind != seglog.KindBatch {
			continue
		}

		h, ok := identifyBatch(&e, next)
		if !ok {
			break
		}
		if len(e.Data) == batch.MarkerSize && h.Control() {
			visit(e)
		}
		next += batch.Offset(h.LastOffsetDelta) + 1
	}
	return next
}

// identifyBatch returns the header of a batch that should start at an offset, and corrects the batch
// if it is a corrupt marker. ok is false if a marker may be hidden in or before the batch.
func identifyBatch(e *seglog.Entry, offset batch.Offset) (h batch.Header, ok bool) {
	h, ok = batch.ParseHeader(e.Data)
	if !ok || h.BaseOffset != offset {
		return h, false
	}
	if len(e.Data) != batch.MarkerSize {
		return h, h.Size == len(e.Data)
	}

	if _, err := batch.CheckCompacted(e.Data); err != nil {
		e.Data, h, ok = batch.CorrectMarker(e.Data)
	}
	return h, ok
}
