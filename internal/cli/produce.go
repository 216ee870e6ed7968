package cli

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/producer"
)

// ErrInterrupted means that a signal stopped a command early. The work up to that point is
// complete: every record sent was acknowledged, and every record read was printed.
var ErrInterrupted = adminclient.ErrInterrupted

// progressInterval is the time between status line updates.
const progressInterval = 250 * time.Millisecond

// AnyPartition selects no specific partition: a producer uses the partitioner, and other commands
// use all partitions.
const AnyPartition = -1

// ProduceOptions configures Produce.
type ProduceOptions struct {
	Brokers   Brokers
	Topic     string
	Partition int32 // or AnyPartition
	Input     recordfmt.Input
	Delimiter []byte // separates records in the input
	// Text reads the input as a text file: it is decoded by package textfile, CRLF ends a line, and
	// blank lines are skipped where Input says so. Otherwise every byte is kept.
	Text      bool
	SkipLines int64              // lines at the start of the input that are not sent
	Headers   []kgo.RecordHeader // appended to every record's own headers
	// KeyRun, if not empty, gives each line the idempotency key KeyRun:LINE. It excludes
	// Input.KeyField.
	KeyRun     string
	Properties *producerconfig.Config
	Verbose    bool // print each record's partition and offset, as JSON if the input is JSON
}

// Produce sends each delimited line of env.In as a record. If env.In is a regular file with an
// invalid line, it sends nothing. When stop ends, it stops reading and waits for the records in
// flight; when abort ends, it stops waiting. The error says which lines are stored. It wraps
// ErrInterrupted if stop ended the run and all records read were delivered.
func Produce(stop, abort context.Context, env Env, o ProduceOptions) error {
	n := env.reporter()
	for _, warning := range o.Properties.Warnings {
		n.printf("%s", warning.Text)
	}
	p := &produceRun{o: o, abort: abort, reporter: n, now: env.Now, inBytes: env.InBytes}
	p.rejections = &rejectionReporter{reporter: n, retries: o.Properties.Retries > 0}
	option, err := p.prepare(stop, env.Random)
	if err != nil {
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
	if p.producer, err = producer.New(nil, option); err != nil {
		return err
	}
	p.started = env.Now()
	defer context.AfterFunc(stop, p.reportWaiting)()
	if o.Verbose {
		p.out = newOffsetPrinter(env.Out, o.Input.JSON)
	}
	return p.run(env.In, !env.InTerminal && !(o.Verbose && env.OutTerminal))
}

// prepare checks the cluster and the topic, and returns the option that configures the producer.
func (p *produceRun) prepare(ctx context.Context, random func() float64) (option producer.Option, err error) {
	config := *p.o.Properties
	c, err := connectToNodes(ctx, p.o.Brokers, p.reporter,
		kgo.ClientID(config.ClientID), kgo.Dialer(p.o.Brokers.Security.Dialer(config.ConnectionSetup)), kgo.DisableClientMetrics())
	if err != nil {
		return option, err
	}
	defer c.close()
	topicBytes, err := p.loadTopic(ctx, c)
	if err != nil {
		return option, err
	}
	config.Brokers, config.Security = c.brokers.Addresses, c.brokers.Security
	if !config.Given("batch.size") {
		config.BatchBytes = topicBytes
	}
	return producer.Option(producerconfig.NewOption(func(o *producerconfig.Options) {
		o.Config, o.Topics, o.Random = &config, map[string]int{p.o.Topic: topicBytes}, random
		o.Client = []kgo.Opt{kgo.WithHooks(c.reach), kgo.MetadataMinAge(min(config.MetadataAge, metadataMinAge))}
		o.StopAtFailure, o.OnResponse = true, p.rejections.note
		o.OnResize = func(partitions int) {
			p.reporter.printf("warning: topic %s now has %d partitions, so a line that was stored before can be stored again", p.o.Topic, partitions)
		}
	})), nil
}

// produceRun is the state of one Produce call.
type produceRun struct {
	o          ProduceOptions
	producer   *producer.Producer
	stop       context.Context // ends reading
	cancel     context.CancelFunc
	abort      context.Context // ends the wait for acknowledgments
	reporter   *reporter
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

	warnedOfSeconds bool

	inBytes int64 // total input size; 0 if unknown

	record kgo.Record // of the current line, whose bytes it may alias
	key    string     // that record's idempotency key, or empty
	tally  tally
	read   atomic.Int64   // input bytes read
	line   int64          // number of the last line sent or skipped, starting at 1
	out    *offsetPrinter // nil unless Verbose is set
	failed atomic.Bool    // a record was not acknowledged, or its offset could not be printed
	// withdrawn means that the current line was not sent, because an earlier one has failed.
	withdrawn bool
}

// errDelivery stops reading after a failure. The summary reports the cause.
var errDelivery = errors.New("a record was not delivered")

func (p *produceRun) run(in io.Reader, showProgress bool) error {
	endProgress := func() {}
	if showProgress {
		endProgress = p.reporter.watch(p.now, p.progress)
	}
	readErr := p.scan(in, p.send)
	_ = p.producer.Shutdown(p.abort) // the tally has the result of every record
	endProgress()
	return p.summary(readErr)
}

func (p *produceRun) progress(took time.Duration) string {
	return p.tally.progress(took) + FormatProgress(p.read.Load(), p.inBytes, took)
}

// reportWaiting explains why the command does not exit at once after a signal.
func (p *produceRun) reportWaiting() {
	if waiting := p.tally.waiting(); waiting > 0 {
		p.reporter.printf("waiting for %s in flight; press Ctrl-C again to abort", formatRecords(waiting))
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
	if p.o.Partition != AnyPartition || p.o.Input.KeepPartition {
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
