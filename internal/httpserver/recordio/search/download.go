package search

import (
	"bufio"
	"context"
	"io"
	"time"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/recordclient"
)

const (
	// MatchDownloadsMax is the most calls of CopyMatches that may run at once.
	MatchDownloadsMax   = 16
	downloadBufferBytes = 64 << 10
	// downloadStallMax replaces stallMax once a download has begun, since its client cannot resume.
	downloadStallMax = 30 * time.Second
)

// CopyMatches runs a whole search, and writes each match as a recordjson.Line to the writer that
// open returns. open is called once, after the first step has succeeded. announce gets the matches
// of each step before that, and before they are written, and must not keep them. The errors are
// those of Search and of the writer, and mean that matches are missing.
//
// A write may block for as long as its client likes. It holds no batch and no turn, except that the
// records that exceed a download's allowance of memory take turns with each other.
func (r *Runner) CopyMatches(
	ctx context.Context, caller *scan.Caller, q Query, announce func([]*render.Whole), open func() io.Writer,
) (Findings, error) {
	d := matchDownload{searcher: searcher{Query: q, runner: r, caller: caller}, announce: announce, open: open}
	for d.at == nil || !d.at.finished() {
		d.awaitQuota(ctx, d.throttledUntil.Sub(d.now()))
		if err := d.copyStep(ctx); err != nil {
			return d.findings(), err
		}
	}
	return d.findings(), nil
}

// matchDownload is one call of CopyMatches.
type matchDownload struct {
	searcher
	announce func([]*render.Whole)
	open     func() io.Writer
	out      *bufio.Writer // nil during the first step
	// matches are kept as records, because a line can be many times as large.
	matches []*render.Whole
	// room is what further matches may take. large is the size of a record that alone exceeded it,
	// or 0.
	room, large int
}

// copyStep collects the matches of one step, and then writes them.
func (d *matchDownload) copyStep(ctx context.Context) error {
	d.matches = nil
	d.room = max(d.large, d.runner.matchesBytes)
	d.large = 0

	if d.room > d.runner.matchesBytes {
		waiting, cancel := context.WithTimeout(ctx, downloadStallMax)
		defer cancel()
		release, err := d.runner.largeMatches.Take(waiting, d.Owner, int64(d.room))
		if err != nil {
			return ErrSearchesBusy
		}
		defer release()
		defer func() { d.matches = nil }()
	}

	patience := downloadStallMax
	if d.out == nil {
		patience = stallMax
	}
	if err := d.advance(ctx, patience, d.collect); err != nil {
		return err
	}
	d.announce(d.matches)

	// The matches are written only after the step, so that a slow client holds no batch.
	if d.out == nil {
		d.out = bufio.NewWriterSize(d.open(), downloadBufferBytes)
	}
	for _, w := range d.matches {
		w.WriteLine(d.out, d.Topic)
	}
	return d.out.Flush()
}

// collect is a collector. It copies a record only if that fits.
func (d *matchDownload) collect(ctx context.Context, _ *recordclient.Topic, partition int32, e *recordclient.Entry) (keep, error) {
	w := render.NewWhole(partition, e, 0)
	w.Decode(ctx, d.Schemas, render.Encoded(d.Topic, &e.Record))
	if err := w.Unavailable(); err != nil { // any other error is part of the line
		return nil, err
	}

	return func() (kept, full bool) {
		if w.Size() <= d.room {
			w.Source = new(e.Clone())
			d.matches = append(d.matches, w)
			d.room -= w.Size()
			return true, false
		}
		if len(d.matches) == 0 {
			d.large = w.Size()
		}
		return false, true
	}, nil
}
