package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// What all merging applications have in common.
const (
	mergedTopic = "merged"
	mergeGroup  = "merge"
)

// merge checks an application that copies the records of gapTopics to mergedTopic. A gap must
// neither stop it nor look like a loss.
type merge struct {
	f      *fixture
	writer *gapWriter
	// command returns the application's command, to which its arguments are appended.
	command func(context.Context) ([]string, error)
	// checkCommitted fails unless the application has saved its progress behind all its results.
	checkCommitted func(context.Context) error
	groups         []string // in which a killed application leaves members

	program *program
}

func quixSteps(f *fixture) []step {
	m := &merge{f: f, groups: []string{mergeGroup}}
	m.command = func(ctx context.Context) ([]string, error) { return f.python(ctx, "quix", "merge.py") }
	m.checkCommitted = m.checkGroupCommitted
	return m.steps()
}

func sparkSteps(f *fixture) []step {
	m := &merge{f: f}
	m.command = func(ctx context.Context) ([]string, error) {
		// Spark needs a larger heap, and by default listens on the machine's own address.
		command, err := f.java(ctx, "spark", "-Xmx768m", "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED", f.source("spark/Merge.java"))
		return append([]string{"env", "SPARK_LOCAL_IP=127.0.0.1"}, command...), err
	}
	m.checkCommitted = m.checkSparkCommitted
	return m.steps()
}

func (m *merge) steps() []step {
	w := newGapWriter(m.f)
	m.writer = w

	// An application that waits at a gap may already have that topic's records. Only a later record
	// of another topic shows that it has moved on.
	movesOn := sequence(m.verify, w.writePlain, m.verify)
	writeAll := sequence(w.endWithDuplicate, w.endWithAbort, w.endWithCommit, w.writePlain)

	return []step{
		{"create topics", sequence(m.f.enableTransactions, w.createTopics, m.createOutput)},
		{"compact a topic, and migrate two others", sequence(w.writeCompacted, w.writeMirrors)},
		{"read past the gaps of compaction and of mirrors", sequence(m.start, movesOn)},
		{"read past a duplicate at the end of a batch", sequence(w.endWithDuplicate, movesOn)},
		{"read past a commit marker", sequence(w.endWithCommit, movesOn)},
		{"read past an aborted transaction", sequence(w.endWithAbort, movesOn)},
		{"kill each node", func(ctx context.Context) error { return m.f.killEachNode(ctx, writeAll, movesOn) }},
		{"kill the application", m.kill},
		{"restart: it resumes at the gaps", sequence(w.writePlain, m.start, movesOn, writeAll, movesOn)},
	}
}

func (m *merge) createOutput(ctx context.Context) error {
	return m.f.oncemq.createTopic(ctx, mergedTopic, 1)
}

func (m *merge) start(ctx context.Context) error {
	command, err := m.command(ctx)
	if err != nil {
		return err
	}
	args := []string{m.f.oncemq.bootstrap(), strings.Join(gapTopics, ","), m.f.path(stateDir)}
	m.program, err = m.f.start("merge", slices.Concat(command, args)...)
	return err
}

// kill kills the application once it has committed, so that its successor repeats no result.
func (m *merge) kill(ctx context.Context) error {
	if err := await(ctx, func() error { return m.checkCommitted(ctx) }); err != nil {
		return err
	}
	if err := m.program.kill(); err != nil || len(m.groups) == 0 {
		return err
	}
	return m.f.oncemq.removeMembers(ctx, m.groups...)
}

// verify waits until mergedTopic has the visible records of each topic, once and in order.
func (m *merge) verify(ctx context.Context) error {
	return await(ctx, func() error {
		partitions, err := m.f.oncemq.read(ctx, mergedTopic)
		if err != nil {
			return err
		}

		got := make(map[string][]string)
		for _, r := range partitions[0] {
			topic, _, _ := strings.Cut(string(r.Value), " ")
			if !slices.Contains(gapTopics, topic) {
				return fmt.Errorf("%w: unexpected %q at offset %d", errWrongResult, r.Value, r.Offset)
			}
			got[topic] = append(got[topic], string(r.Value))
		}

		var errs []error
		for _, topic := range gapTopics {
			errs = append(errs, compare("the copy of "+topic, got[topic], m.writer.visible[topic]))
		}
		return errors.Join(errs...)
	})
}

// checkGroupCommitted fails unless mergeGroup's offsets are behind the last record of each topic.
func (m *merge) checkGroupCommitted(ctx context.Context) error {
	committed, err := m.f.oncemq.admin.FetchOffsets(ctx, mergeGroup)
	if err != nil {
		return fmt.Errorf("fetch offsets of %s: %w", mergeGroup, err)
	}

	for _, topic := range gapTopics {
		last, err := m.writer.checkVisible(ctx, topic)
		if err != nil {
			return err
		}
		if at := committed[topic][0].At; at <= last {
			return fmt.Errorf("%s has committed offset %d of %s, want more than %d", mergeGroup, at, topic, last)
		}
	}
	return nil
}

// checkSparkCommitted fails unless Spark has completed every micro-batch that it has begun. Its
// checkpoint has a file for each in "offsets", and for each completed one in "commits".
func (m *merge) checkSparkCommitted(context.Context) error {
	begun, err := os.ReadDir(filepath.Join(m.f.path(stateDir), "offsets"))
	if err != nil {
		return err
	}

	for _, file := range begun {
		if _, err := os.Stat(filepath.Join(m.f.path(stateDir), "commits", file.Name())); err != nil {
			return fmt.Errorf("a micro-batch is not complete: %w", err)
		}
	}
	return nil
}
