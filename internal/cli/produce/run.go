package produce

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/producer"
)

// produceRun is the state of one run of the command.
type produceRun struct {
	o          options
	producer   *producer.Producer
	stop       context.Context // ends reading
	cancel     context.CancelFunc
	abort      context.Context // ends the wait for acknowledgments
	reporter   *cmdutil.Reporter
	rejections *rejectionReporter
	now        func() time.Time
	started    time.Time

	partitions int                      // the topic's partition count
	sizeLimit  producerconfig.SizeLimit // the tightest limit of a record
	times      timeLimits
	compacted  bool  // the topic accepts only records with a key
	expired    int64 // records that were older than the topic's retention when they were sent

	keys        keySettings // empty unless the lines get idempotency keys
	keysIgnored atomic.Bool // the topic stopped using them during the run
	topicDedups bool        // the topic is known to have dedup.by

	warnedOfSeconds, warnedOfCSV bool

	inBytes int64 // total input size; 0 if unknown

	record kgo.Record // of the current line, whose bytes it may alias
	key    string     // that record's idempotency key, or empty
	tally  tally
	read   atomic.Int64   // input bytes read
	line   int64          // number of the last line sent or skipped, starting at 1
	out    *offsetPrinter // nil unless --verbose is set
	failed atomic.Bool    // a record was not acknowledged, or its offset could not be printed
	// withdrawn means that the current line was not sent, because an earlier one has failed.
	withdrawn bool
}

// prepare checks the cluster and the topic, and returns the option that configures the producer.
func (p *produceRun) prepare(ctx context.Context, random func() float64) (option producer.Option, err error) {
	config := *p.o.properties
	p.o.brokers.DialTimeout = config.ConnectionSetup
	c, err := cmdutil.ConnectToNodes(ctx, p.o.brokers, p.reporter, kgo.ClientID(config.ClientID), kgo.DisableClientMetrics())
	if err != nil {
		return option, err
	}
	defer c.Close()
	topicBytes, err := p.loadTopic(ctx, c)
	if err != nil {
		return option, err
	}
	config.Brokers, config.Security = c.Brokers.Addresses, c.Brokers.Security
	if !config.Given("batch.size") {
		config.BatchBytes = topicBytes
	}
	return producer.Option(producerconfig.NewOption(func(o *producerconfig.Options) {
		o.Config, o.Topics, o.Random = &config, map[string]int{p.o.topic: topicBytes}, random
		o.Client = []kgo.Opt{kgo.WithHooks(c.Reach), kgo.MetadataMinAge(min(config.MetadataAge, cmdutil.MetadataMinAge))}
		o.StopAtFailure, o.OnResponse = true, p.rejections.note
		o.FindDuplicates = p.topicDedups && !p.o.wantsKeys() && config.Acks != producerconfig.AcksNone
		o.OnResize = func(partitions int) {
			p.reporter.Printf("warning: topic %s now has %d partitions, so a line that was stored before can be stored again; "+
				"with dedup.by=header or key, dedup.scope=topic prevents that", p.o.topic, partitions)
		}
	})), nil
}

// errDelivery stops reading after a failure. The summary reports the cause.
var errDelivery = errors.New("a record was not delivered")

func (p *produceRun) run(in io.Reader, showProgress bool) error {
	endProgress := func() {}
	if showProgress {
		endProgress = p.reporter.Watch(p.progress)
	}
	readErr := p.scan(in, p.send)
	_ = p.producer.Shutdown(p.abort) // the tally has the result of every record
	endProgress()
	return p.summary(readErr)
}

func (p *produceRun) progress(took time.Duration) string {
	return p.tally.progress(took) + cmdutil.FormatProgress(p.read.Load(), p.inBytes, took)
}

// reportWaiting explains why the command does not exit at once after a signal.
func (p *produceRun) reportWaiting() {
	if waiting := p.tally.waiting(); waiting > 0 {
		p.reporter.Printf("waiting for %s in flight; press Ctrl-C again to abort", cmdutil.FormatRecords(waiting))
	}
}

// send passes the record of the next line to the producer. It blocks while the buffer is full.
func (p *produceRun) send(r *kgo.Record) error {
	if p.failed.Load() {
		return errDelivery
	}
	line, size := p.line+1, len(r.Key)+len(r.Value)
	p.checkSeconds(line, r)
	p.checkExpiry(line, r)
	record := producer.Record{Topic: r.Topic, Key: r.Key, Value: r.Value, Timestamp: r.Timestamp, IdempotencyKey: p.key}
	for _, h := range r.Headers {
		record.Headers = append(record.Headers, producer.Header(h))
	}
	if p.o.partition != cmdutil.AnyPartition || p.o.input.KeepPartition {
		record.Partition = &r.Partition
	}
	p.tally.send(size)
	p.producer.SendAsync(p.abort, record, func(stored producer.Metadata, err error) { p.done(line, size, stored, err) })
	if p.withdrawn {
		return errDelivery
	}
	return nil
}

// done is the callback of a record.
func (p *produceRun) done(line int64, size int, stored producer.Metadata, err error) {
	switch {
	case err == nil:
		last := p.tally.ack(line, size, stored.Duplicate)
		if p.out == nil || p.out.print(stored, last) == nil {
			return
		}
	case errors.Is(err, producerconfig.ErrStopped): // SendAsync reports this before it returns
		p.tally.withdraw(size)
		p.withdrawn = true
	default:
		if errors.Is(err, producer.ErrKeyIgnored) {
			p.keysIgnored.Store(true)
		}
		p.tally.fail(line, err, errors.Is(err, producer.ErrInDoubt))
	}
	p.failed.Store(true)
	p.cancel()
}

// offsetPrinter prints the partition and offset of each acknowledged record. It needs a lock
// because the producer's goroutine may still be blocked in print when an aborted run calls flush.
type offsetPrinter struct {
	format    string // takes topic, partition, offset, and duplicate or nothing
	duplicate string // marks a record that is known to be one
	unknown   string // printed instead of an offset that is not known

	mu sync.Mutex
	w  *bufio.Writer // keeps the first error
}

func newOffsetPrinter(w io.Writer, asJSON bool) *offsetPrinter {
	p := &offsetPrinter{format: "%s/%d @ %v%s\n", duplicate: " duplicate", unknown: "?", w: bufio.NewWriter(w)}
	if asJSON {
		p.format = `{"topic":%q,"partition":%d,"offset":%v%s}` + "\n"
		p.unknown, p.duplicate = "null", `,"duplicate":true`
	}
	return p
}

// print writes one line, and flushes it if last is set.
func (p *offsetPrinter) print(r producer.Metadata, last bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var offset any = r.Offset
	if r.Offset < 0 {
		offset = p.unknown
	}
	suffix := ""
	if r.Duplicate {
		suffix = p.duplicate
	}
	_, err := fmt.Fprintf(p.w, p.format, r.Topic, r.Partition, offset, suffix)
	if err == nil && last {
		err = p.w.Flush()
	}
	return err
}

// flush writes the buffered lines. It fails instead of waiting for a blocked print.
func (p *offsetPrinter) flush() error {
	if !p.mu.TryLock() {
		return errors.New("stdout is blocked")
	}
	defer p.mu.Unlock()
	return p.w.Flush()
}
