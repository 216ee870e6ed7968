// Command conformance tests OnceMQ with third-party Kafka clients and Apache Kafka's tools.
//
//	go run ./test/conformance                        # the clients that most others build on
//	go run ./test/conformance --all                  # all clients, plus --tools and --kgo
//	go run ./test/conformance --tools                # Apache Kafka 4.4's command-line tools
//	go run ./test/conformance --cluster-tools        # its tools for reassignment, on four nodes
//	go run ./test/conformance --security             # each login mechanism, under enforced ACLs
//	go run ./test/conformance --compacted            # all clients read a compacted topic
//	go run ./test/conformance --keys                 # all clients on a topic with idempotency keys
//	go run ./test/conformance --conflicts            # what each client does after a conflict
//	go run ./test/conformance --mirror               # all clients read across the gaps of mirrors
//	go run ./test/conformance --failover             # the advice of docs/clients.md, in crashes
//	go run ./test/conformance --retries              # that advice, while responses are lost
//	go run ./test/conformance --consumers            # group.protocol=consumer, on three nodes
//	go run ./test/conformance --shares               # share consumers, on three nodes
//	go run ./test/conformance --kgo                  # franz-go's tests, except those in kgo.go
//	go run ./test/conformance --transactions         # the clients' own tests of transactions
//	go run ./test/conformance --clients java,kcat
//	go run ./test/conformance --bootstrap HOST:PORT  # against another broker
//	go run ./test/conformance --kafka                # against Apache Kafka 4.4, which it starts
//
// Each client gets its own broker behind internal/tools/verify/faultproxy, and a small program in the
// client's language drives it with default settings. All run the script in script.go: create a
// topic; produce with each codec while the proxy drops responses and closes connections; consume by
// offset, by timestamp, and in a consumer group whose members join, crash and leave; make admin
// requests; and start a transaction, which must be rejected. Different clients also share one
// consumer group. tools.txt has the tool commands and their expected output. Other brokers run
// without the proxy. A missing program, including Java, fails the run.
//
// Against OnceMQ the clients run concurrently, except with --check-timing, which also requires
// the transaction to be rejected within 1 s.
//
// With --keys, Java, confluent-kafka and franz-go also take the steps in topickeys_steps.go, on
// three nodes with dedup.scope=topic. Without it, only franz-go does.
//
// With --failover, each client produces as docs/clients.md advises, while the nodes of a cluster are
// killed in the middle of its requests. failover.go lists the advice. With --retries, one node's
// responses are lost instead, and retries.go lists the advice. Both also run the earlier versions of
// clients in deliverers.go, and --all adds the cases that are too slow for CI.
//
// With --shares, the clients in shares.go take the steps in sharesteps.go, sharepayments.go and
// shareorder.go, and read every kind of gap in each of their modes. --all adds the steps that are too
// slow for CI. The programs have the commands in shareworker.go.
//
// With --transactions, each suite in transactions.go runs on three nodes of its own. The results
// must match the table in docs/reference/clients.md.
//
// With --security, five clients run the steps in security.go with each mechanism, and the tools run
// securitytools.txt. confluent-kafka also changes the user of a running producer, in rotation.go.
// Adding --clients or --tools selects only those.
//
// A client program gets the broker's HOST:PORT as its argument, and with --security the path of a
// properties file in CLIENT_PROPERTIES. With --mirror, READ_ISOLATION is the isolation level of read
// and drain, whose fetches must then wait only briefly, because each delays the next command.
//
// The program reads one command per line, with words separated by single spaces. It responds with
// any result lines, followed by `ok`, `error TEXT`, or `unsupported` if the client lacks the feature:
//
//	version                             the client's version
//	repeats                             why the client may store duplicates; otherwise unsupported
//	create TOPIC PARTITIONS
//	produce TOPIC PARTITION CODEC FILE  produce each line idempotently, flushing every 100
//	        [PAUSE]                     and then waiting PAUSE ms (only with --security)
//	        [USER]                      switch to USER after the first flush (only confluent-kafka)
//	send TOPIC PARTITION CODEC FILE     produce each KEY:VALUE line in batches of exactly 4, with KEY
//	     idempotent|plain               also as header idempotency-key; each reported offset
//	pay TOPIC PARTITION HEADER FILE     produce each [KEY]:ID=AMOUNT line idempotently, flushing every
//	                                    100, with ID in HEADER; PARTITION -1 is the partitioner's
//	                                    choice; each reported PARTITION OFFSET (only payingClients)
//	deliver TOPIC IDS [OPTION…]         send each of the comma-separated IDS as record key and value,
//	                                    with a producer that outlives the command; the IDs whose
//	                                    sends succeeded (advice.go has the options)
//	read TOPIC PARTITION OFFSET COUNT   OFFSET TIMESTAMP VALUE of each record
//	drain TOPIC PARTITION OFFSET        like read, until the client reports that it is at the log end;
//	                                    then its position, as an application would get it
//	offset TOPIC PARTITION AT           the offset at `earliest`, `latest` or a time in ms
//	join GROUP TOPIC                    join a consumer group that starts at the earliest offset
//	subscribe GROUP TOPICS              like join, only for --consumers; TOPICS is a comma-separated
//	          [PROPERTY=VALUE…]         list, or a regex for the broker if it starts with ^
//	changes                             after subscribe, `assigned`, `revoked` or `lost` and TOPIC
//	                                    PARTITION MICROSECONDS (Unix time) of each new callback
//	poll                                PARTITION OFFSET VALUE of the records received within 1 s
//	commit                              commit the polled records; an error if that may have
//	                                    failed, `unsupported` if the client does not report it
//	leave                               leave the group; lists any remaining records like poll
//	group GROUP                         the state, then PARTITION OFFSET of each commit, sorted
//	deletegroup GROUP                   delete a consumer group
//	describe TOPIC                      PARTITION LEADER of each partition, sorted
//	setting TOPIC NAME                  the value of a topic config
//	set TOPIC NAME VALUE
//	grow TOPIC PARTITIONS
//	trim TOPIC PARTITION OFFSET         delete the records before an offset
//	delete TOPIC
//	transact TOPIC ID                   begin, produce and commit with this transactional.id
//
// To add a client, put such a program with pinned versions in its own directory and add it to
// clients.go.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
)

// config holds the flags.
type config struct {
	clients      []string
	tools        bool
	clusterTools bool
	kgo          bool
	security     bool
	compacted    bool
	keys         bool
	conflicts    bool
	mirror       bool
	failover     bool
	retries      bool
	all          bool
	consumers    bool
	shares       bool
	transactions bool
	bootstrap    string
	kafka        bool
	binary       string
	write        string
	checkTiming  bool
}

func parseFlags(args []string) (cfg config, err error) {
	flags := flag.NewFlagSet("conformance", flag.ContinueOnError)
	names := flags.String("clients", "", "comma-separated clients to run: "+strings.Join(clientNames(true), ", "))
	flags.BoolVar(&cfg.all, "all", false, "run all clients, the tools and kgo, or all cases of --conflicts, --failover, --retries or --shares; the default clients are "+
		strings.Join(clientNames(false), ", "))
	flags.BoolVar(&cfg.kgo, "kgo", false, "run franz-go's own tests")
	flags.BoolVar(&cfg.tools, "tools", false, "run Apache Kafka's command-line tools")
	flags.BoolVar(&cfg.clusterTools, "cluster-tools", false, "run only Apache Kafka's tools that need a cluster, on four nodes")
	flags.BoolVar(&cfg.security, "security", false, "run only the tests of logins and ACLs, with the tools and "+strings.Join(secureClients, ", "))
	flags.BoolVar(&cfg.compacted, "compacted", false, "run only the reads of a compacted topic, by default with all clients")
	flags.BoolVar(&cfg.keys, "keys", false, "run only the tests of idempotency keys, by default with all clients")
	flags.BoolVar(&cfg.conflicts, "conflicts", false, "run only the reactions to a rejected conflict, with "+strings.Join(reactingClients(), ", "))
	flags.BoolVar(&cfg.mirror, "mirror", false, "run only the reads of mirrors, by default with all clients")
	flags.BoolVar(&cfg.failover, "failover", false, "run only the advice of docs/clients.md while nodes crash, with "+strings.Join(advisedClients(failoverAdvice), ", "))
	flags.BoolVar(&cfg.retries, "retries", false, "run only the advice of docs/clients.md while responses are lost, with "+strings.Join(advisedClients(retryAdvice), ", "))
	flags.BoolVar(&cfg.consumers, "consumers", false, "run only the tests of the consumer protocol, with "+strings.Join(protocolClients, ", "))
	flags.BoolVar(&cfg.shares, "shares", false, "run only the tests of share groups, with "+strings.Join(shareClientNames(), ", "))
	flags.BoolVar(&cfg.transactions, "transactions", false, "run only the transaction tests of franz-go, sarama and librdkafka")
	flags.StringVar(&cfg.bootstrap, "bootstrap", "", "HOST:PORT of another broker (default: start OnceMQ)")
	flags.BoolVar(&cfg.kafka, "kafka", false, "start Apache Kafka 4.4 instead of OnceMQ")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	flags.StringVar(&cfg.write, "write", "", "write the results table between the markers in this file")
	flags.BoolVar(&cfg.checkTiming, "check-timing", false, "run one client at a time and fail if rejecting a transaction takes over 1 s")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	if flags.NArg() != 0 {
		return cfg, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	return cfg.resolve(flags, *names)
}

// resolve checks the combination of flags, and adds what --clients and --all select.
func (cfg config) resolve(flags *flag.FlagSet, names string) (_ config, err error) {
	all := cfg.all
	switch {
	case cfg.failover:
		cfg.clients, err = selectClients(flags, "failover", names, advisedClients(failoverAdvice), "all")
		return cfg, err
	case cfg.retries:
		cfg.clients, err = selectClients(flags, "retries", names, advisedClients(retryAdvice), "all")
		return cfg, err
	case cfg.shares:
		cfg.clients, err = selectClients(flags, "shares", names, shareClientNames(), "all")
		return cfg, err
	case cfg.conflicts:
		cfg.clients, err = selectClients(flags, "conflicts", names, reactingClients(), "all")
		return cfg, err
	case cfg.mirror:
		cfg.clients, err = selectClients(flags, "mirror", names, clientNames(true))
		return cfg, err
	case cfg.transactions && (all || cfg.tools || cfg.clusterTools || cfg.kgo || cfg.security || cfg.compacted || cfg.keys || cfg.consumers ||
		!cfg.startsOnceMQ() || names != "" && cfg.write != ""):
		return cfg, errors.New("--transactions can be combined only with --binary, and either --clients or --write")
	case cfg.transactions:
		cfg.clients, err = selectSuites(names)
		return cfg, err
	case cfg.keys && (all || cfg.tools || cfg.clusterTools || cfg.kgo || cfg.security || cfg.compacted || cfg.consumers || cfg.write != "" || !cfg.startsOnceMQ()):
		return cfg, errors.New("--keys can be combined only with --clients and --binary")
	case cfg.consumers && (all || cfg.tools || cfg.clusterTools || cfg.kgo || cfg.security || cfg.compacted || cfg.write != "" || !cfg.startsOnceMQ()):
		return cfg, errors.New("--consumers can be combined only with --clients and --binary")
	case cfg.consumers && names == "":
		cfg.clients = protocolClients
	case cfg.compacted && (all || cfg.tools || cfg.clusterTools || cfg.kgo || cfg.security || cfg.write != "" || !cfg.startsOnceMQ()):
		return cfg, errors.New("--compacted can be combined only with --clients and --binary")
	case (cfg.compacted || cfg.keys) && names == "":
		cfg.clients = clientNames(true)
	case cfg.security && (all || cfg.clusterTools || cfg.kgo || !cfg.startsOnceMQ()):
		return cfg, errors.New("--security can be combined only with --clients, --tools, --binary and --write")
	case cfg.security && names == "" && !cfg.tools:
		cfg.clients, cfg.tools = secureClients, true
	case cfg.clusterTools:
		if names != "" || all || cfg.tools || cfg.kgo || !cfg.startsOnceMQ() {
			return cfg, errors.New("--cluster-tools can be combined only with --binary")
		}
	case names != "":
		cfg.clients = strings.Split(names, ",")
	case all || !cfg.tools && !cfg.kgo:
		cfg.clients = clientNames(all)
	}
	cfg.tools, cfg.kgo = cfg.tools || all, cfg.kgo || all
	for _, name := range cfg.clients {
		if find(name) == nil {
			return cfg, fmt.Errorf("--clients: unknown client %q, must be one of %s", name, strings.Join(clientNames(true), ", "))
		}
		if cfg.consumers && !slices.Contains(protocolClients, name) {
			return cfg, fmt.Errorf("--clients: with --consumers, %q must be one of %s", name, strings.Join(protocolClients, ", "))
		}
		if cfg.security && !slices.Contains(secureClients, name) {
			return cfg, fmt.Errorf("--clients: with --security, %q must be one of %s", name, strings.Join(secureClients, ", "))
		}
	}
	return cfg, nil
}

// selectClients returns the clients of a run with the flag mode, which supports those in all. The
// mode takes --clients, --binary and the further flags.
func selectClients(flags *flag.FlagSet, mode, names string, all []string, further ...string) (selected []string, err error) {
	allowed := append(further, "clients", "binary")
	flags.Visit(func(f *flag.Flag) {
		if f.Name != mode && !slices.Contains(allowed, f.Name) {
			err = fmt.Errorf("--%s can be combined only with --%s", mode, strings.Join(allowed, ", --"))
		}
	})
	if err != nil || names == "" {
		return all, err
	}

	selected = strings.Split(names, ",")
	for _, name := range selected {
		if !slices.Contains(all, name) {
			return nil, fmt.Errorf("--clients: with --%s, %q must be one of %s", mode, name, strings.Join(all, ", "))
		}
	}
	return selected, nil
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
