package cli

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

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
	Brokers   []string
	Topic     string
	Partition int32 // or AnyPartition
	Input     recordfmt.Input
	Delimiter []byte // separates records in the input
	// Text reads the input as a text file: it is decoded by package textfile, CRLF ends a line, and
	// blank lines are skipped where Input says so. Otherwise every byte is kept.
	Text       bool
	SkipLines  int64              // lines at the start of the input that are not sent
	Headers    []kgo.RecordHeader // appended to every record's own headers
	Properties *ProducerProperties
	Verbose    bool // print each record's partition and offset, as JSON if the input is JSON
}

// Produce sends each delimited line of env.In as a record. If env.In is a regular file with an
// invalid line, it sends nothing. When stop ends, it stops reading and waits for the records in
// flight; when abort ends, it stops waiting. The error says which lines are stored. It wraps
// ErrInterrupted if stop ended the run and all records read were delivered.
func Produce(stop, abort context.Context, env Env, o ProduceOptions) error {
	n := env.reporter()
	for _, note := range o.Properties.Notes {
		n.printf("%s", note)
	}
	p := &producer{o: o, reporter: n, rejections: &rejectionLogger{reporter: n}, now: env.Now, inBytes: env.InBytes}
	options := append(o.Properties.options(env.Random, p.limits.batch.Load), kgo.WithLogger(p.rejections))
	if o.Partition != AnyPartition || o.Input.KeepPartition {
		options = append(options, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	if o.Input.JSON {
		// franz-go measures the delivery timeout from the record's timestamp, which may be old in
		// JSON input. Only monitor enforces the timeout here.
		options = append(options, kgo.RecordDeliveryTimeout(0))
	}
	c, err := connectToNodes(stop, o.Brokers, n, options...)
	if err != nil {
		return err
	}
	defer c.close()
	p.client = c.client
	defer func() {
		if p.client != c.client { // see makeRoom
			p.client.Close()
		}
	}()
	if err := p.loadTopic(stop, c); err != nil {
		return err
	}
	p.stop, p.cancel = context.WithCancel(stop)
	defer p.cancel()
	if err := p.checkFile(env.In); err != nil {
		return err
	}
	if env.InTerminal {
		n.printf("type one record per line; press Ctrl-D to finish")
	}
	p.started = env.Now()
	p.abort, p.cancelAbort = context.WithCancelCause(abort)
	defer p.cancelAbort(nil)
	defer context.AfterFunc(stop, p.reportWaiting)()
	if o.Verbose {
		p.out = newOffsetPrinter(env.Out, o.Input.JSON, o.Properties.acks != acksNone)
	}
	p.showProgress = !env.InTerminal && !(o.Verbose && env.OutTerminal)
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

	partitions int // the topic's partition count
	limits     sizeLimits
	times      timeLimits
	expired    int64 // records that were older than the topic's retention when they were sent

	warnedOfSeconds bool

	showProgress bool
	inBytes      int64 // total input size; 0 if unknown

	tally  tally
	read   atomic.Int64   // input bytes read
	line   int64          // number of the last line sent or skipped, starting at 1
	out    *offsetPrinter // nil unless Verbose is set
	failed atomic.Bool    // a record was not acknowledged, or its offset could not be printed
}

// errDelivery stops reading after a failure. The summary reports the cause.
var errDelivery = errors.New("a record was not delivered")

func (p *producer) run(in io.Reader) error {
	readErr := p.scan(in, p.send)
	if p.client.Flush(p.abort) != nil {
		// The records' context has ended, so the client fails them. Wait for those callbacks.
		short, cancel := context.WithTimeout(context.WithoutCancel(p.abort), time.Second)
		defer cancel()
		_ = p.client.Flush(short)
	}
	p.reporter.clearStatus()
	return p.summary(readErr)
}

// reportWaiting explains why the command does not exit at once after a signal.
func (p *producer) reportWaiting() {
	if waiting := p.tally.waiting(); waiting > 0 {
		p.reporter.printf("waiting for %s in flight; press Ctrl-C again to abort", formatRecords(waiting))
	}
}

// send passes the record of the next line to the client. It blocks while the client's buffer is
// full.
func (p *producer) send(record *kgo.Record) error {
	if p.failed.Load() {
		return errDelivery
	}
	if err := p.makeRoom(batchBytes(record)); err != nil {
		return err
	}
	line, size := p.line+1, len(record.Key)+len(record.Value)
	p.checkSeconds(line, record)
	p.checkExpiry(line, record)
	p.tally.send(size)
	p.client.Produce(p.abort, record, func(r *kgo.Record, err error) { p.done(line, size, r, err) })
	return nil
}

// done is the delivery callback of a record. The client calls it serially.
func (p *producer) done(line int64, size int, r *kgo.Record, err error) {
	if err != nil {
		p.tally.fail(line, err, !p.certainlyNotStored(err))
		p.failed.Store(true)
		p.cancel()
		return
	}
	last := p.tally.ack(line, size)
	if p.out != nil && p.out.print(r, last) != nil {
		p.failed.Store(true)
		p.cancel()
	}
}

// certainlyNotStored reports whether err is a fatal Kafka error, with which the broker or the
// client rejected the record. The client gives a batch's error to the later batches in flight too,
// and only their sequence numbers keep the broker from storing those.
func (p *producer) certainlyNotStored(err error) bool {
	kafkaErr, ok := errors.AsType[*kerr.Error](err)
	return ok && !kafkaErr.Retriable && kafkaErr.Code != kerr.UnknownServerError.Code && p.o.Properties.idempotence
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
