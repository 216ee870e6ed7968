// Command groups checks that OnceMQ responds to consumer group requests exactly as Apache Kafka
// does.
//
//	go run ./test/conformance/groups                        # OnceMQ, which it starts
//	go run ./test/conformance/groups --kafka                # Apache Kafka 4.4, which it starts
//	go run ./test/conformance/groups --bootstrap HOST:PORT  # another broker, configured as below
//	go run ./test/conformance/groups --kafka --write        # record Kafka's responses as expected
//
// scenarios.txt has one command per line, followed by the responses that arrive before the next
// command, indented. Members have names. Each uses the member ID and generation that it last
// received, unless generation= overrides it. The commands are:
//
//	new                                    start over with new consumer groups and members
//	join MEMBER [vN] [instance=I] [protocols=a,b] [topics=t,u] [type=T] [session=6s] [rebalance=60s]
//	sync MEMBER [OTHER=ASSIGNMENT…]        the leader passes the assignments: any text, or t/0,1
//	heartbeat MEMBER
//	restart MEMBER                         discard the member ID
//	leave MEMBER…
//	evict INSTANCE…
//	commit MEMBER TOPIC/PARTITION=OFFSET…  "nobody" commits without membership
//	committed, describe, delete
//	delete-offsets TOPIC/PARTITION
//	pass 5s                                wait
//
// The consumer protocol (KIP-848) adds the commands below. A member's generation is its epoch, which
// epoch= overrides with a number, `previous` or `next`. Epochs and the choice of partitions are up
// to the broker, so responses show only whether the epoch has changed, and how many partitions.
// For the same reason, a join in a converted group has hide=generation.
//
//	beat MEMBER [vN] [id=I] [topics=t,u] [regex=R] [assignor=A] [instance=I] [rack=R] [rebalance=60s]
//	     [owns=none|null]                  one heartbeat, which acknowledges the last assignment; it
//	                                       joins if the member has no epoch; "null" omits a field
//	settle MEMBER… [as for beat]           heartbeats until the assignments are complete
//	fetch MEMBER                           OffsetFetch as a member
//	describe-consumers                     ConsumerGroupDescribe
//	list [types=a,b] [states=a,b]          the scenario's group in ListGroups
//
// Where OnceMQ differs on purpose, the command ends with "// OnceMQ: RESPONSE", and a comment above
// it gives the reason.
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

// settings are the broker's settings: a new consumer group does not wait for more members, and
// no group for its next assignment.
var settings = []string{"group.initial.rebalance.delay.ms=0", "group.consumer.assignment.interval.ms=0"}

// kafkaSettings make Kafka compute an assignment in the heartbeat that needs it, as OnceMQ does for
// a small group.
var kafkaSettings = []string{"group.consumer.assignor.offload.enable=false"}

const readyTimeout = time.Minute

func main() {
	kafka := flag.Bool("kafka", false, "start Apache Kafka 4.4 instead of OnceMQ")
	bootstrap := flag.String("bootstrap", "", "HOST:PORT of another broker (default: start OnceMQ)")
	binary := flag.String("binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	write := flag.Bool("write", false, "write the responses to test/conformance/groups/scenarios.txt instead of comparing them")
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
		return fmt.Errorf("create working directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	want := scenarios
	if bootstrap == "" && !kafka {
		want = withDifferences(scenarios)
	}

	if bootstrap == "" {
		var stop func() error
		if bootstrap, stop, err = start(ctx, kafka, binary, dir); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, stop()) }()
	}
	actual, err := play(ctx, bootstrap, want, write)
	switch {
	case err != nil:
		return err
	case write:
		if err := os.WriteFile(filepath.Join("test", "conformance", "groups", "scenarios.txt"), []byte(actual), 0o644); err != nil {
			return fmt.Errorf("write responses: %w", err)
		}
	default:
		return compare(os.Stdout, want, actual)
	}
	return nil
}

// start starts a broker and returns its HOST:PORT and a function that stops it.
func start(ctx context.Context, kafka bool, binary, dir string) (addr string, stop func() error, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*readyTimeout)
	defer cancel()
	if kafka {
		cluster, err := apachekafka.StartReady(ctx, apachekafka.Config{Dir: dir, Nodes: 1, Set: append(kafkaSettings, settings...)})
		if err != nil {
			return "", nil, err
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

// compare prints each command whose responses differ.
func compare(out io.Writer, want, got string) error {
	expected, actual, failed := commands(want), commands(got), 0
	for i, w := range expected {
		if w != actual[i] {
			failed++
			fmt.Fprintf(out, "%swant\n%s\n", actual[i], w)
		}
	}
	if failed > 0 {
		return fmt.Errorf("%d of %d commands got different responses", failed, len(expected))
	}
	fmt.Fprintf(out, "%d commands, all responses match Apache Kafka or a listed difference\n", len(expected))
	return nil
}

// differenceMark separates a command from OnceMQ's response, if that differs from Kafka's.
const differenceMark = " // OnceMQ: "

// withDifferences returns the scenarios in text with the responses that OnceMQ must give.
func withDifferences(text string) string {
	var out strings.Builder
	replaced := false
	for line := range strings.Lines(text) {
		if line[0] == '\t' && replaced {
			continue
		}
		out.WriteString(line)

		_, response, differs := strings.Cut(line, differenceMark)
		replaced = differs
		if differs {
			out.WriteString("\t" + response)
		}
	}
	return out.String()
}

// commands splits text into commands, each with its responses.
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
