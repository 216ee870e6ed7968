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

// ErrInterrupted says that a command was stopped before it had done what it was asked for. What it did until then is
// whole: every line that was sent is acknowledged, every record that was read is printed.
var ErrInterrupted = errors.New("interrupted")

// attendEvery is how often a person who looks on sees new figures, and a run looks whether answers still come.
const progressInterval = 250 * time.Millisecond

// AnyPartition stands for all partitions: the client chooses one, or reads them all.
const AnyPartition = -1

// ProduceOptions says what to produce.
type ProduceOptions struct {
	Brokers    []string
	Topic      string
	Partition  int32 // or AnyPartition
	Input      recordfmt.Input
	Delimiter  []byte             // between two records
	Headers    []kgo.RecordHeader // of every record, behind those that it brings
	Properties *ProducerProperties
	Verbose    bool // print where each record went, as JSON when the input is
}

// Produce sends each line of env.In, or whatever stands between two delimiters, as a record. When stop ends it reads no more and waits for what is on its way; when
// giveUp ends it no longer waits. The error says what was not delivered; it is ErrInterrupted when stop ended it and
// everything that was read is delivered.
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
		// The client counts delivery.timeout.ms from the record's time, which can be long ago here. attend keeps it alone.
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
		n.printf("each line is a record; Ctrl-D ends")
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

// production is one run of Produce.
type producer struct {
	o           ProduceOptions
	client      *kgo.Client
	stop        context.Context // no more is read after it
	cancel      context.CancelFunc
	abort       context.Context // no more is waited for after it
	cancelAbort context.CancelCauseFunc
	reporter    *reporter
	rejections  *rejectionLogger
	now         func() time.Time
	started     time.Time

	partitions  int   // of the topic
	retentionMs int64 // of the topic; 0 or less: unlimited or unknown
	expired     int64 // records that were older than retentionMs when they were sent

	showProgress bool
	inBytes      int64 // of the whole input; 0: not known

	tally  tally
	read   atomic.Int64   // bytes of the input
	line   int64          // the last line that was sent, from 1 on
	out    *offsetPrinter // for Verbose, else nil
	failed atomic.Bool    // a record was not acknowledged, or where it went could not be printed
}

// errDelivery ends the reading after a failure, for which the summary has the reason.
var errDelivery = errors.New("a record was not delivered")

func (p *producer) run(in io.Reader) error {
	readErr := p.sendAll(in)
	if p.client.Flush(p.abort) != nil {
		// The client fails what it holds, now that the context of each record has ended: wait for it to say so.
		short, cancel := context.WithTimeout(context.WithoutCancel(p.abort), time.Second)
		defer cancel()
		_ = p.client.Flush(short)
	}
	p.reporter.clearStatus()
	err := p.summary()
	if err != nil && errors.Is(readErr, ErrInterrupted) {
		return err // which is more than an interruption
	}
	return errors.Join(err, readErr)
}

// sayWaiting tells the person who stopped the run why it does not end at once.
func (p *producer) reportWaiting() {
	if waiting := p.tally.waiting(); waiting > 0 {
		p.reporter.printf("waiting for the answers to %s; Ctrl-C gives up", formatRecords(waiting))
	}
}

// jsonGrowth is how much longer a record can be as JSON: a byte can take as many.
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
		return nil // after a failure the summary tells
	case errors.Is(err, context.Canceled):
		return fmt.Errorf("%w after line %d", ErrInterrupted, p.line)
	case errors.Is(err, errLine):
		return err
	default:
		return fmt.Errorf("read line %d: %w", p.line+1, err)
	}
}

// errLine marks an error in the input.
var errLine = errors.New("nothing from this line on was sent")

func (p *producer) lineError(line int64, format string, args ...any) error {
	return fmt.Errorf("line %d: %s; %w", line, fmt.Sprintf(format, args...), errLine)
}

// tooLong is the error of a line that is longer than any record, which is not read to its end.
func (p *producer) tooLong() error {
	return p.lineError(p.line+1, "longer than the %d bytes of the largest record (%s)", p.o.Properties.recordBytesMax(), p.limitName())
}

// limit names what bounds a record.
func (p *producer) limitName() string {
	switch bytes := p.o.Properties.recordBytesMax(); {
	case bytes == p.o.Properties.bufferBytes:
		return "buffer.memory"
	case bytes == int(p.o.Properties.requestBytes):
		return "max.request.size"
	case bytes == maxMessageBytes: // the default
		return "batch.size, which can be as large as the topic's max.message.bytes"
	default:
		return "batch.size"
	}
}

// send hands one line to the client. It blocks while the client holds as much as it may.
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
		return p.lineError(p.line+1, "%d bytes are too many for a record: a batch of it alone would have %d, and may have %d (%s)",
			len(line), size, p.o.Properties.recordBytesMax(), p.limitName())
	}
	p.line++
	p.checkExpiry(record)
	number, size := p.line, len(record.Key)+len(record.Value)
	p.tally.send(size)
	p.client.Produce(p.abort, record, func(r *kgo.Record, err error) { p.done(number, size, r, err) })
	return nil
}

// batchBytes is the size of a record batch of one record with a 4-byte length before it, as the client counts it.
func batchBytes(r *kgo.Record) int {
	const header, fixed = 4 + 61, 1 + 1 + 1 // attributes, time delta, offset delta
	field := func(length int) int { return kbin.VarintLen(int32(length)) + length }
	bytes := fixed + field(len(r.Key)) + field(len(r.Value)) + kbin.VarintLen(int32(len(r.Headers)))
	for _, h := range r.Headers {
		bytes += field(len(h.Key)) + field(len(h.Value))
	}
	return header + field(bytes)
}

// done takes the answer to a record. The client calls it one at a time.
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

// certainlyNotStored tells whether the broker, or the client before it sent anything, refused a record for good.
func certainlyNotStored(err error) bool {
	kafkaErr, ok := errors.AsType[*kerr.Error](err)
	return ok && !kafkaErr.Retriable
}

// summary says what became of the records, and returns an error when not all are well.
func (p *producer) summary() error {
	var outErr error
	if p.out != nil {
		if err := p.out.flush(); err != nil {
			outErr = fmt.Errorf("print where the records went: %w", err)
		}
	}
	took := p.now().Sub(p.started)
	p.tally.mu.Lock()
	defer p.tally.mu.Unlock()
	t := &p.tally
	outcome := "acknowledged"
	if p.o.Properties.acks == acksNone {
		outcome = "sent, with acks=0 not acknowledged"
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
		err = fmt.Errorf("%w; the first is line %d: %w", err, t.first, p.explain(t.firstErr))
	}
	err = p.rejections.addTo(err)
	if t.unknown > 0 || t.waitingLocked() > 0 {
		err = fmt.Errorf("%w\nthey may be stored all the same: to send them again can store them twice, because another run is another producer", err)
	}
	return errors.Join(err, outErr)
}

// explain puts the client's words into those of the command.
func (p *producer) explain(err error) error {
	network, _ := errors.AsType[*net.OpError](err)
	switch {
	case network != nil:
		return fmt.Errorf("the broker cannot be reached (%s)", networkCause(network))
	case errors.Is(err, kgo.ErrRecordTimeout), errors.Is(context.Cause(p.abort), kgo.ErrRecordTimeout):
		return fmt.Errorf("no acknowledgement within delivery.timeout.ms=%d", p.o.Properties.deliveryTimeout.Milliseconds())
	case errors.Is(err, kgo.ErrRecordRetries):
		return fmt.Errorf("no acknowledgement after retries=%d", p.o.Properties.retries)
	case errors.Is(err, context.Canceled):
		return errors.New("given up")
	default:
		return err
	}
}

// attend looks after the run until the function that it returns is called: it shows how far it is, and gives up when no
// answer comes for delivery.timeout.ms. The client keeps that time as well, but looks only between two tries, which can
// take several times as long.
func (p *producer) monitor() (end func()) {
	answered, since := int64(0), p.now()
	return every(progressInterval, func() {
		now := p.now()
		acked := p.tally.ackedRecords()
		// While stdout takes no more, the answers that are there cannot be counted.
		if acked != answered || p.tally.waiting() == 0 || p.out != nil && p.out.busy.Load() {
			answered, since = acked, now
		} else if now.Sub(since) >= p.o.Properties.deliveryTimeout {
			p.cancelAbort(kgo.ErrRecordTimeout)
		}
		if p.showProgress {
			took := now.Sub(p.started)
			p.reporter.setStatus(p.tally.progress(took) + FormatProgress(p.read.Load(), p.inBytes, took))
		}
	}, p.reporter.clearStatus)
}
