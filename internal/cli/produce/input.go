package produce

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/segmentio/asm/utf8"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/text/transform"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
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
	p.warned = true
	return nil
}

// scan calls visit with the record of each line of in, and sets p.line to each line that it has
// finished. It stops at the first error, which names the line.
func (p *produceRun) scan(in io.Reader, visit func(*kgo.Record) error) error {
	p.read.Store(0)
	p.line = p.o.skipLines

	hasRecords := false
	lines := p.newSplitter()
	lines.Line = func(line []byte) error {
		record, err := p.parse(line)
		if record != nil {
			hasRecords = true
			err = visit(record)
		}
		if err == nil {
			p.line++
		}
		return err
	}
	objects := &recordfmt.JSONSplitter{Splitter: lines}
	write, end := lines.Write, lines.End
	if p.o.input.JSON {
		write, end = objects.Write, objects.End
	}

	// The decoder follows ReadBlocks, because as a reader it would cut the blocks to 4 KiB.
	var decoded io.WriteCloser = blockWriter(write)
	err := cmdutil.ReadBlocks(p.stop, in, func(block []byte) error {
		isFirst := p.read.Add(int64(len(block))) == int64(len(block))
		if isFirst && p.o.text && textfile.MayHaveBOM(block) { // other text needs no decoding
			decoded = transform.NewWriter(decoded, textfile.NewDecoder())
		}
		if isFirst && p.o.text && textfile.HasUTF16BOM(block) {
			p.reportOnce("UTF-16", "the input begins with the byte order mark of UTF-16, so all of it is converted to UTF-8")
		}

		_, err := decoded.Write(block)
		return err
	})
	if err == nil && p.inBytes == 0 {
		err = p.stop.Err() // Ctrl-C also ends the writer of a pipe, perhaps within a line
	}
	if err == nil {
		err = decoded.Close()
	}
	if objects.Batch {
		p.reportOnce("batch", `the input is {"records": [...]}, so each of its records counts as one line`)
	}
	if err == nil {
		err = end()
	}

	finished := p.line - lines.Skip
	switch {
	case err == nil && hasRecords:
		return nil
	case err == nil:
		return p.noRecordsError(finished)
	case p.stop.Err() != nil && errors.Is(err, context.Canceled):
		return fmt.Errorf("%w after line %d", cmdutil.ErrInterrupted, p.line)
	case errors.Is(err, textfile.ErrEncoding) && !p.o.input.JSON:
		return fmt.Errorf(`%w, or use -D '\n' to send its bytes unchanged`, err)
	case errors.Is(err, textfile.ErrEncoding), objects.Batch: // the error names the line or the record
		return err
	}
	return fmt.Errorf("line %d: %w", finished+1, err)
}

// newSplitter returns a splitter that lacks only Line.
func (p *produceRun) newSplitter() *recordfmt.Splitter {
	limit := p.sizeLimit
	lines := &recordfmt.Splitter{Delimiter: p.o.delimiter, CRLF: p.o.text, Skip: p.o.skipLines, Max: limit.Bytes}
	lines.TooLong = func() error {
		return fmt.Errorf("exceeds the maximum record size of %d bytes (%s)", limit.Bytes, limit.Name)
	}

	if p.o.input.JSON || p.o.encoding.value.encoder != nil {
		lines.Max *= jsonGrowth
	}
	lines.CROnly = p.o.input.JSON // JSON has no CR within a string, so splitting there cuts no value
	if p.o.text && !p.warned {
		lines.BareCR = func() {
			p.reportOnce("CR", `warning: line %d has a CR without LF, which does not end the line; tr '\r' '\n' converts such line ends`, p.line-lines.Skip+1)
		}
	}
	return lines
}

// noRecordsError checks an input with that many lines and no record to send. It only warns, as on a
// day without payments, unless the user has evidently expected other lines.
func (p *produceRun) noRecordsError(lines int64) error {
	switch {
	case p.o.skipLines > 0 && (lines < p.o.skipLines || slices.Contains(p.reported, "CR")):
		return fmt.Errorf("cannot start at line %d: the input has only %s", p.o.skipLines+1, humanize.Count(lines, "line"))
	case p.o.skipLines > 0:
		p.reportOnce("empty", "warning: the input has no record from line %d on", p.o.skipLines+1)
	default:
		p.reportOnce("empty", "warning: the input has no record")
	}
	return nil
}

// reportOnce prints a message unless the run has printed one of that kind.
func (p *produceRun) reportOnce(kind, format string, args ...any) {
	if !slices.Contains(p.reported, kind) {
		p.reported = append(p.reported, kind)
		p.reporter.Printf(format, args...)
	}
}

// parse returns the record of a line, or nil for a line that is skipped, and sets p.key. The record
// is valid only as long as line is, and until the next call.
func (p *produceRun) parse(line []byte) (*kgo.Record, error) {
	if p.o.text {
		line = p.o.input.TrimBOM(line)
		if p.o.input.Blank(line) {
			return nil, nil
		}
		p.warnOfBytes(line)
	}

	record := &p.record
	*record = kgo.Record{Topic: p.o.topic, Partition: max(p.o.partition, 0)}
	extras, err := p.o.input.Parse(line, record)
	if errors.Is(err, recordjson.ErrDownloadWarnings) {
		p.reportOnce("download", "warning: line %d is skipped: it says that %v", p.line+1, err)
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	if p.o.input.LooksLikeCSV(record) {
		p.reportOnce("CSV", "warning: line %d has a quoted field, but -K does not parse CSV: it splits at the first separator and keeps the quotes", p.line+1)
	}
	p.choosePartition(record, extras)

	record.Headers = append(record.Headers, p.o.headers...)
	if p.key, err = p.idempotencyKey(record, extras.IdempotencyKey); err != nil {
		return nil, err
	}
	if err := p.o.encoding.apply(record); err != nil { // after the idempotency key is taken from the JSON
		return nil, err
	}
	if err := p.check(record, len(line)); err != nil {
		return nil, err
	}
	return record, nil
}

// warnOfBytes reports what a line of text is unlikely to contain on purpose. Like kcat, the command
// sends it anyway. The standard library's check for UTF-8 would be a fifth of the command's CPU time
// for other scripts than ASCII.
func (p *produceRun) warnOfBytes(line []byte) {
	switch {
	case p.warned, p.o.input.LinesAreJSON(): // the parser of JSON decides
	case !utf8.Valid(line), bytes.IndexByte(line, 0) >= 0:
		p.reportOnce("binary", `warning: line %d is not UTF-8 text, and is sent as bytes: save text as UTF-8, or use -D '\n' for binary lines`, p.line+1)
	case bytes.Contains(line, []byte(textfile.BOM)):
		p.reportOnce("BOM", "warning: line %d has a byte order mark, as in joined files, which is sent as part of the record", p.line+1)
	}
}

// choosePartition sets p.pinned, and with it the record's partition. A line with an idempotency key
// goes where the HTTP API would send it, or a file that is loaded in both ways would be stored twice.
func (p *produceRun) choosePartition(record *kgo.Record, extras recordfmt.Extras) {
	p.pinned = p.o.partition != cmdutil.AnyPartition || p.o.input.KeepPartition
	if p.pinned {
		return
	}

	// A line with a record key and only a header stays with its record key.
	var inHeader []byte
	if record.Key == nil {
		inHeader = p.keys.choosingPartition(record.Headers)
	}

	switch keyed := extras.IdempotencyKey != "" || len(inHeader) > 0; {
	case extras.Partition != nil && keyed:
		record.Partition, p.pinned = *extras.Partition, true
	case extras.Partition != nil:
		p.reportOnce("partition", "warning: line %d has a partition, which counts only with --keep-partitions or idempotency_key", p.line+1)
	case len(inHeader) > 0 && extras.IdempotencyKey == "" && !p.o.wantsKeys():
		hash := kgo.StickyKeyPartitioner(nil).ForTopic("")
		record.Partition, p.pinned = int32(hash.Partition(&kgo.Record{Key: inHeader}, p.partitions)), true
	}
}

// check returns an error for a record that the topic would reject.
func (p *produceRun) check(record *kgo.Record, lineBytes int) error {
	if int(record.Partition) >= p.partitions {
		return fmt.Errorf("topic %s has no partition %d", p.o.topic, record.Partition)
	}
	if p.compacted && record.Key == nil {
		return fmt.Errorf("topic %s is compacted, so every record needs a key: see -K, -k and --json", p.o.topic)
	}
	if err := p.checkTimestamp(record.Timestamp); err != nil {
		return err
	}
	if err := p.keys.check(p.key); err != nil {
		return err
	}

	sent := record
	if p.key != "" {
		withKey := *record
		withKey.Headers = append(slices.Clip(record.Headers), kgo.RecordHeader{Key: p.keys.header, Value: []byte(p.key)})
		sent = &withKey
	}
	if err := p.keys.checkPresent(sent); err != nil {
		return err
	}
	if size, limit := producerconfig.BatchBytes(sent), &p.sizeLimit; size > limit.BatchBytesMax() {
		return fmt.Errorf("record too large: %d bytes take %d with their framing, and the limit is %d (%s)",
			lineBytes, size+limit.Overhead, limit.Bytes, limit.Name)
	}
	return nil
}

// blockWriter makes a splitter's Write an io.WriteCloser.
type blockWriter func(block []byte) error

// Write implements io.Writer.
func (w blockWriter) Write(block []byte) (int, error) { return len(block), w(block) }

// Close implements io.Closer.
func (blockWriter) Close() error { return nil }

// idempotencyKey returns the key to send in a header of the next line's record, or "" for none. own is
// the line's idempotency_key.
func (p *produceRun) idempotencyKey(record *kgo.Record, own string) (string, error) {
	switch {
	case own != "" && p.o.wantsKeys():
		return "", errors.New("the line has its own idempotency_key: remove that or the flag for idempotency keys")
	case p.o.keyRun != "":
		return p.o.keyRun + ":" + strconv.FormatInt(p.line+1, 10), nil
	case p.o.input.KeyField != "":
		return recordfmt.IdempotencyKey(record.Value, p.o.input.KeyField)
	case own == "", p.keys.byRecordKey && own == string(record.Key):
		return "", nil
	case p.keys.byRecordKey:
		return "", fmt.Errorf("topic %s has dedup.by=key, so idempotency_key must equal the record key", p.o.topic)
	}
	return own, p.keys.err
}
