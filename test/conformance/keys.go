package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	keyedName = "keyed"
	// smallFetchBytes is the lowest fetch.max.bytes. With it, a fetch returns a single batch.
	smallFetchBytes = 1024
	// idleTime is how long a consumer is watched at the log end.
	idleTime = 3 * time.Second
	// idleFetchesPerSecondMax tells an idle consumer from one that refetches a batch without waiting.
	// kafka-go's timeouts allow the most, 50; a slow machine only lowers the rate.
	idleFetchesPerSecondMax = 100
)

// The batches of three producers, in which a letter is a key. The first two end the log with a gap.
var (
	// Leading, inner and trailing gaps; duplicates only, in order, out of order, and of two batches;
	// and duplicates within a batch.
	firstBatches  = []string{"abcd", "aefg", "hbci", "jkab", "abcd", "dcba", "llmm", "efgh", "nabc"}
	secondBatches = []string{"abcd", "aaaa", "abco", "pabc", "abqc", "rabc"}
	lastBatches   = []string{"opqr", "stuv"}
)

// runKeys has each client produce duplicates to a topic with idempotency keys and consume the gaps
// that they leave, with the default fetch size and with one batch per fetch. It then tests keys in
// topic scope.
func runKeys(ctx context.Context, cfg config, root, dir string, out io.Writer) error {
	var runs []*keyedRun
	commands := make(map[string][]string)
	for _, name := range cfg.clients {
		command, err := find(name).prepare(ctx, root, dir)
		if err != nil {
			return err
		}
		commands[name] = command
		runs = append(runs, &keyedRun{client: name, command: command}, &keyedRun{client: name, command: command, small: true})
	}

	err := inParallel(runs, maxParallel, func(i int, r *keyedRun) error {
		if err := r.run(ctx, cfg.binary, filepath.Join(dir, fmt.Sprint("keys-", i))); err != nil {
			return fmt.Errorf("%v: %w", r, err)
		}
		fmt.Fprintf(out, "%v: produced duplicates, passed the last gap, resumed in it and read from each gap in %d codecs: ok\n", r, len(codecs))
		return nil
	})
	return errors.Join(err, runKeyAccess(ctx, cfg.binary, dir, out),
		runTopicKeys(ctx, cfg.binary, dir, commands, append(paymentSteps, outageStep), out))
}

// keyedRun is one client's run, on a broker of its own so that its fetches can be counted. The
// topic's partitions have the same records in different codecs.
type keyedRun struct {
	client  string
	command []string
	small   bool // whether fetch.max.bytes is smallFetchBytes
	dir     string
	broker  *brokerproc.Broker
	log     keyedLog
}

func (r *keyedRun) String() string {
	if r.small {
		return r.client + ", one batch per fetch"
	}
	return r.client
}

func (r *keyedRun) run(ctx context.Context, binary, dir string) (err error) {
	r.dir = dir
	if r.broker, err = startFetchBroker(ctx, binary, dir, r.small); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.broker.Kill()) }()
	if err := r.createTopic(); err != nil {
		return err
	}
	for _, step := range []func(context.Context, *program) error{r.consumeToGap, r.resumeInGap, r.seekIntoGaps} {
		p, err := startProgram(ctx, withIsolation(r.command, "read_uncommitted"), r.broker.Config().Kafka)
		if err != nil {
			return err
		}
		err = step(ctx, p)
		if logs := p.stop(); err != nil {
			return fmt.Errorf("%w\n%s", err, logs)
		}
	}
	return nil
}

func (r *keyedRun) createTopic() error {
	conn, err := rawclient.Dial(r.broker.Config().Kafka, rawclient.Options{})
	if err != nil {
		return err
	}
	defer conn.Close()
	by := "header"
	if r.client == "kcat" { // it cannot give each record its own header
		by = "key"
	}

	// Each partition gets the same keys, and a duplicate has another value than its original.
	configs := map[string]string{"dedup.by": by, "dedup.scope": "partition", "dedup.conflict": "drop"}
	_, err = conn.CreateReplicatedTopic(keyedName, int32(len(codecs)), 1, configs)
	return err
}

// consumeToGap produces, and has a consumer group read up to the gap at the log end and commit.
func (r *keyedRun) consumeToGap(ctx context.Context, p *program) error {
	if err := r.send(p, "idempotent", firstBatches); err != nil {
		return err
	}
	m, err := joinGroup(p, r.client, keyedName)
	if err != nil {
		return err
	}
	return errors.Join(m.await(r.log.from(0)), r.idle(ctx, m), m.leave(r.log.from(0)), r.reachEnd(p))
}

// reachEnd requires the client's position to pass the gap at the log end, from before and within it.
func (r *keyedRun) reachEnd(p *program) error {
	if !hasPosition(r.client) {
		return nil
	}

	end := len(r.log.keys)
	for partition := range codecs {
		for _, from := range []int{0, end - 2} {
			if err := expectPosition(p, keyedName, partition, int64(from), int64(end), r.log.from(from)); err != nil {
				return err
			}
		}
	}
	return nil
}

// resumeInGap has the consumer group resume from its commit, which is inside the gap for most
// clients, and go on when a producer without idempotence appends.
func (r *keyedRun) resumeInGap(ctx context.Context, p *program) error {
	m, err := joinGroup(p, r.client, keyedName)
	if err != nil {
		return err
	}
	if err := r.idle(ctx, m); err != nil {
		return err
	}
	end := len(r.log.keys)
	if err := r.send(p, "plain", secondBatches); err != nil {
		return err
	}
	return errors.Join(m.await(r.log.from(end)), m.leave(r.log.from(end)))
}

// seekIntoGaps reads from each offset that has no record.
func (r *keyedRun) seekIntoGaps(_ context.Context, p *program) error {
	if err := r.send(p, "idempotent", lastBatches); err != nil {
		return err
	}
	for partition := range codecs {
		for from, key := range r.log.keys {
			if key != 0 {
				continue
			}
			if err := expectRead(p, keyedName, partition, from, r.log.from(from)); err != nil {
				return err
			}
		}
	}
	return nil
}

// send produces batches to every partition with new producers, and checks the reported offsets.
func (r *keyedRun) send(p *program, mode string, batches []string) error {
	lines, want := r.log.add(batches)
	file := filepath.Join(r.dir, "records")
	if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		return fmt.Errorf("write the records: %w", err)
	}
	for partition, codec := range codecs {
		got, err := p.call(commandTimeout, "send", keyedName, partition, codec, file, mode)
		if err != nil {
			return fmt.Errorf("%s, %s: %w", codec, mode, err)
		}
		if !slices.EqualFunc(got, want, func(got string, want int) bool {
			return got == strconv.Itoa(want) || want < 0 && got == "None" // confluent-kafka hides negative offsets
		}) {
			return fmt.Errorf("%s, %s: got offsets %v, want %v", codec, mode, got, want)
		}
	}
	return nil
}

// idle requires a consumer at the log end to wait in its fetches.
func (r *keyedRun) idle(ctx context.Context, m *groupReader) error {
	before, err := countFetches(ctx, r.broker)
	if err != nil {
		return err
	}
	begin := time.Now()
	for time.Since(begin) < idleTime {
		if err := m.poll(); err != nil {
			return err
		}
	}
	after, err := countFetches(ctx, r.broker)
	if took := time.Since(begin); err == nil && after-before > idleFetchesPerSecondMax*took.Seconds() {
		return fmt.Errorf("the consumer spins at the log end: %v fetches in %v", after-before, took)
	}
	return err
}
