package produce

import (
	"context"
	"errors"
	"io"
	"runtime"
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
	rechecker  *rechecker
	now        func() time.Time
	started    time.Time

	partitions int                      // the topic's partition count
	sizeLimit  producerconfig.SizeLimit // the tightest limit of a record
	times      timeLimits
	compacted  bool // the topic accepts only records with a key

	keys        keySettings // for the lines that get idempotency keys
	keysIgnored atomic.Bool // the topic stopped using them during the run
	topicDedups bool        // the topic is known to have dedup.by
	// keepsConflicts means that the topic is known to have dedup.conflict=reject or dead-letter.
	keepsConflicts bool

	// sentKeyed and sentUnkeyed mean that a line with an idempotency key, or without one, was sent.
	sentKeyed, sentUnkeyed bool

	reported []string // see reportOnce
	warned   bool     // checkFile has looked at the bytes of all lines

	inBytes int64 // total input size; 0 if unknown

	record kgo.Record // of the current line, whose bytes it may alias
	key    string     // that record's idempotency key, or empty
	pinned bool       // that record goes to its Partition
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
		o.Client = []kgo.Opt{kgo.WithHooks(c.Reach)}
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

// heapBallastBytes is the size of an allocation that is never touched, and so takes no memory. Without
// it, the garbage collector runs each time that the producer's buffer has doubled, and finds no garbage.
const heapBallastBytes = 32 << 20

func (p *produceRun) run(in io.Reader, showProgress bool) error {
	defer runtime.KeepAlive(make([]byte, heapBallastBytes))

	endProgress := func() {}
	if showProgress {
		endProgress = p.reporter.Watch(p.progress)
	}

	p.rechecker = startRechecker(p)
	readErr := p.scan(in, p.send)
	p.rechecker.finish()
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

// sentLine is a line whose record has been passed to the producer.
type sentLine struct {
	number int64
	bytes  int   // of the key and the value
	turn   int64 // see offsetPrinter.reserve
}

// send passes the record of the next line to the producer. It blocks while the buffer is full.
func (p *produceRun) send(r *kgo.Record) error {
	if p.failed.Load() {
		return errDelivery
	}
	sent := sentLine{number: p.line + 1, bytes: len(r.Key) + len(r.Value)}
	if p.out != nil {
		var err error
		if sent.turn, err = p.out.reserve(p.stop); err != nil {
			return err
		}
	}

	p.checkSeconds(sent.number, r)
	record := producer.Record{Topic: r.Topic, Key: r.Key, Value: r.Value, Timestamp: r.Timestamp, IdempotencyKey: p.key}
	for _, h := range r.Headers {
		record.Headers = append(record.Headers, producer.Header(h))
	}
	if p.pinned {
		record.Partition = &r.Partition
	}

	p.sentKeyed = p.sentKeyed || p.key != ""
	p.sentUnkeyed = p.sentUnkeyed || p.key == ""
	p.tally.send(sent.bytes)
	p.producer.SendAsyncWithReceipt(p.abort, record, p.rechecker.callback(sent, &record))
	if p.withdrawn {
		return errDelivery
	}
	return nil
}

// done takes the final result of a record.
func (p *produceRun) done(line sentLine, stored producer.Receipt, err error) {
	switch {
	case err == nil, stored.Duplicate: // or the topic has rejected only this line, for its known key
		if p.answered(line, stored, err != nil) == nil {
			return
		}
	case errors.Is(err, producerconfig.ErrStopped): // SendAsync reports this before it returns
		p.tally.withdraw(line.bytes)
		p.withdrawn = true
	default:
		if errors.Is(err, producer.ErrKeyIgnored) {
			p.keysIgnored.Store(true)
		}
		p.tally.fail(line.number, err, errors.Is(err, producer.ErrInDoubt))
	}

	// The printer does not get a failure, because it may be blocked. The run ends now, and its
	// summary prints the results that wait behind this line.
	p.failed.Store(true)
	p.cancel()
}

// answered counts and reports a record whose batch is acknowledged. Only printing it can fail. A
// conflict does not end the run, even if it is rejected, because it says nothing about other lines.
func (p *produceRun) answered(line sentLine, stored producer.Receipt, rejected bool) error {
	if p.o.properties.Acks == producerconfig.AcksNone {
		stored.ConflictUnknown = false // loadTopic has warned of all lines
	}

	last, conflicts := p.tally.ack(line.number, line.bytes, stored, rejected)
	if stored.Conflict {
		p.reportConflict(line.number, conflicts)
	}

	if p.out == nil {
		return nil
	}
	return p.out.finish(line.turn, stored, last)
}
