// Command groups proves that consumer groups behave as those of Apache Kafka: the same requests get the same answers.
//
//	go run ./test/conformance/groups                            # OnceMQ, which it starts
//	go run ./test/conformance/groups --kafka                    # Apache Kafka 4.4, which it starts
//	go run ./test/conformance/groups --bootstrap HOST:PORT      # another broker, with the settings below
//	go run ./test/conformance/groups --kafka --write            # what Kafka answers becomes what is expected
//
// The requests and their answers are in stories.txt: a command begins a line, the answers that come before the next one are
// indented. Members have names; each remembers the member id and the generation that it was told last, and uses them until
// generation= says another one. The commands are:
//
//	new                                       from here on other groups, and other members
//	join MEMBER [vN] [instance=I] [protocols=a,b] [topics=t,u] [type=T] [session=6s] [rebalance=60s]
//	sync MEMBER [OTHER=ASSIGNMENT…]           with assignments it is the leader
//	heartbeat MEMBER                          restart MEMBER: it forgets its member id
//	leave MEMBER…                             evict INSTANCE…
//	commit MEMBER TOPIC/PARTITION=OFFSET…     "nobody" has no membership
//	committed, describe, delete               delete-offsets TOPIC/PARTITION
//	pass 5s                                   time goes by
package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

//go:embed scenarios.txt
var scenarios string

// settings are those of the broker: a group does not wait for others before its first generation.
var settings = []string{"group.initial.rebalance.delay.ms=0"}

const readyTimeout = time.Minute

func main() {
	kafka := flag.Bool("kafka", false, "start Apache Kafka 4.4 instead of OnceMQ")
	bootstrap := flag.String("bootstrap", "", "HOST:PORT of another broker (default: start OnceMQ)")
	binary := flag.String("binary", "", "run this binary (default: build ./cmd/oncemq)")
	write := flag.Bool("write", false, "write the answers into test/conformance/groups/stories.txt instead of comparing them")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, *kafka, *bootstrap, *binary, *write)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "groups:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, kafka bool, bootstrap, binary string, write bool) (err error) {
	dir, err := os.MkdirTemp("", "oncemq-groups-")
	if err != nil {
		return fmt.Errorf("make a working directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if bootstrap == "" {
		var stop func() error
		if bootstrap, stop, err = start(ctx, kafka, binary, dir); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, stop()) }()
	}
	actual, err := play(ctx, bootstrap, scenarios)
	switch {
	case err != nil:
		return err
	case write:
		if err := os.WriteFile(filepath.Join("test", "conformance", "groups", "scenarios.txt"), []byte(actual), 0o644); err != nil {
			return fmt.Errorf("write the answers: %w", err)
		}
	default:
		return compare(os.Stdout, scenarios, actual)
	}
	return nil
}

// start starts a broker, and returns its HOST:PORT and what ends it.
func start(ctx context.Context, kafka bool, binary, dir string) (addr string, stop func() error, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*readyTimeout)
	defer cancel()
	if kafka {
		lib, err := apachekafka.Download(ctx, dir)
		if err != nil {
			return "", nil, err
		}
		cluster, err := apachekafka.Start(ctx, apachekafka.Config{Lib: lib, Dir: dir, Nodes: 1, Set: settings})
		if err != nil {
			return "", nil, err
		}
		if _, err := cluster.AwaitReady(ctx); err != nil {
			return "", nil, errors.Join(err, cluster.Close())
		}
		return cluster.Addr(0), cluster.Close, nil
	}
	if binary == "" {
		if binary, err = brokerproc.Build(ctx, dir); err != nil {
			return "", nil, err
		}
	}
	broker, err := brokerproc.Start(brokerproc.Config{Binary: binary, Data: filepath.Join(dir, "data"), Set: settings})
	if err != nil {
		return "", nil, err
	}
	if _, err := broker.AwaitReady(ctx); err != nil {
		return "", nil, errors.Join(err, broker.Kill())
	}
	return broker.Addr(), broker.Kill, nil
}

// compare prints each command that was answered in another way.
func compare(out io.Writer, want, got string) error {
	wanted, actual, failed := commands(want), commands(got), 0
	for i, w := range wanted {
		if w != actual[i] {
			failed++
			fmt.Fprintf(out, "%sexpected was\n%s\n", actual[i], w)
		}
	}
	if failed > 0 {
		return fmt.Errorf("%d of %d commands were answered in another way", failed, len(wanted))
	}
	fmt.Fprintf(out, "%d commands, all answered as by Apache Kafka\n", len(wanted))
	return nil
}

// commands takes a text apart into commands, each with its answers.
func commands(text string) (all []string) {
	for line := range strings.Lines(text) {
		switch {
		case line == "\n" || line[0] == '#':
		case line[0] == '\t':
			all[len(all)-1] += line
		default:
			all = append(all, line)
		}
	}
	return all
}
