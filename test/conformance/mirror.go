package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// mirrorRunsMax limits the runs at once. They wait for fetches most of the time.
	mirrorRunsMax = 12
	// fetchesBeforeAppend is how many fetches show that a consumer has reached the end of a tail and
	// has fetched there more than once.
	fetchesBeforeAppend = 6
	// tailIdleTime is how long a consumer is watched there at least.
	tailIdleTime = 300 * time.Millisecond
	// sendfileBytes is the size from which the broker sends new batches without reading them.
	sendfileBytes = 64 << 10
)

// innerGaps is a log with every kind of gap between records. Its first record is above 2^32, and a
// client that moves through a gap one offset at a time would take days.
var innerGaps = []shape{
	filler(batch.SpanMax), filler(batch.SpanMax), filler(5),
	extended("none", 5), extended("gzip", 3),
	extended("none", batch.SpanMax), extended("snappy", batch.SpanMax), extended("lz4", batch.SpanMax),
	{codec: "none", offsets: 9, deltas: []int32{2, 6}},
	{codec: "zstd", offsets: 1_000_000, deltas: []int32{300_000, 999_999}},
	filler(1), extended("gzip", 2), filler(1_000_000),
	extended("zstd", batch.SpanMax), filler(batch.SpanMax), filler(1),
	extended("none", 2),
}

// logStarts are offsets of innerGaps: within a filler, and in the gap of an extended batch.
var logStarts = []batch.Offset{batch.SpanMax + 1000, 2*batch.SpanMax + 1000}

// tails are logs that end with a gap.
var tails = []struct {
	name   string
	shapes []shape
}{
	{"short-extension", []shape{extended("none", 4)}},
	{"long-extension", []shape{extended("gzip", batch.SpanMax)}},
	{"large-batch", []shape{{codec: "none", offsets: 3, deltas: []int32{0}, padding: sendfileBytes}}},
	{"short-filler", []shape{extended("none", 2), filler(1)}},
	{"long-fillers", []shape{extended("lz4", 3), filler(batch.SpanMax), filler(batch.SpanMax)}},
}

// runMirror has each client read the gaps of mirrors, at both isolation levels, with the default
// fetch size and with one batch of records per fetch.
func runMirror(ctx context.Context, cfg config, root, dir string, out io.Writer) error {
	var runs []*mirrorRun
	for _, name := range cfg.clients {
		command, err := find(name).prepare(ctx, root, dir)
		if err != nil {
			return err
		}
		for _, isolation := range []string{"read_uncommitted", "read_committed"} {
			runs = append(runs,
				&mirrorRun{client: name, command: command, isolation: isolation},
				&mirrorRun{client: name, command: command, isolation: isolation, small: true})
		}
	}

	return inParallel(runs, mirrorRunsMax, func(i int, r *mirrorRun) error {
		if err := r.run(ctx, cfg.binary, filepath.Join(dir, fmt.Sprint("mirror-", i))); err != nil {
			return fmt.Errorf("%v: %w", r, err)
		}
		fmt.Fprintf(out, "%v: read from %d offsets, and reached the log end from %d: ok\n", r, r.reads, r.drains)
		return nil
	})
}

// mirrorRun is one client's run, on a broker of its own so that its fetches can be counted.
type mirrorRun struct {
	client    string
	command   []string
	isolation string
	small     bool // whether fetch.max.bytes is smallFetchBytes

	broker        *brokerproc.Broker
	copier        *rawclient.Client
	program       *program
	reads, drains int
}

func (r *mirrorRun) String() string {
	if r.small {
		return r.client + ", " + r.isolation + ", one batch per fetch"
	}
	return r.client + ", " + r.isolation
}

func (r *mirrorRun) run(ctx context.Context, binary, dir string) (err error) {
	if r.broker, err = startFetchBroker(ctx, binary, dir, r.small); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.broker.Kill()) }()

	addr := r.broker.Config().Kafka
	if r.copier, err = rawclient.Dial(addr, rawclient.Options{ClientID: adminapi.CopierClientID, Timeout: commandTimeout}); err != nil {
		return err
	}
	defer r.copier.Close()

	if r.program, err = startProgram(ctx, withIsolation(r.command, r.isolation), addr); err != nil {
		return err
	}
	err = r.readAll(ctx)
	if logs := r.program.stop(); err != nil {
		return fmt.Errorf("%w\n%s", err, logs)
	}
	return nil
}

func (r *mirrorRun) readAll(ctx context.Context) error {
	if err := r.readInnerGaps(); err != nil {
		return fmt.Errorf("inner gaps: %w", err)
	}
	for _, tail := range tails {
		if err := r.readTail(ctx, tail.name, tail.shapes); err != nil {
			return fmt.Errorf("%s: %w", tail.name, err)
		}
	}
	return nil
}

// create returns a new mirror with these batches.
func (r *mirrorRun) create(name string, shapes []shape) (*mirrorLog, error) {
	log, err := createMirror(r.copier, name)
	if err != nil {
		return nil, err
	}
	log.showsFillers = r.client == "kafka-go"

	batches, err := log.plan(shapes)
	if err != nil {
		return nil, err
	}
	return log, log.write(batches)
}

// readInnerGaps reads to the end from around each gap, and then from log start offsets within gaps.
func (r *mirrorRun) readInnerGaps() error {
	log, err := r.create("inner", innerGaps)
	if err != nil {
		return err
	}

	for _, from := range log.probes {
		if err := r.read(log, from); err != nil {
			return err
		}
	}

	for _, start := range logStarts {
		if _, err := r.copier.DeleteRecords(log.topic, 0, start); err != nil {
			return err
		}
		if err := r.read(log, start); err != nil {
			return fmt.Errorf("at the log start: %w", err)
		}
	}
	return nil
}

// readTail requires a client's position to reach the log end behind a gap. It then has the client
// wait there for more records, once after reading the log and once from within the gap. At last the
// log starts within the gap, as after retention.
func (r *mirrorRun) readTail(ctx context.Context, name string, shapes []shape) error {
	log, err := r.create(name, shapes)
	if err != nil {
		return err
	}
	for _, from := range log.probes {
		if err := r.drain(log, from); err != nil {
			return err
		}
	}

	if err := r.readDuringAppend(ctx, log, 0, shapes); err != nil {
		return err
	}
	if err := r.readDuringAppend(ctx, log, log.end-1, shapes); err != nil {
		return err
	}

	if _, err := r.copier.DeleteRecords(log.topic, 0, log.end-1); err != nil {
		return err
	}
	return r.drain(log, log.end-1)
}

func (r *mirrorRun) drain(log *mirrorLog, from batch.Offset) error {
	if !hasPosition(r.client) {
		return nil
	}
	r.drains++
	return expectPosition(r.program, log.topic.Name, 0, int64(from), int64(log.end), log.from(from))
}

func (r *mirrorRun) read(log *mirrorLog, from batch.Offset) error {
	r.reads++
	return readRecords(r.program, log.topic.Name, 0, int64(from), log.from(from))
}

// readDuringAppend reads from an offset, and appends batches once the client waits at the log end.
func (r *mirrorRun) readDuringAppend(ctx context.Context, log *mirrorLog, from batch.Offset, shapes []shape) error {
	batches, err := log.plan(shapes)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	var readErr error
	var reading sync.WaitGroup
	reading.Go(func() {
		readErr = r.read(log, from)
		cancel() // a client that has failed fetches no more
	})

	err = errors.Join(r.awaitIdle(ctx), log.write(batches))
	reading.Wait()
	return errors.Join(err, readErr)
}

// awaitIdle returns once the client has fetched several times and for tailIdleTime. It fails if the
// client does not wait in its fetches, apart from the few that return data.
func (r *mirrorRun) awaitIdle(ctx context.Context) error {
	begin := time.Now()
	before, err := countFetches(ctx, r.broker)
	if err != nil {
		return err
	}

	ticker := time.NewTicker(tailIdleTime / 2)
	defer ticker.Stop()
	for {
		<-ticker.C
		after, err := countFetches(ctx, r.broker)
		if err != nil {
			return err
		}

		fetches, took := after-before, time.Since(begin)
		if fetches > fetchesBeforeAppend+idleFetchesPerSecondMax*took.Seconds() {
			return fmt.Errorf("the consumer spins at the log end: %v fetches in %v", fetches, took)
		}
		if fetches >= fetchesBeforeAppend && took >= tailIdleTime {
			return nil
		}
	}
}
