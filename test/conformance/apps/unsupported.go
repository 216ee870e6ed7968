package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

// unsupportedSteps runs the modes that OnceMQ does not support. Each must report the error that
// docs/from-kafka.md shows for it.
func unsupportedSteps(f *fixture) []step {
	fails := func(setting string, command func(context.Context, ...string) ([]string, error)) step {
		return step{setting, func(ctx context.Context) error {
			command, err := command(ctx, setting)
			if err != nil {
				return err
			}
			return f.awaitDocumentedError(ctx, setting, command)
		}}
	}
	spring := &wordCount{
		f: f, counts: make(map[string]int),
		command: func(ctx context.Context) ([]string, error) { return f.spring(ctx, "WordCount") },
	}
	return []step{
		{"create topics", f.createWordTopics},
		{springTransactions + ": the listener skips records", spring.skipInTransactions},
		{"restart without it: the skipped records arrive", sequence(spring.start, spring.verify, spring.kill)},
		fails("processing.guarantee=exactly_once_v2", f.streams),
		fails("group.protocol=streams", f.streams),
		fails("exactly.once.source.support=enabled", (&worker{f: f, project: "connect"}).command),
		fails("new.exactly.once.source.support=enabled", f.mirrorWithin),
	}
}

// mirrorWithin returns the command of a MirrorMaker that copies the text topic from the alias old to
// the alias new, which both stand for OnceMQ.
func (f *fixture) mirrorWithin(ctx context.Context, extra ...string) ([]string, error) {
	return f.mirrorMaker(ctx, slices.Concat(quickMirror("old", "new", f.nodes.Nodes()), []string{
		"clusters=old,new", "old.bootstrap.servers=" + f.oncemq.bootstrap(), "new.bootstrap.servers=" + f.oncemq.bootstrap(),
		"old->new.enabled=true", "old->new.topics=" + textTopic,
		"heartbeats.replication.enabled=false", // each copy of that topic would be copied again
		"emit.heartbeats.enabled=false", "emit.checkpoints.enabled=false", "sync.topic.acls.enabled=false",
	}, extra))
}

const springTransactions = "spring.kafka.producer.transaction-id-prefix"

// skipInTransactions checks the manual's warning about Spring Kafka with transactions: the program
// keeps running and gives up on every record, but commits no offset.
func (w *wordCount) skipInTransactions(ctx context.Context) error {
	want, err := w.f.documentedError(springTransactions)
	if err != nil {
		return err
	}
	command, err := w.f.spring(ctx, "WordCount", "--"+springTransactions+"=tx-")
	if err != nil {
		return err
	}
	if w.program, err = w.f.start("transactions", command...); err != nil {
		return err
	}
	// With more records than partitions, the listener must move past one to reach another.
	lines := []string{"one", "two", "three", "four"}
	if err := w.sendLines(ctx, lines); err != nil {
		return err
	}
	partitions, err := w.f.oncemq.read(ctx, textTopic)
	if err != nil {
		return err
	}
	messages := []string{want}
	for _, r := range slices.Concat(partitions...) {
		messages = append(messages, fmt.Sprintf("exhausted for %s-%d@%d", r.Topic, r.Partition, r.Offset))
	}
	if err := awaitLogged(ctx, w.f.path("transactions.log"), messages...); err != nil {
		return err
	}
	ends, err := w.f.oncemq.endOffsets(ctx, countsTopic)
	if err != nil {
		return err
	}
	committed, err := w.f.oncemq.admin.FetchOffsets(ctx, countGroup)
	if err != nil {
		return err
	}

	// The broker itself commits offset 0 in a partition that was still empty.
	committed.KeepFunc(func(o kadm.OffsetResponse) bool { return o.At > 0 })
	if ends[0].Offset != 0 || len(committed) != 0 {
		return fmt.Errorf("got %d results and the committed offsets %v, want neither", ends[0].Offset, committed)
	}
	return w.kill(ctx)
}

// documentedError returns the last code span of the manual's table row that has the setting.
func (f *fixture) documentedError(setting string) (string, error) {
	page, err := f.manual()
	if err != nil {
		return "", err
	}
	_, rest, _ := strings.Cut(page, "| `"+setting+"` |")
	row, _, _ := strings.Cut(rest, "\n")
	spans := strings.Split(row, "`")
	if len(spans) < 3 {
		return "", fmt.Errorf("docs/from-kafka.md shows no error for %s", setting)
	}
	return spans[len(spans)-2], nil
}

// awaitDocumentedError runs a command until it prints the manual's error for the setting.
func (f *fixture) awaitDocumentedError(ctx context.Context, setting string, command []string) error {
	want, err := f.documentedError(setting)
	if err != nil {
		return err
	}
	log := f.path(setting + ".log")
	process, err := apachekafka.StartProcess(log, command[0], command[1:]...)
	if err != nil {
		return err
	}
	return errors.Join(awaitLogged(ctx, log, want), process.Kill())
}

// awaitLogged waits until a log file contains all the messages.
func awaitLogged(ctx context.Context, log string, messages ...string) error {
	return await(ctx, func() error {
		printed, err := os.ReadFile(log)
		if err != nil {
			return err
		}
		for _, want := range messages {
			if !strings.Contains(string(printed), want) {
				return fmt.Errorf("%s lacks %q", log, want)
			}
		}
		return nil
	})
}
