package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// reaction is what a client does after dedup.conflict=reject has failed a batch, as the table in
// docs/reference/clients.md states it. No client may lose an acknowledged record, store a failed
// one, or acknowledge the conflict.
type reaction struct {
	client string
	// options are those of advice. They make the client send in the order of the IDs, and where it
	// batches by itself, in several batches.
	options string
	// alone means that no other record fails with the conflict.
	alone bool
	// overtaken means that the client sends the batches behind the failed one. Otherwise it may fail
	// those too, depending on when it got their records.
	overtaken bool
	// unordered means that concurrent sends have no order, with or without a conflict.
	unordered bool
	// stuck means that the producer fails all later records of the partition.
	stuck bool
	// slow leaves the client to --all.
	slow bool
}

var reactions = []reaction{
	{client: "java", overtaken: true},
	{client: "java-2.8", overtaken: true, slow: true},
	{client: "confluent-kafka", options: "batch.num.messages=100", overtaken: true},
	{client: "confluent-kafka-1.9", options: "batch.num.messages=100", overtaken: true, slow: true},
	{client: "franz-go", options: "together ProducerBatchMaxBytes=16384"},
	{client: "sarama", options: "together Producer.Flush.MaxMessages=100", overtaken: true},
	{client: "sarama-1.61.0", options: "together Producer.Flush.MaxMessages=100", slow: true},
	{client: "kafka-python", options: "keep-producer", stuck: true},
	{client: "kafka-go", overtaken: true},
	{client: "kafkajs", options: "keep-producer idempotent together"},
	{client: "kafkajs", options: "keep-producer idempotent", alone: true, overtaken: true, unordered: true},
	{client: "kafkajs", options: "keep-producer", alone: true, overtaken: true, unordered: true},
	{client: "platformatic", options: "together"},
	{client: "platformatic", alone: true, overtaken: true},
	{client: "kcat", options: "together"},
}

func reactingClients() (names []string) {
	for _, r := range reactions {
		names = append(names, r.client)
	}
	return slices.Compact(names)
}

const (
	// burstRecords fill several batches of most clients, so that some are in flight behind the one
	// with the record conflictIndex.
	burstRecords  = 1000
	conflictIndex = 5
	// reactionTimeout limits each deliver command.
	reactionTimeout = 90 * time.Second
)

// runConflicts has each client send a conflict among many valid records, and then further records
// with the same producer.
func runConflicts(ctx context.Context, cfg config, root, dir string, out io.Writer) (failures error) {
	for i, r := range reactions {
		if !slices.Contains(cfg.clients, r.client) || r.slow && !cfg.all {
			continue
		}
		command, err := prepareDeliverer(ctx, r.client, root, dir)
		if err != nil {
			return err
		}

		title := strings.TrimSpace(r.client + " " + r.options)
		summary, err := r.run(ctx, cfg.binary, filepath.Join(dir, fmt.Sprint("conflicts-", i)), command)
		status := "ok"
		if err != nil {
			status = "FAILED"
			failures = errors.Join(failures, fmt.Errorf("%s: %w", title, err))
		}
		fmt.Fprintf(out, "%s, after a conflict: %s (%s)\n", title, status, summary)
	}
	return failures
}

func (r reaction) run(ctx context.Context, binary, dir string, command []string) (summary string, err error) {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", fmt.Errorf("create working directory: %w", err)
	}
	broker, err := startFetchBroker(ctx, binary, dir, false)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, broker.Kill()) }()

	cli := commandLine{binary, []string{"-b", broker.Config().Kafka}}
	before, burst, later := paymentIDs("before", 5), paymentIDs("burst", burstRecords), paymentIDs("later", 5)
	if err := storeOriginal(ctx, cli, dir, burst[conflictIndex]); err != nil {
		return "", err
	}

	client, err := programDeliverer(ctx, command, broker.Config().Kafka, strings.Fields(r.options), reactionTimeout)
	if err != nil {
		return "", err
	}
	defer func() {
		if log := client.stop(); err != nil {
			err = fmt.Errorf("%w\n%.2000s", err, log)
		}
	}()

	h := conflictHistory{sent: slices.Concat(before, burst, later), conflict: burst[conflictIndex], later: later}
	for _, ids := range [][]string{before, burst, later} {
		acknowledged, err := client.deliver(ids)
		if err != nil {
			return "", err
		}
		h.acknowledged = append(h.acknowledged, acknowledged...)
	}
	if err := h.read(ctx, cli); err != nil {
		return "", err
	}
	return h.String(), h.check(r)
}

// paymentIDs returns n IDs in ascending order.
func paymentIDs(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("%s-%032d", prefix, i))
	}
	return ids
}

// originalValue is the value that the topic has for the conflict's key.
const originalValue = "original"

// storeOriginal creates the topic, and stores a key with another value than the deliver command has.
// The record key is the idempotency key, because kcat cannot give each record its own header.
func storeOriginal(ctx context.Context, cli commandLine, dir, id string) error {
	file := filepath.Join(dir, "original.txt")
	if err := os.WriteFile(file, []byte(originalValue+"\n"), 0o644); err != nil {
		return fmt.Errorf("write the record: %w", err)
	}
	if _, err := cli.oncemq(ctx, "topic create -p 1 --config dedup.by=key "+paymentsTopic); err != nil {
		return err
	}
	_, err := cli.oncemq(ctx, "produce "+paymentsTopic+" -k "+id+" -f "+file)
	return err
}

// conflictHistory is what a client has sent and reported, and what the broker has of it.
type conflictHistory struct {
	sent, acknowledged []string
	conflict           string
	later              []string // the last of sent, which began after all others had their results

	stored []string // without the original
	copies []keptConflict
	// resent counts the stored records that the client has sent again, which the topic has dropped.
	resent int64
}

// keptConflict is a line of `key conflicts`.
type keptConflict struct {
	Value    string
	Rejected bool
}

func (h *conflictHistory) read(ctx context.Context, cli commandLine) error {
	records, recordsErr := jsonLines[printedRecord](ctx, cli, "consume -e "+paymentsTopic)
	copies, copiesErr := jsonLines[keptConflict](ctx, cli, "key conflicts "+paymentsTopic)
	topics, topicsErr := jsonLines[adminclient.Topic](ctx, cli, "topic describe "+paymentsTopic)
	if err := errors.Join(recordsErr, copiesErr, topicsErr); err != nil {
		return err
	}

	for _, record := range records[1:] {
		h.stored = append(h.stored, record.Payload)
	}
	h.copies = copies
	h.resent = topics[0].Partitions[0].Keys.Duplicates
	return nil
}

// without returns the IDs of a that are not in b.
func without(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(id string) bool { return slices.Contains(b, id) })
}

// failedWithConflict returns the valid records that have failed, without the later ones.
func (h *conflictHistory) failedWithConflict() []string {
	return without(h.sent, slices.Concat(h.acknowledged, h.later, []string{h.conflict}))
}

func (h *conflictHistory) String() string {
	return fmt.Sprintf("%d valid records failed with it, %d of %d later ones failed, %d were sent twice",
		len(h.failedWithConflict()), len(without(h.later, h.acknowledged)), len(h.later), h.resent)
}

// check compares the history with a reaction.
func (h *conflictHistory) check(r reaction) (err error) {
	fail := func(format string, args ...any) { err = errors.Join(err, fmt.Errorf(format, args...)) }

	if lost := without(h.acknowledged, h.stored); len(lost) > 0 {
		fail("%d acknowledged records are not stored, such as %s", len(lost), lost[0])
	}
	if unreported := without(h.stored, h.acknowledged); len(unreported) > 0 {
		fail("%d failed records are stored, such as %s", len(unreported), unreported[0])
	}
	if inOrder := without(h.sent, without(h.sent, h.stored)); !r.unordered && !slices.Equal(h.stored, inOrder) {
		fail("the stored records are not in the order of their sends")
	}
	if h.resent > 0 {
		fail("%d stored records were sent again", h.resent)
	}
	if want := []keptConflict{{Value: h.conflict, Rejected: true}}; !slices.Equal(h.copies, want) {
		fail("the kept conflicts are %v, want %v", h.copies, want)
	}

	if failed := len(h.failedWithConflict()); r.alone != (failed == 0) {
		fail("%d valid records failed with the conflict, which the manual does not say", failed)
	}
	if lastOfBurst := h.sent[len(h.sent)-len(h.later)-1]; r.overtaken && !slices.Contains(h.stored, lastOfBurst) {
		fail("the batches behind the conflict are not stored, which the manual does not say")
	}
	if failed := len(without(h.later, h.acknowledged)); r.stuck != (failed > 0) {
		fail("%d later records failed, which the manual does not say", failed)
	}
	return err
}
