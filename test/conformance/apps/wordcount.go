package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// What all word counts have in common.
const (
	textTopic   = "text"
	countsTopic = "counts"
	countGroup  = "wordcount"
	stateDir    = "state"
)

// wordCount checks a stream processor that splits the lines of textTopic into words, and writes
// each word's new count to countsTopic.
type wordCount struct {
	f         *fixture
	command   func(context.Context) ([]string, error)
	inputs    []string // the topics that countGroup consumes
	changelog string   // the compacted topic that the processor creates for its state
	// tuneChangelog alters the changelog for eager compaction, if the processor does not set that.
	tuneChangelog bool

	program *program
	rounds  int
	counts  map[string]int // of the words sent
}

func (w *wordCount) steps() []step {
	w.counts = make(map[string]int)
	round := sequence(w.send, w.verify)
	return []step{
		{"count words", sequence(w.f.createWordTopics, w.start, round)},
		{"work until the changelog is compacted", func(ctx context.Context) error {
			if w.tuneChangelog {
				if err := w.f.oncemq.alterTopic(ctx, w.changelog, eagerCompaction("")...); err != nil {
					return err
				}
			}
			return w.f.oncemq.workUntilCompacted(ctx, round, w.changelog)
		}},
		{"kill each node", func(ctx context.Context) error { return w.f.killEachNode(ctx, w.send, w.verify) }},
		{"kill the application and delete its state", sequence(w.awaitCommitted, w.kill)},
		{"restart: every count goes on from the changelog", sequence(w.sendAllWords, w.start, w.verify, round)},
	}
}

func (f *fixture) createWordTopics(ctx context.Context) error {
	return errors.Join(f.oncemq.createTopic(ctx, textTopic, 3), f.oncemq.createTopic(ctx, countsTopic, 1))
}

func (w *wordCount) start(ctx context.Context) error {
	command, err := w.command(ctx)
	if err != nil {
		return err
	}
	w.program, err = w.f.start("wordcount", command...)
	return err
}

func (w *wordCount) awaitCommitted(ctx context.Context) error {
	for _, topic := range w.inputs {
		if err := w.f.oncemq.awaitCommitted(ctx, countGroup, topic); err != nil {
			return err
		}
	}
	return nil
}

func (w *wordCount) kill(ctx context.Context) error {
	if err := w.program.kill(); err != nil {
		return err
	}
	if err := os.RemoveAll(w.f.path(stateDir)); err != nil {
		return err
	}
	return w.f.oncemq.removeMembers(ctx, countGroup)
}

// send sends words that occur in every round, and words that occur only in this one, whose counts
// must survive among the overwritten ones.
func (w *wordCount) send(ctx context.Context) error {
	w.rounds++
	var lines []string
	for i := range 20 {
		lines = append(lines, fmt.Sprintf("always often-%d round-%d-%d", i%7, w.rounds, i%3))
	}
	return w.sendLines(ctx, lines)
}

// sendAllWords sends each word once more, which reveals its restored count.
func (w *wordCount) sendAllWords(ctx context.Context) error {
	var lines []string
	for word := range w.counts {
		lines = append(lines, word)
	}
	return w.sendLines(ctx, lines)
}

func (w *wordCount) sendLines(ctx context.Context, lines []string) error {
	var records []*kgo.Record
	for i, line := range lines {
		records = append(records, &kgo.Record{Topic: textTopic, Key: []byte(strconv.Itoa(i)), Value: []byte(line)})
		for _, word := range strings.Fields(line) {
			w.counts[word]++
		}
	}
	return w.f.oncemq.produce(ctx, records...)
}

// verify waits until the output has the counts 1, 2, ... of each word, up to the number sent.
func (w *wordCount) verify(ctx context.Context) error {
	return await(ctx, func() error {
		partitions, err := w.f.oncemq.read(ctx, countsTopic)
		if err != nil {
			return err
		}
		return checkCounts(partitions[0], w.counts, w.counts)
	})
}

// checkCounts checks that each word's results are the counts 1, 2, ... It returns errWrongResult if
// they are not or exceed the number sent, and another error while they are below the number wanted.
func checkCounts(results []*kgo.Record, wanted, sent map[string]int) error {
	got := make(map[string]int)
	for _, r := range results {
		word := string(r.Key)
		got[word]++
		if string(r.Value) != strconv.Itoa(got[word]) || got[word] > sent[word] {
			return fmt.Errorf("%w: result %d for %q, at offset %d of partition %d, is %s, and the word was sent %d times",
				errWrongResult, got[word], word, r.Offset, r.Partition, r.Value, sent[word])
		}
	}
	for word, want := range wanted {
		if got[word] < want {
			return fmt.Errorf("count of %q is %d, want %d", word, got[word], want)
		}
	}
	return nil
}
