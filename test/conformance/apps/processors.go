package main

import (
	"context"
	"fmt"
	"slices"
)

// This file starts the word counts that wordCount checks.

// The internal topics of the Kafka Streams program.
const streamsChangelog, streamsRepartition = "wordcount-totals-changelog", "wordcount-words-repartition"

func streamsSteps(f *fixture) []step {
	w := &wordCount{
		f: f, inputs: []string{textTopic, streamsRepartition}, changelog: streamsChangelog,
		command: func(ctx context.Context) ([]string, error) { return f.streams(ctx) },
	}
	return append(w.steps(), step{"the repartition topic is purged", func(ctx context.Context) error {
		return await(ctx, func() error {
			starts, err := f.oncemq.admin.ListStartOffsets(ctx, streamsRepartition)
			if err == nil && starts[streamsRepartition][0].Offset <= 0 {
				err = fmt.Errorf("%s/0 still has its first record", streamsRepartition)
			}
			return err
		})
	}})
}

// streams writes the properties of the Kafka Streams program, followed by extra ones, and returns
// its command.
func (f *fixture) streams(ctx context.Context, extra ...string) ([]string, error) {
	properties := slices.Concat([]string{
		"bootstrap.servers=" + f.active.bootstrap(),
		"application.id=" + countGroup,
		"state.dir=" + f.path(stateDir),
		"statestore.cache.max.bytes=0", // emit every count
		"commit.interval.ms=200",
		"repartition.purge.interval.ms=200",
	}, longSession("consumer."), eagerCompaction("topic."), extra)
	if err := f.writeLines("streams.properties", properties...); err != nil {
		return nil, err
	}
	return f.java(ctx, "streams", f.source("streams/WordCount.java"), f.path("streams.properties"))
}

func springSteps(f *fixture) []step {
	w := &wordCount{f: f, inputs: []string{textTopic}, changelog: "totals", tuneChangelog: true}
	w.command = func(ctx context.Context) ([]string, error) { return f.spring(ctx, "WordCount") }
	return w.steps()
}

// spring returns the command of a Spring Boot program, followed by extra arguments.
func (f *fixture) spring(ctx context.Context, class string, extra ...string) ([]string, error) {
	return f.java(ctx, "spring", slices.Concat([]string{f.source("spring/" + class + ".java"),
		"--spring.kafka.bootstrap-servers=" + f.oncemq.bootstrap(), "--spring.kafka.consumer.auto-offset-reset=earliest",
	}, longSession("--spring.kafka.consumer.properties."), extra)...)
}
