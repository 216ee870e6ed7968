// Command cluster injects faults into a three-node cluster under load. It checks that no
// acknowledged record is lost, duplicated or reordered and that every acknowledged offset is
// correct, and it measures failover time.
//
//	go run ./test/chaos/cluster --duration 90s
//
// The nodes run on loopback ports, with a proxy in front of each peer listener, and partitions have
// three replicas. Raw producers resend a batch with an unknown outcome byte for byte to the current
// leader. After each fault they resend their last five batches twice and require the original
// offsets. franz-go produces too, as do the clients in --clients: kcat (librdkafka), sarama and
// Apache Kafka's Java client. A consumer tails each partition.
//
// Each round has every fault once, in an order set by the seed:
//
//	kill      SIGKILL one node, sometimes again while it restarts
//	kill-most SIGKILL all nodes but one at once
//	kill-all  SIGKILL all nodes at once
//	pause     SIGSTOP one node, then SIGCONT
//	isolate   partition one node from the others, then heal or reset the connections
//	one-way   the same in one direction only, to or from the node
//	restart   SIGTERM one node, which must transfer its leaderships and exit with 0
//	slow      delay or throttle the traffic to one node
//	transfer  move leadership to the preferred leader (ElectLeaders)
//
// These partial failures leave the rest of a node working:
//
//	large-packets  lose large packets from or to one node, while heartbeats pass
//	retry-storm    freeze a follower of a min.insync.replicas=3 topic, whose clients retry
//	slow-disk      delay each fsync of one node by up to 1.5 s
//	slow-disks     the same on all nodes
//	hung-disk      hang one kind of disk operation, or all, on one node
//	full-follower  fill one node's disk, completely or beyond the low-water mark
//	slow-start     SIGKILL one node, and hang the reads of one log at its start
//	failed-fsync   fail an fsync and lose unsynced bytes; the node must exit, and is restarted
//
// A partial failure counts only with evidence of its effect: a matched disk operation, a stalled
// connection, a timed-out request, the node's metric or its exit. Except for failed-fsync, it then
// lasts until every partition has stored a record despite it; after 30 s the run fails. For the
// disk faults the nodes run the faultbroker binary of internal/testutil/brokerproc.
//
// The target is the leader of a random partition, or the controller. It is a leader fault for the
// partitions that the node leads and a follower fault for the others.
//
// A probe per partition sends one record every 20 ms and retries it until it is stored: at the node
// that stored the last one, then at all nodes. A partition's outage is the longest gap between two
// successes that overlaps the fault. After several nodes were killed it counts from their restart.
// The report has the median, p99 and maximum per fault, separately for leader and follower faults.
// With --check-timing, outages while a majority is up must be within --p99 and --worst, or
// within 10 s for large-packets and slow-disks. In every run, a fault may raise a partition's
// leader epoch by at most 6, and slow-disks by 2.
//
// At the end all nodes must be serving and agree on the leaders. The logs are read back and checked
// with internal/tools/verify/history, and the nodes are stopped with SIGTERM. Each data directory must
// pass check-data, and all replicas of a partition must hold byte-identical batches. Package
// chaos says when else a run fails.
//
// One more topic is compacted all the time. Each of its replicas must end with the newest record of
// every key, and without the values of deleted keys.
//
// With --keys, two more topics have idempotency keys: a compacted one by header, and one by content
// whose records are deleted once they are read. On each, three franz-go producers race to send the
// same keys, mixed with old ones. Every few seconds each is killed, and resends from an older
// checkpoint with a new client, in any codec and idempotent or not. Every 15 s a replica is removed
// and added again. Each acknowledged key must be read exactly once and in order, no reported offset
// may be another key's, and the key runs of each replica must have exactly the stored records. The
// run fails without duplicates, mixed batches or key runs, and from 2 minutes on also without merges
// and transfers of runs.
//
// With --spread-keys topic, one more topic has the settings of `topic create --idempotency-keys`.
// Three such producers send each copy of a key to a random partition, some with another payload,
// while the topic grows from 2 to 10 partitions. Each acknowledged key must be read exactly once,
// no conflict may be acknowledged, no reported offset may be another key's, and
// each partition must have counted as many stored records as it has. With --spread-keys partition
// the topic has that dedup.scope, so the run must fail with duplicates. Its partitions have leaders
// on several nodes, unless --placement together gives them the same preferred one. With
// --dead-letter-conflicts, conflicts are acknowledged, and each must be kept once.
//
// With --secure the clients connect with TLS and log in, ACLs are enforced, sessions expire after
// 10 s, and the nodes use mutual TLS. Their certificate is replaced every 11 s and the cluster secret
// every 33 s, whatever fault is in effect. A user without ACLs keeps trying to produce at every node.
// A failed login of a valid user is a violation. The run needs at least 30 s to show all of that.
//
// With --kafka it runs against Apache Kafka 4.4.0, downloaded with Maven, for comparison:
//
//	go run ./test/chaos/cluster --kafka --duration 10m --seed 7
//
// Kafka uses its defaults, with min.insync.replicas=2 and no retention, and has proxies in front of
// its broker and controller listeners. It is only measured: violations are counted by kind, a
// producer that gets a fatal error starts over with a new ID, and the status is 0 if the run
// completes. It gets no disk faults, its data directories are not checked, and its replicas are not
// compared.
//
// The proxies need Linux.
package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/chaos/internal/clients"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// config holds the flags.
type config struct {
	duration    time.Duration
	faults      []kind
	nodes       int
	partitions  int
	producers   int
	rate        int
	checkTiming bool
	p99, worst  time.Duration
	kafka       bool
	secure      bool
	keys        bool
	spreadKeys  string // a dedup.scope, or ""
	placement   string // the dedup.placement of that topic
	deadLetters bool   // that topic has dedup.conflict=dead-letter
	clients     []string
}

// diskFaults reports whether any selected fault needs the faultbroker binary.
func (cfg config) diskFaults() bool { return slices.ContainsFunc(cfg.faults, kind.onDisk) }

func parseFlags(r *chaos.Run, args []string) (cfg config, err error) {
	flags := r.Flags()
	runner.AtLeast(flags, &cfg.duration, "duration", 90*time.Second, 0, "minimum time to inject faults; each selected fault occurs at least once")
	faults := flags.String("faults", "all", "comma-separated faults to inject: "+strings.Join(names(kinds), ", ")+"; none; or all")
	runner.Between(flags, &cfg.nodes, "nodes", 3, 1, 9, "nodes, of which fewer than 3 support only some faults")
	runner.Between(flags, &cfg.partitions, "partitions", 3, 1, 64, "partitions in each of the two topics")
	runner.Between(flags, &cfg.producers, "producers", 6, 1, 64, "concurrent raw producers")
	runner.AtLeast(flags, &cfg.rate, "rate", 400, 0, "total batches per second of the raw producers; 0: no limit")
	flags.BoolVar(&cfg.checkTiming, "check-timing", false, "fail if an outage exceeds --p99 or --worst (default: only report outages)")
	runner.AtLeast(flags, &cfg.p99, "p99", 3*time.Second, 0, "with --check-timing: limit on the p99 outage while a majority is up, given at least 100 samples; 0: no limit")
	runner.AtLeast(flags, &cfg.worst, "worst", 6*time.Second, 0, "with --check-timing: limit on any outage while a majority is up, at least 10s for large-packets and slow-disks; 0: no limit")
	flags.BoolVar(&cfg.kafka, "kafka", false, "measure Apache Kafka 4.4.0 instead, without failing on violations; needs java and mvn")
	flags.BoolVar(&cfg.secure, "secure", false, "use TLS, SASL, ACLs and peer TLS, and rotate the certificate and the cluster secret")
	flags.BoolVar(&cfg.keys, "keys", false, "add two topics with idempotency keys, and racing producers that are killed and resend")
	flags.StringVar(&cfg.spreadKeys, "spread-keys", "", "add a growing topic with this dedup.scope, whose keys go to random partitions: topic, or partition to see the check fail")
	flags.BoolVar(&cfg.deadLetters, "dead-letter-conflicts", false, "with --spread-keys: give that topic dedup.conflict=dead-letter")
	runner.OneOf(flags, &cfg.placement, "placement", "spread", []string{"together", "spread"}, "with --spread-keys: that topic's dedup.placement")
	runner.SomeOf(flags, &cfg.clients, "clients", clients.Children, clients.Children, "clients to run besides the raw producers and franz-go")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}

	if cfg.kafka && (r.Binary != "" || cfg.secure || cfg.keys || cfg.spreadKeys != "") {
		return cfg, errors.New("--kafka cannot be combined with --binary, --secure, --keys or --spread-keys")
	}
	if (cfg.placement == "together" || cfg.deadLetters) && cfg.spreadKeys == "" {
		return cfg, errors.New("--placement and --dead-letter-conflicts need --spread-keys")
	}
	cfg.faults, err = parseFaults(*faults, cfg.nodes, cfg.kafka)
	return cfg, err
}

// parseFaults parses --faults. "all" selects every kind that the cluster allows.
func parseFaults(list string, nodes int, kafka bool) ([]kind, error) {
	possible := kinds
	switch {
	case nodes == 1:
		possible = []kind{kill, killAll, pause, restart}
	case nodes == 2:
		possible = basicKinds
	case kafka:
		possible = slices.DeleteFunc(slices.Clone(kinds), kind.onDisk)
	}
	switch list {
	case "all":
		return possible, nil
	case "none":
		return nil, nil
	}
	var chosen []kind
	for name := range strings.SplitSeq(list, ",") {
		k := kind(name)
		if !slices.Contains(possible, k) {
			return nil, fmt.Errorf("--faults: %q is not one of %s", name, strings.Join(names(possible), ", "))
		}
		if !slices.Contains(chosen, k) {
			chosen = append(chosen, k)
		}
	}
	return chosen, nil
}

func main() { chaos.Main("cluster", parseFlags, run) }
