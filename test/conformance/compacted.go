package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// runCompacted has each client read a compacted topic from every offset, and resume from a commit
// whose records and leader epoch are compacted away.
func runCompacted(ctx context.Context, cfg config, root, dir string, out io.Writer) (err error) {
	topic, err := startCompactedTopic(ctx, cfg.binary, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, topic.cluster.Close()) }()
	var readers []*compactedReader
	for _, name := range cfg.clients {
		command, err := find(name).prepare(ctx, root, dir)
		if err != nil {
			return err
		}
		t := &target{bootstrap: topic.cluster.Addr(0)}
		readers = append(readers, &compactedReader{client: name, topic: topic, start: t.starter(ctx, command)})
	}
	if err := topic.produce(ctx, compactedEpochs[0]); err != nil {
		return err
	}
	committed := len(topic.records)
	runReaders(readers, func(r *compactedReader, p *program) error { return r.consume(p, 0) })
	for _, batches := range compactedEpochs[1:] {
		if err := topic.restart(ctx); err != nil {
			return err
		}
		if err := topic.produce(ctx, batches); err != nil {
			return err
		}
	}
	if err := topic.compact(ctx); err != nil {
		return err
	}
	runReaders(readers, func(r *compactedReader, p *program) error { return r.consume(p, committed) })
	runReaders(readers, (*compactedReader).readFromEveryOffset)
	for _, r := range readers {
		if r.err != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", r.client, r.err))
			continue
		}
		fmt.Fprintf(out, "%s: resumed, and read from each of %d offsets in %d codecs: ok\n", r.client, len(topic.records), len(codecs))
	}
	return err
}

// compactedReader is one client's run.
type compactedReader struct {
	client string
	topic  *compactedTopic
	start  func() (*program, error)
	err    error
}

// runReaders runs a step in a new program of each client that has not failed.
func runReaders(readers []*compactedReader, step func(*compactedReader, *program) error) {
	var running sync.WaitGroup
	for _, r := range readers {
		if r.err != nil {
			continue
		}
		running.Go(func() {
			var p *program
			if p, r.err = r.start(); r.err != nil {
				return
			}
			err := step(r, p)
			if logs := p.stop(); err != nil {
				r.err = fmt.Errorf("%w\n%s", err, logs)
			}
		})
	}
	running.Wait()
}

// consume requires the client's consumer group to deliver the records from an offset on, and commits.
func (r *compactedReader) consume(p *program, from int) error {
	if _, err := p.call(commandTimeout, "join", r.client, compactedName); err != nil {
		return err
	}
	want := r.topic.from(from)
	var lines []string
	for begin := time.Now(); len(lines) < len(want)*len(codecs) && time.Since(begin) < rebalanceTimeout; {
		more, err := p.call(commandTimeout, "poll")
		if err != nil {
			return err
		}
		lines = append(lines, more...)
		if len(more) > 0 { // some programs deliver nothing further before a commit
			if _, err := p.call(commandTimeout, "commit"); isFailure(err) {
				return err
			}
		}
	}
	more, err := p.call(commandTimeout, "leave")
	if err != nil {
		return err
	}
	got := make(map[string][]string)
	for _, line := range append(lines, more...) {
		partition, record, _ := strings.Cut(line, " ")
		got[partition] = append(got[partition], record)
	}
	for partition, codec := range codecs {
		if got := got[strconv.Itoa(partition)]; !slices.Equal(got, want) {
			return fmt.Errorf("%s: consumer group at offset %d got %q, want %q", codec, from, got, want)
		}
	}
	return nil
}

func (r *compactedReader) readFromEveryOffset(p *program) error {
	for partition, codec := range codecs {
		for from := range r.topic.records {
			want := r.topic.from(from)
			got, err := p.call(commandTimeout, "read", compactedName, partition, from, len(want))
			if err != nil {
				return fmt.Errorf("%s: from offset %d: %w", codec, from, err)
			}
			for i, line := range got {
				if words := strings.Fields(line); len(words) == 3 {
					got[i] = words[0] + " " + words[2] // without the timestamp
				}
			}
			if !slices.Equal(got, want) {
				return fmt.Errorf("%s: from offset %d got %q, want %q", codec, from, got, want)
			}
		}
	}
	return nil
}
