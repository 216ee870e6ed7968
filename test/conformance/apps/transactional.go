package main

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// This file starts the applications that exactlyOnce checks.

// starter returns a function that starts the program with a command.
func (f *fixture) starter(name string, command func(context.Context) ([]string, error)) func(context.Context) (*program, error) {
	return func(ctx context.Context) (*program, error) {
		args, err := command(ctx)
		if err != nil {
			return nil, err
		}
		return f.start(name, args...)
	}
}

// streamsExactlyOnce counts words in a state store. A restart with the same state directory has the
// same transactional ID, and so fences the killed process. extra are further properties.
func streamsExactlyOnce(f *fixture, extra ...string) *exactlyOnce {
	properties := append([]string{"processing.guarantee=exactly_once_v2", "producer.linger.ms=5"}, extra...)
	return &exactlyOnce{
		f: f, output: countsTopic, groups: []string{countGroup}, send: f.sendAs(func(in input) string { return in.word }),
		start: f.starter("wordcount", func(ctx context.Context) ([]string, error) {
			return f.streams(ctx, properties...)
		}),
	}
}

func streamsExactlyOnceSteps(f *fixture) []step {
	e := streamsExactlyOnce(f)
	// The application writes one changelog record for each input.
	awaitCompacted := func(ctx context.Context) error {
		return await(ctx, func() error {
			changelog, err := f.oncemq.read(ctx, streamsChangelog)
			if n := len(slices.Concat(changelog...)); err == nil && n >= e.inputs*3/4 {
				err = fmt.Errorf("%s has %d records for %d inputs", streamsChangelog, n, e.inputs)
			}
			return err
		})
	}
	// Without its state directory, the application takes a new transactional ID, so only the
	// timeout ends the killed process's transaction.
	deleteState := func(context.Context) error { return os.RemoveAll(f.path(stateDir)) }
	return append(e.steps(),
		step{"the changelog is compacted", awaitCompacted},
		step{"kill the application and delete its state: the transaction times out",
			e.underLoad(sequence(e.pauseInTransaction, e.kill, deleteState, e.restart, e.verify))})
}

func streamsShortSteps(f *fixture) []step {
	e := streamsExactlyOnce(f)
	return []step{e.firstStep(), e.nodesStep(), e.applicationStep()}
}

// flinkSteps checks Flink's sink with a transaction naming strategy. To abort what a killed job has
// left open, INCREMENTING probes transactional IDs, and POOLING lists transactions. The timeout is
// Flink's default of an hour, so nothing else ends them in time.
func flinkSteps(naming string) func(*fixture) []step {
	return func(f *fixture) []step {
		e := &exactlyOnce{f: f, output: countsTopic, send: f.sendAs(func(in input) string { return in.word + " " + countText(in) })}
		e.start = f.starter("flink", func(ctx context.Context) ([]string, error) {
			// Flink cannot load the classes of a program that runs from its source file.
			if err := f.compile(ctx, "flink", "Copy.java"); err != nil {
				return nil, err
			}
			return f.java(ctx, "flink", "Copy", f.oncemq.bootstrap(), f.path("checkpoints"), naming)
		})
		return e.steps()
	}
}

// springExactlyOnceSteps checks a listener that runs in transactions. Spring creates its producer
// only for the first record, so if a killed process has left pending offsets, its successor waits
// for the transaction timeout. The check shortens that from a minute.
func springExactlyOnceSteps(f *fixture) []step {
	e := &exactlyOnce{f: f, output: countsTopic, groups: []string{countGroup}, send: f.sendAs(countText)}
	e.start = f.starter("spring", func(ctx context.Context) ([]string, error) {
		return f.spring(ctx, "Copy", "--"+springTransactions+"=tx-", "--spring.kafka.consumer.isolation-level=read_committed",
			"--spring.kafka.producer.properties.transaction.timeout.ms=10000")
	})
	return e.steps()
}

// connectExactlyOnceSteps checks the file source. It waits a second whenever it reaches the end of
// its file, so its transactions last for an interval, and not for one poll as by default.
func connectExactlyOnceSteps(f *fixture) []step {
	w := &worker{f: f, project: "connect", extra: []string{"exactly.once.source.support=enabled"}}
	e := &exactlyOnce{f: f, output: countsTopic, groups: []string{workerGroup}, oneWord: true}
	e.send = func(_ context.Context, inputs []input) error {
		var lines []string
		for _, in := range inputs {
			lines = append(lines, countText(in))
		}
		return f.appendLines("input", lines...)
	}
	e.start = func(ctx context.Context) (*program, error) {
		if err := w.start(ctx); err != nil || e.program != nil {
			return w.program, err
		}
		return w.program, w.configure(ctx, "source", map[string]string{
			"connector.class": "FileStreamSource", "file": f.path("input"), "topic": countsTopic,
			"exactly.once.support": "required", "transaction.boundary": "interval", "transaction.boundary.interval.ms": "500",
		})
	}
	return e.steps()
}

// mirrorExactlyOnceSteps copies a topic within OnceMQ, so that the kills hit source and target. A
// worker reads its offsets topic to the end before it fences tasks, so a restart waits for the
// timeout of a transaction that is open there. The check shortens that from a minute.
func mirrorExactlyOnceSteps(f *fixture) []step {
	e := &exactlyOnce{f: f, output: "old." + textTopic, groups: []string{mirrorGroup("old")}, send: f.sendAs(countText)}
	e.start = f.starter("mirrormaker", func(ctx context.Context) ([]string, error) {
		addr, err := brokerproc.FreeAddr()
		if err != nil {
			return nil, err
		}
		return f.mirrorWithin(ctx, "new.producer.transaction.timeout.ms=20000",
			"new.exactly.once.source.support=enabled", "dedicated.mode.enable.internal.rest=true", "listeners=http://"+addr)
	})
	return e.steps()
}
