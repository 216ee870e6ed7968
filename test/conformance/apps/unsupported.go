package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

// unsupportedSteps runs the modes that OnceMQ does not support. Each must report the error that
// docs/migration.md shows for it.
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
	mirror := func(ctx context.Context, extra ...string) ([]string, error) {
		// The worker fails before it reads from the old cluster, so OnceMQ can stand in for it.
		return (&migration{f: f, old: f.oncemq, new: f.oncemq}).command(ctx, extra...)
	}
	shareConsumer := func(ctx context.Context, _ ...string) ([]string, error) {
		lib, err := apachekafka.Download(ctx, filepath.Join(f.downloads, "kafka"))
		return []string{"java", "-cp", filepath.Join(lib, "*"), "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
			"--bootstrap-server", f.oncemq.bootstrap(), "--topic", textTopic}, err
	}
	return []step{
		{"create topics", f.createWordTopics},
		fails("processing.guarantee=exactly_once_v2", f.streams),
		fails("group.protocol=streams", f.streams),
		fails("exactly.once.source.support=enabled", (&worker{f: f, project: "connect"}).command),
		fails("new.exactly.once.source.support=enabled", mirror),
		fails("KafkaShareConsumer", shareConsumer),
	}
}

// awaitDocumentedError runs a command until it prints the error in the manual's table row that has
// the setting. The error is the row's last code span.
func (f *fixture) awaitDocumentedError(ctx context.Context, setting string, command []string) (err error) {
	page, err := f.manual()
	if err != nil {
		return err
	}
	_, rest, _ := strings.Cut(page, "| `"+setting+"` |")
	row, _, _ := strings.Cut(rest, "\n")
	spans := strings.Split(row, "`")
	if len(spans) < 3 {
		return fmt.Errorf("docs/migration.md shows no error for %s", setting)
	}
	want, log := spans[len(spans)-2], f.path(setting+".log")
	process, err := apachekafka.StartProcess(log, command[0], command[1:]...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, process.Kill()) }()
	return await(ctx, func() error {
		printed, err := os.ReadFile(log)
		if err == nil && !strings.Contains(string(printed), want) {
			err = fmt.Errorf("%s lacks %q", log, want)
		}
		return err
	})
}
