package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
)

// runCompacted has each client read a compacted topic from every offset, and resume from a commit
// whose records and leader epoch are compacted away. Its position must then reach the end of that
// topic, and of those in gapends.go.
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
		readers = append(readers, &compactedReader{client: name, command: command, topic: topic})
	}
	if err := topic.produce(ctx, compactedEpochs[0]); err != nil {
		return err
	}
	committed := len(topic.records)
	runReaders(ctx, readers, func(r *compactedReader, p *program) error { return r.consume(p, 0) })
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
	runReaders(ctx, readers, func(r *compactedReader, p *program) error { return r.consume(p, committed) })
	runReaders(ctx, readers, (*compactedReader).readFromEveryOffset)

	ends, err := topic.writeGapEnds(ctx)
	if err != nil {
		return err
	}
	ends = append(ends, gapEnd{topic: compactedName, values: topic.records})
	for _, r := range readers {
		r.command = withIsolation(r.command, "read_committed")
	}
	runReaders(ctx, readers, func(r *compactedReader, p *program) error { return r.reachEnds(p, ends) })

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
	client  string
	command []string
	topic   *compactedTopic
	err     error
}

// runReaders runs a step in a new program of each client that has not failed.
func runReaders(ctx context.Context, readers []*compactedReader, step func(*compactedReader, *program) error) {
	var running sync.WaitGroup
	for _, r := range readers {
		if r.err != nil {
			continue
		}
		running.Go(func() {
			var p *program
			if p, r.err = startProgram(ctx, r.command, r.topic.cluster.Addr(0)); r.err != nil {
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
	m, err := joinGroup(p, r.client, compactedName)
	if err != nil {
		return err
	}
	if err := m.await(r.topic.from(from)); err != nil {
		return err
	}
	return m.leave(r.topic.from(from))
}

func (r *compactedReader) readFromEveryOffset(p *program) error {
	for partition := range codecs {
		for from := range r.topic.records {
			if err := expectRead(p, compactedName, partition, from, r.topic.from(from)); err != nil {
				return err
			}
		}
	}
	return nil
}

// reachEnds reads each topic from its first and from its last offset.
func (r *compactedReader) reachEnds(p *program, ends []gapEnd) error {
	if !hasPosition(r.client) {
		return nil
	}

	for _, e := range ends {
		end := len(e.values)
		for _, from := range []int{0, end - 1} {
			if err := expectPosition(p, e.topic, 0, int64(from), int64(end), linesFrom(e.values, from)); err != nil {
				return err
			}
		}
	}
	return nil
}
