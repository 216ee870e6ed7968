package recordio

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

const (
	// MatchDownloadsMax is the most calls of CopyMatches that may run at once. While their clients
	// read, they hold up to two ninths of the Store's memory on top of its budgets.
	MatchDownloadsMax   = 16
	downloadBufferBytes = 64 << 10
	// downloadStallMax replaces stallMax once a download has begun, since its client cannot resume.
	downloadStallMax = 30 * time.Second
)

// CopyMatches runs a whole search, and writes each match as a recordjson.Line to the writer that open
// returns. open is called once, after the first step has succeeded. The errors are those of Search
// and of the writer, and mean that matches are missing.
//
// A write may block for as long as its client likes. It holds no batch and no turn, except that the
// records that exceed a download's share of the memory take turns with each other.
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
	open func() io.Writer
	out  *bufio.Writer // nil during the first step
	// matches are kept as records, because a line can be many times as large.
	matches []*Whole
	// room is what further matches may take. large is the size of a record that alone exceeded it, or 0.
	room, large int
}

// copyStep collects the matches of one step, and then writes them.
func (d *matchDownload) copyStep(ctx context.Context) error {
	d.matches, d.room, d.large = nil, max(d.large, d.store.matchesBytes), 0
	if d.room > d.store.matchesBytes {
		waiting, cancel := context.WithTimeout(ctx, downloadStallMax)
		defer cancel()
		release, err := d.store.largeMatches.Take(waiting, d.Owner, int64(d.room))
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
	if d.out == nil {
		d.out = bufio.NewWriterSize(d.open(), downloadBufferBytes)
	}
	for _, w := range d.matches {
		w.writeLine(d.out, d.Topic)
	}
	return d.out.Flush()
}

// collect is a collector. It copies a record only if that fits.
func (d *matchDownload) collect(ctx context.Context, _ *topic, partition int32, e *entry) (keep, error) {
	w := newWhole(partition, e, 0)
	w.decodedKey = decode(ctx, d.Schemas, e.Key, schemaregistry.JSONBytesMax)
	w.decodedValue = decode(ctx, d.Schemas, e.Value, schemaregistry.JSONBytesMax)
	if err := w.unavailable(); err != nil { // any other error is part of the line
		return nil, err
	}
	return func() (kept, full bool) {
		if w.size() <= d.room {
			w.source = new(e.Clone())
			d.matches, d.room = append(d.matches, w), d.room-w.size()
			return true, false
		}
		if len(d.matches) == 0 {
			d.large = w.size()
		}
		return false, true
	}, nil
}

// writeLine is WriteJSON for the form of a recordjson.Line.
func (w *Whole) writeLine(out *bufio.Writer, topic string) {
	fmt.Fprintf(out, `{"topic":%q,"partition":%d,"offset":%d,"tstype":%q,"ts":%d`, topic, w.partition, w.offset, w.timestampType, w.source.Timestamp)
	before, after := `,"headers":[`, ""
	for name, value := range w.source.Headers() {
		writeBytes(out, before, name)
		writeBytes(out, ",", value)
		before, after = ",", "]"
	}
	writeBytes(out, after+`,"key":`, w.source.Key)
	writeBytes(out, `,"payload":`, w.source.Value)
	w.decodedKey.writeInLine(out, "decoded_key")
	w.decodedValue.writeInLine(out, "decoded_value")
	out.WriteString("}\n")
}

// writeInLine writes a field in the form of a recordjson.Decoded, unless d is nil.
func (d *Decoded) writeInLine(out *bufio.Writer, name string) {
	if d == nil {
		return
	}
	fmt.Fprintf(out, `,%q:{"schema_id":%d`, name, d.SchemaID)
	if d.Error != nil {
		writeBytes(out, `,"error":`, []byte(*d.Error))
	} else {
		fmt.Fprintf(out, `,"format":%q,"json":`, *d.Format)
		writeEscaped(out, d.JSON)
	}
	out.WriteString("}")
}
