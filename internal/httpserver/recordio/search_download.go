package recordio

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

const (
	// LinesBytesMax is what a call of CopyMatches holds outside the budgets while its client reads.
	LinesBytesMax = 2 << 20
	// downloadStallMax replaces stallMax once a download has begun, since its client cannot resume.
	downloadStallMax = 30 * time.Second
)

// CopyMatches runs a whole search, and writes each match as a recordjson.Line to the writer that open
// returns. open is called once, after the first step has succeeded. The errors are those of Search
// and of the writer, and mean that matches are missing.
//
// A write may block for as long as its client likes. It holds no batch and no turn, except that lines
// above LinesBytesMax take turns with each other.
func (s *Store) CopyMatches(ctx context.Context, caller *Caller, q Search, open func() io.Writer) (Findings, error) {
	d := matchDownload{searcher: searcher{Search: q, store: s, caller: caller}, open: open}
	for d.at == nil || !d.at.finished() {
		d.awaitQuota(ctx, d.throttledUntil.Sub(s.now()))
		if err := d.copyStep(ctx); err != nil {
			return d.findings(), err
		}
	}
	return d.findings(), nil
}

// matchDownload is one call of CopyMatches.
type matchDownload struct {
	searcher
	open  func() io.Writer
	w     io.Writer // nil during the first step
	lines []byte
	// room limits lines. longLine is the length of a line that alone exceeded it, or 0.
	room, longLine int
}

// copyStep collects the lines of one step, and then writes them.
func (d *matchDownload) copyStep(ctx context.Context) error {
	d.lines, d.room, d.longLine = d.lines[:0], max(d.longLine, LinesBytesMax), 0
	if d.room > LinesBytesMax {
		waiting, cancel := context.WithTimeout(ctx, downloadStallMax)
		defer cancel()
		release, err := d.store.longLines.Take(waiting, d.Owner, int64(d.room))
		if err != nil {
			return ErrSearchesBusy
		}
		defer release()
		defer func() { d.lines = nil }()
	}
	patience := downloadStallMax
	if d.w == nil {
		patience = stallMax
	}
	if err := d.advance(ctx, patience, d.collect); err != nil {
		return err
	}
	if d.w == nil {
		d.w = d.open()
	}
	for chunk := range slices.Chunk(d.lines, chunkBytes) {
		if _, err := d.w.Write(chunk); err != nil {
			return err
		}
	}
	return nil
}

// collect is a collector.
func (d *matchDownload) collect(ctx context.Context, t *topic, partition int32, e *entry) (keep, error) {
	l := recordjson.Line{
		Topic: t.name, Partition: partition, Offset: int64(e.Offset), Key: e.Key, Payload: e.Value,
		TimestampType: recordjson.TimestampType(e.header.AppendTime() != 0), Timestamp: e.Timestamp,
	}
	for name, value := range e.Headers() {
		l.Headers = append(l.Headers, name, value)
	}
	var keyErr, valueErr error
	l.DecodedKey, keyErr = recordjson.Decode(ctx, d.Schemas, e.Key)
	l.DecodedValue, valueErr = recordjson.Decode(ctx, d.Schemas, e.Value)
	for _, err := range []error{keyErr, valueErr} { // any other error is part of the line
		if err != nil && (errors.Is(err, ctx.Err()) || errors.Is(err, schemaregistry.ErrUnavailable)) {
			return nil, err
		}
	}
	line := l.Append(nil)
	return func() (kept, full bool) {
		if len(d.lines)+len(line) <= d.room {
			d.lines = append(d.lines, line...)
			return true, false
		}
		if len(d.lines) == 0 {
			d.longLine = len(line)
		}
		return false, true
	}, nil
}
