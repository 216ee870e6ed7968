package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/recordfmt"
)

// ErrInterrupted means that a signal stopped a command early. The work up to that point is
// complete: every record sent was acknowledged, and every record read was printed.
var ErrInterrupted = errors.New("interrupted")

// progressInterval is the time between status line updates and between checks for a delivery
// timeout.
const progressInterval = 250 * time.Millisecond

// AnyPartition selects no specific partition: a producer uses the partitioner, and other commands
// use all partitions.
const AnyPartition = -1

// ProduceOptions configures Produce.
type ProduceOptions struct {
	Brokers    []string
	Topic      string
	Partition  int32 // or AnyPartition
	Input      recordfmt.Input
	Delimiter  []byte             // separates records in the input
	Headers    []kgo.RecordHeader // appended to every record's own headers
	Properties *ProducerProperties
	Verbose    bool // print each record's partition and offset, as JSON if the input is JSON
}

// Produce sends each delimited line of env.In as a record. When stop ends, it stops reading and
// waits for the records in flight; when abort ends, it stops waiting. The error describes the
// undelivered records, or is ErrInterrupted if stop ended the run and all records read were
// delivered.
func Produce(stop, abort context.Context, env Env, o ProduceOptions) error {
	n := env.reporter()
	for _, note := range o.Properties.Notes {
		n.printf("%s", note)
	}
	rejections := &rejectionLogger{reporter: n}
	options := append(o.Properties.options(env.Random), kgo.WithLogger(rejections))
	if o.Partition != AnyPartition || o.Input.KeepPartition {
		options = append(options, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	if o.Input.JSON {
		// franz-go measures the delivery timeout from the record's timestamp, which may be old in
		// JSON input. Only monitor enforces the timeout here.
		options = append(options, kgo.RecordDeliveryTimeout(0))
	}
	c, err := connect(stop, o.Brokers, n, options...)
	if err != nil {
		return err
	}
	defer c.close()
	p := &producer{o: o, client: c.client, reporter: n, rejections: rejections, now: env.Now}
	if err := p.loadTopic(stop, c); err != nil {
		return err
	}
	if env.InTerminal {
		n.printf("type one record per line; press Ctrl-D to finish")
	}
	p.started = env.Now()
	p.stop, p.cancel = context.WithCancel(stop)
	defer p.cancel()
	p.abort, p.cancelAbort = context.WithCancelCause(abort)
	defer p.cancelAbort(nil)
	defer context.AfterFunc(stop, p.reportWaiting)()
	if o.Verbose {
		p.out = newOffsetPrinter(env.Out, o.Input.JSON, o.Properties.acks != acksNone)
	}
	p.showProgress, p.inBytes = !env.InTerminal && !(o.Verbose && env.OutTerminal), env.InBytes
	defer p.monitor()()
	return p.run(env.In)
}

// producer is the state of one Produce call.
type producer struct {
	o           ProduceOptions
	client      *kgo.Client
	stop        context.Context // ends reading
	cancel      context.CancelFunc
	abort       context.Context // ends the wait for acknowledgments
	cancelAbort context.CancelCauseFunc
	reporter    *reporter
	rejections  *rejectionLogger
	now         func() time.Time
	started     time.Time

	partitions  int   // the topic's partition count
	retentionMs int64 // the topic's retention.ms; 0 or less: unlimited or unknown
	expired     int64 // records that were older than retentionMs when they were sent

	showProgress bool
	inBytes      int64 // total input size; 0 if unknown

	tally  tally
	read   atomic.Int64   // input bytes read
	line   int64          // number of the last line sent, starting at 1
	out    *offsetPrinter // nil unless Verbose is set
	failed atomic.Bool    // a record was not acknowledged, or its offset could not be printed
}

// errDelivery stops reading after a failure. The summary reports the cause.
var errDelivery = errors.New("a record was not delivered")

func (p *producer) run(in io.Reader) error {
	readErr := p.sendAll(in)
	if p.client.Flush(p.abort) != nil {
		// The records' context has ended, so the client fails them. Wait for those callbacks.
		short, cancel := context.WithTimeout(context.WithoutCancel(p.abort), time.Second)
		defer cancel()
		_ = p.client.Flush(short)
	}
	p.reporter.clearStatus()
	err := p.summary()
	if err != nil && errors.Is(readErr, ErrInterrupted) {
		return err // undelivered records outrank the interruption
	}
	return errors.Join(err, readErr)
}

// reportWaiting explains why the command does not exit at once after a signal.
func (p *producer) reportWaiting() {
	if waiting := p.tally.waiting(); waiting > 0 {
		p.reporter.printf("waiting for %s in flight; press Ctrl-C again to abort", formatRecords(waiting))
	}
}

// jsonGrowth is the maximum factor by which JSON escaping expands a record.
const jsonGrowth = 6

// sendAll sends the lines of in.
func (p *producer) sendAll(in io.Reader) error {
	lines := &recordfmt.Splitter{Delimiter: p.o.Delimiter, Line: p.send, TooLong: p.tooLong, Max: p.o.Properties.recordBytesMax()}
	if p.o.Input.JSON {
		lines.Max *= jsonGrowth
	}
	source := newBlockReader(in)
	defer source.close()
	err := source.each(p.stop, func(block []byte) error {
		p.read.Add(int64(len(block)))
		return lines.Write(block)
	})
	if err == nil {
		err = lines.End()
	}
	switch {
	case err == nil || p.failed.Load():
		return nil // the summary reports a failure
	case errors.Is(err, context.Canceled):
		return fmt.Errorf("%w after line %d", ErrInterrupted, p.line)
	case errors.Is(err, errLine):
		return err
	default:
		return fmt.Errorf("read line %d: %w", p.line+1, err)
	}
}

// errLine marks an invalid input line.
var errLine = errors.New("this line and the following ones were not sent")

func (p *producer) lineError(line int64, format string, args ...any) error {
	return fmt.Errorf("line %d: %s; %w", line, fmt.Sprintf(format, args...), errLine)
}

// tooLong returns the error for a line that exceeds the record size limit before its end is read.
func (p *producer) tooLong() error {
	return p.lineError(p.line+1, "exceeds the maximum record size of %d bytes (%s)", p.o.Properties.recordBytesMax(), p.limitName())
}

// limitName names the property that limits the record size.
func (p *producer) limitName() string {
	switch bytes := p.o.Properties.recordBytesMax(); {
	case bytes == p.o.Properties.bufferBytes:
		return "buffer.memory"
	case bytes == int(p.o.Properties.requestBytes):
		return "max.request.size"
	case bytes == maxMessageBytes: // the default
		return "batch.size, which can be raised to the topic's max.message.bytes"
	default:
		return "batch.size"
	}
}

// send passes one line to the client. It blocks while the client's buffer is full.
func (p *producer) send(line []byte) error {
	if p.failed.Load() {
		return errDelivery
	}
	record := &kgo.Record{Topic: p.o.Topic, Partition: max(p.o.Partition, 0)}
	if err := p.o.Input.Parse(bytes.Clone(line), record); err != nil {
		return p.lineError(p.line+1, "%v", err)
	}
	if int(record.Partition) >= p.partitions {
		return p.lineError(p.line+1, "topic %s has no partition %d", p.o.Topic, record.Partition)
	}
	record.Headers = append(record.Headers, p.o.Headers...)
	if size := batchBytes(record); size > p.o.Properties.recordBytesMax() {
		return p.lineError(p.line+1, "record too large: %d bytes make a batch of %d bytes, and the limit is %d (%s)",
			len(line), size, p.o.Properties.recordBytesMax(), p.limitName())
	}
	p.line++
	p.checkExpiry(record)
	number, size := p.line, len(record.Key)+len(record.Value)
	p.tally.send(size)
	p.client.Produce(p.abort, record, func(r *kgo.Record, err error) { p.done(number, size, r, err) })
	return nil
}

// batchBytes returns the size of a batch that holds only r, including the 4-byte length prefix that
// the client counts.
func batchBytes(r *kgo.Record) int {
	const header, fixed = 4 + 61, 1 + 1 + 1 // attributes, timestamp delta, offset delta
	field := func(length int) int { return kbin.VarintLen(int32(length)) + length }
	bytes := fixed + field(len(r.Key)) + field(len(r.Value)) + kbin.VarintLen(int32(len(r.Headers)))
	for _, h := range r.Headers {
		bytes += field(len(h.Key)) + field(len(h.Value))
	}
	return header + field(bytes)
}

// done is the delivery callback of a record. The client calls it serially.
func (p *producer) done(line int64, size int, r *kgo.Record, err error) {
	if err != nil {
		p.tally.fail(line, err, !certainlyNotStored(err))
		p.failed.Store(true)
		p.cancel()
		return
	}
	last := p.tally.ack(size)
	if p.out != nil && p.out.print(r, last) != nil {
		p.failed.Store(true)
		p.cancel()
	}
}

// certainlyNotStored reports whether err is a fatal Kafka error, with which the broker or the
// client rejected the record.
func certainlyNotStored(err error) bool {
	kafkaErr, ok := errors.AsType[*kerr.Error](err)
	return ok && !kafkaErr.Retriable
}

// summary reports the totals. It returns an error if a record was not acknowledged or its offset
// was not printed.
func (p *producer) summary() error {
	var outErr error
	if p.out != nil {
		if err := p.out.flush(); err != nil {
			outErr = fmt.Errorf("print offsets: %w", err)
		}
	}
	took := p.now().Sub(p.started)
	p.tally.mu.Lock()
	defer p.tally.mu.Unlock()
	t := &p.tally
	outcome := "acknowledged"
	if p.o.Properties.acks == acksNone {
		outcome = "sent without acknowledgment (acks=0)"
	}
	p.reporter.printf("%s: %s %s, %s", p.o.Topic, formatRecords(t.acked.records), outcome, t.acked.summary(took))
	if p.expired > 0 {
		p.reporter.printf("warning: %s had already expired under retention.ms=%d", formatRecords(p.expired), p.retentionMs)
	}
	missing := t.sent.records - t.acked.records
	if missing == 0 {
		return outErr
	}
	err := fmt.Errorf("%s of %s not acknowledged", formatInt(missing), formatRecords(t.sent.records))
	if t.firstErr != nil {
		err = fmt.Errorf("%w; first failure at line %d: %w", err, t.first, p.explain(t.firstErr))
	}
	err = p.rejections.addTo(err)
	if t.unknown > 0 || t.waitingLocked() > 0 {
		err = fmt.Errorf("%w\nthese records may have been stored: another run has a new producer ID, so resending them can create duplicates", err)
	}
	return errors.Join(err, outErr)
}

// explain rewords a franz-go error in terms of the command's properties.
func (p *producer) explain(err error) error {
	network, _ := errors.AsType[*net.OpError](err)
	switch {
	case network != nil:
		return fmt.Errorf("broker unreachable (%s)", networkCause(network))
	case errors.Is(err, kgo.ErrRecordTimeout), errors.Is(context.Cause(p.abort), kgo.ErrRecordTimeout):
		return fmt.Errorf("no acknowledgment within delivery.timeout.ms=%d", p.o.Properties.deliveryTimeout.Milliseconds())
	case errors.Is(err, kgo.ErrRecordRetries):
		return fmt.Errorf("no acknowledgment after retries=%d", p.o.Properties.retries)
	case errors.Is(err, context.Canceled):
		return errors.New("aborted")
	default:
		return err
	}
}

// monitor updates the status line and aborts the run if no acknowledgment arrives for
// delivery.timeout.ms, until the returned function is called. The client enforces that timeout too,
// but only between attempts, which can take several times as long.
func (p *producer) monitor() (end func()) {
	lastAcked, since := int64(0), p.now()
	return every(progressInterval, func() {
		now := p.now()
		acked := p.tally.ackedRecords()
		// While stdout is blocked, acknowledgments that have arrived cannot be counted.
		if acked != lastAcked || p.tally.waiting() == 0 || p.out != nil && p.out.busy.Load() {
			lastAcked, since = acked, now
		} else if now.Sub(since) >= p.o.Properties.deliveryTimeout {
			p.cancelAbort(kgo.ErrRecordTimeout)
		}
		if p.showProgress {
			took := now.Sub(p.started)
			p.reporter.setStatus(p.tally.progress(took) + FormatProgress(p.read.Load(), p.inBytes, took))
		}
	}, p.reporter.clearStatus)
}
