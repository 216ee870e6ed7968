// Command conformance proves with other people's clients and tools that OnceMQ is what they expect of Kafka.
//
//	go run ./conformance                                   # the clients that most others are built on
//	go run ./test/conformance --all                             # all clients, and the next two
//	go run ./test/conformance --tools                           # the command-line tools of Apache Kafka 4.4
//	go run ./test/conformance --kgo                             # the tests that franz-go has of its own, but for those in kgo.go
//	go run ./test/conformance --clients java,kcat
//	go run ./test/conformance --bootstrap HOST:PORT             # the same of another broker
//	go run ./test/conformance --kafka                           # of Apache Kafka 4.4, which it starts
//
// It starts the real binary behind the proxy of internal/verify/faultproxy, and runs a small program for each client, in its own
// language, with the client's usual settings. All do the same, which is in script.go: create a topic; produce with each codec
// while the proxy loses answers and cuts connections; read back, by offset, by time, and in a group whose members come, die and
// go; the admin calls; and a transaction, which must be refused at once. Then different clients share one group. The tools and
// what they must print are in tools.txt. Another broker has no proxy before it. A program that is missing, Java's included, fails the run.
//
// A client's program is given the broker's HOST:PORT. It reads commands, one a line, with one space between words, and answers
// each with lines of its own and then one that is `ok`, `error TEXT`, or `unsupported` when its client cannot do that:
//
//	version                               the client's version
//	repeats                               why the client may store a record twice; only a client that may knows this command
//	create TOPIC PARTITIONS
//	produce TOPIC PARTITION CODEC FILE    an idempotent producer sends each line of the file, and waits after each 100
//	read TOPIC PARTITION OFFSET COUNT     OFFSET TIMESTAMP VALUE of each record
//	offset TOPIC PARTITION AT             the offset; AT is `earliest`, `latest`, or a time in milliseconds
//	join GROUP TOPIC                      become a member of a group, which begins at the earliest record
//	poll                                  PARTITION OFFSET VALUE of records that come to it within a second
//	commit                                these records; an error when they may not be, `unsupported` when the client never tells
//	leave                                 the group; answered like poll, when the client had more
//	group GROUP                           its state, and then PARTITION OFFSET of all that it has committed, in order
//	forget GROUP                          delete a group
//	describe TOPIC                        PARTITION LEADER of each partition, in order
//	setting TOPIC NAME                    the value
//	set TOPIC NAME VALUE
//	grow TOPIC PARTITIONS
//	trim TOPIC PARTITION OFFSET           delete the records before an offset
//	delete TOPIC
//	transact TOPIC ID                     begin a transaction with this transactional.id, send a record, and commit
//
// A new client is such a program in a folder of its own, with pinned versions, and a row in clients.go.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
)

// config is what the flags say.
type config struct {
	clients     []string
	tools       bool
	kgo         bool
	bootstrap   string
	kafka       bool
	binary      string
	write       string
	checkTiming bool
}

func parseFlags(args []string) (cfg config, err error) {
	flags := flag.NewFlagSet("conformance", flag.ContinueOnError)
	names := flags.String("clients", "", "these clients, separated by commas: "+strings.Join(clientNames(true), ", "))
	all := flags.Bool("all", false, "all clients, the tools and kgo; without it "+strings.Join(clientNames(false), ", "))
	flags.BoolVar(&cfg.kgo, "kgo", false, "run franz-go's own tests")
	flags.BoolVar(&cfg.tools, "tools", false, "run Apache Kafka's command-line tools")
	flags.StringVar(&cfg.bootstrap, "bootstrap", "", "HOST:PORT of another broker (default: start OnceMQ)")
	flags.BoolVar(&cfg.kafka, "kafka", false, "start Apache Kafka 4.4 instead of OnceMQ")
	flags.StringVar(&cfg.binary, "binary", "", "run this binary (default: build ./cmd/oncemq)")
	flags.StringVar(&cfg.write, "write", "", "write the table of what passed into this file, between its marks")
	flags.BoolVar(&cfg.checkTiming, "check-timing", false, "run one client at a time and fail if rejecting a transaction takes over 1 s")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	if flags.NArg() != 0 {
		return cfg, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	switch {
	case *names != "":
		cfg.clients = strings.Split(*names, ",")
	case *all || !cfg.tools && !cfg.kgo:
		cfg.clients = clientNames(*all)
	}
	cfg.tools, cfg.kgo = cfg.tools || *all, cfg.kgo || *all
	for _, name := range cfg.clients {
		if find(name) == nil {
			return cfg, fmt.Errorf("--clients: unknown client %q, known are %s", name, strings.Join(clientNames(true), ", "))
		}
	}
	return cfg, nil
}

func main() {
	cfg, err := parseFlags(os.Args[1:])
	if errors.Is(err, flag.ErrHelp) {
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err = run(ctx, cfg, os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(1)
	}
}
