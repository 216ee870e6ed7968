package produce

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// jsonGrowth is the maximum factor by which JSON escaping expands a record.
const jsonGrowth = 6

// checkFile parses a regular file to its end and rewinds it. A run that stops at an invalid line
// invites a second run with the corrected file, which would store the earlier lines twice.
func (p *produceRun) checkFile(in io.Reader) error {
	file, ok := in.(io.Seeker)
	if !ok || p.inBytes == 0 {
		return nil
	}
	start, err := file.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil // each line is checked again before it is sent
	}
	defer p.reporter.Watch(func(took time.Duration) string {
		return "checking the input" + cmdutil.FormatProgress(p.read.Load(), p.inBytes, took)
	})()
	err = p.scan(in, func(*kgo.Record) error { return nil })
	if errors.Is(err, cmdutil.ErrInterrupted) {
		err = cmdutil.ErrInterrupted // the line number is of no use
	}
	if err == nil {
		_, err = file.Seek(start, io.SeekStart)
	}
	if err != nil {
		return fmt.Errorf("%w; nothing was sent", err)
	}
	return nil
}

// scan calls visit with the record of each line of in, and sets p.line to each line that it has
// finished. It stops at the first error, which names the line.
func (p *produceRun) scan(in io.Reader, visit func(*kgo.Record) error) error {
	p.read.Store(0)
	p.line = p.o.skipLines
	in = countingReader{in, &p.read}
	limit := p.sizeLimit
	lines := &recordfmt.Splitter{Delimiter: p.o.delimiter, CRLF: p.o.text, Skip: p.o.skipLines, Max: limit.Bytes}
	if p.o.text {
		in = textfile.NewReader(in)
	}
	if p.o.input.JSON {
		lines.Max *= jsonGrowth
	}
	lines.TooLong = func() error {
		return fmt.Errorf("exceeds the maximum record size of %d bytes (%s)", limit.Bytes, limit.Name)
	}
	lines.Line = func(line []byte) error {
		record, err := p.parse(line)
		if record != nil {
			err = visit(record)
		}
		if err == nil {
			p.line++
		}
		return err
	}
	err := cmdutil.ReadBlocks(p.stop, in, lines.Write)
	if err == nil && p.inBytes == 0 {
		err = p.stop.Err() // Ctrl-C also ends the writer of a pipe, perhaps within a line
	}
	if err == nil {
		err = lines.End()
	}
	return p.scanError(err, lines.Skip)
}

// scanError adds the position to the error that ended a scan. unskipped is the number of lines that
// were still to be skipped.
func (p *produceRun) scanError(err error, unskipped int64) error {
	switch {
	case err == nil && unskipped > 0:
		return fmt.Errorf("cannot start at line %d: the input has only %s", p.o.skipLines+1, humanize.Count(p.line-unskipped, "line"))
	case err == nil:
		return nil
	case p.stop.Err() != nil && errors.Is(err, context.Canceled):
		return fmt.Errorf("%w after line %d", cmdutil.ErrInterrupted, p.line)
	case p.o.input.JSON: // the advice below does not apply
	case errors.Is(err, recordfmt.ErrCRLineEnds):
		err = fmt.Errorf(`%w: use -D '\r' to split at CR, or -D '' for one record`, err)
	case errors.Is(err, textfile.ErrEncoding):
		err = fmt.Errorf(`%w, or use -D '\n' to send its bytes unchanged`, err)
	}
	return fmt.Errorf("line %d: %w", p.line-unskipped+1, err)
}

// parse returns the record of a line, or nil for a line that is skipped, and sets p.key. The record
// is valid only as long as line is, and until the next call.
func (p *produceRun) parse(line []byte) (*kgo.Record, error) {
	if p.o.text && p.o.input.Blank(line) {
		return nil, nil
	}
	record := &p.record
	*record = kgo.Record{Topic: p.o.topic, Partition: max(p.o.partition, 0)}
	if err := p.o.input.Parse(line, record); err != nil {
		return nil, err
	}
	if !p.warnedOfCSV && p.o.input.LooksLikeCSV(record) {
		p.warnedOfCSV = true
		p.reporter.Printf("warning: line %d has a quoted field, but -K does not parse CSV: it splits at the first separator and keeps the quotes", p.line+1)
	}
	if int(record.Partition) >= p.partitions {
		return nil, fmt.Errorf("topic %s has no partition %d", p.o.topic, record.Partition)
	}
	if p.compacted && record.Key == nil {
		return nil, fmt.Errorf("topic %s is compacted, so every record needs a key: see -K, -k and --json", p.o.topic)
	}
	if err := p.checkTimestamp(record.Timestamp); err != nil {
		return nil, err
	}
	record.Headers = append(record.Headers, p.o.headers...)
	sent := *record
	if p.o.wantsKeys() {
		var err error
		if p.key, err = p.idempotencyKey(record.Value); err != nil {
			return nil, err
		}
		if err = p.keys.check(p.key); err != nil {
			return nil, err
		}
		sent.Headers = append(slices.Clip(sent.Headers), kgo.RecordHeader{Key: p.keys.header, Value: []byte(p.key)})
	}
	if size, limit := producerconfig.BatchBytes(&sent), p.sizeLimit; size > limit.BatchBytesMax() {
		return nil, fmt.Errorf("record too large: %d bytes take %d with their framing, and the limit is %d (%s)",
			len(line), size+limit.Overhead, limit.Bytes, limit.Name)
	}
	return record, nil
}

// countingReader adds the bytes that it reads to a counter.
type countingReader struct {
	r     io.Reader
	bytes *atomic.Int64
}

// Read implements io.Reader.
func (c countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.bytes.Add(int64(n))
	return n, err
}

// idempotencyKey returns the key of the next line, whose record has the given value.
func (p *produceRun) idempotencyKey(value []byte) (string, error) {
	if p.o.keyRun != "" {
		return p.o.keyRun + ":" + strconv.FormatInt(p.line+1, 10), nil
	}
	return recordfmt.IdempotencyKey(value, p.o.input.KeyField)
}
