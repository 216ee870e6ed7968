package toolscmd

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// Limits of the flags of verify.
const (
	verifyPartitionsMax = 100
	verifyRateMax       = 100_000
	verifyTimeoutMax    = time.Hour
)

// verifyOptions is the command line of `verify`.
type verifyOptions struct {
	verify.Options
	cluster cmdutil.Brokers // replaces Options.Brokers and Options.Security
	json    bool
}

const verifyHelp = `Check that a Kafka-compatible cluster stores each record once, in order and at the acknowledged
offset. The command creates a topic of its own, writes to it with idempotent producers, reads it
back and deletes it. It prints lost, duplicated and reordered records with evidence.

With --chaos it drops responses and breaks its own connections, so that the cluster gets retries of
batches that it has already stored. It also sends each partition a sequence gap and a stale epoch,
which the cluster must reject. Other clients are not affected.

With --idempotency-keys the topic has dedup.by=header. The producers send the same keys, send them
twice and are restarted, and each key must be stored once. A cluster without that feature fails.
Each restart abandons the records in flight, so fewer are acknowledged than sent.
A second topic, with dedup.scope=topic and dedup.conflict=dead-letter, checks keys across
partitions: racing copies, a new partition, no record key, the header Idempotency-Key, a conflict,
lookup and the counters. This creates the internal topic __dedup_conflicts if the cluster lacks it.
That topic remains after the run, and keeps the conflict until it is trimmed.
The new partition needs the right to alter the topic. The report lists a check that the cluster does
not allow as NOT CHECKED, and the exit code covers only the others.

With --transactions, six producers write to several partitions in transactions, consume the topic
and commit their offsets in them. They also abort, are restarted and are fenced. Three use the old
protocol, and three raise their epoch with each transaction if the cluster offers that. The command
finds aborted reads, lost and torn transactions, duplicates, cycles of reads and a stuck last stable
offset. --chaos then also holds requests back, and delivers them in a later transaction. OnceMQ
needs transactions.enable=true. The run needs the rights to use transactional IDs and to read and
delete groups named oncemq-verify-*. The transactional IDs remain until they expire.

With --share-groups, six members of a share group accept, release and reject records. They also
stall until their locks expire, disconnect and repeat acknowledgments. The command finds records that
return after a confirmed accept or reject, are confirmed twice or without their lock, are finished
without an accept or a dead letter, or have a wrong delivery count or dead letter. The cluster needs
share.version 2. A stall lasts 19 s unless group.share.min.record.lock.duration.ms allows 1000. The
run needs all rights to groups named oncemq-verify-* and topics named dlq.oncemq-verify-*.

The command needs the rights to create, write, read and delete topics named oncemq-verify-*. To test
failover, kill and restart brokers during the run. --seed repeats the faults but not their timing.
docs/reference/json.md#oncemq-verify explains each kind of violation.

A run that proves nothing is inconclusive, and says why. For example, records stayed unacknowledged,
a partition could not be read to its end, or a producer got OUT_OF_ORDER_SEQUENCE_NUMBER (45).

A run writes about 500,000 records of 100 bytes at most; a long one lowers its rate. Ctrl-C ends
the writing early and checks what was written. A second Ctrl-C skips the check.

Exit codes: 0 passed; 1 a violation, an inconclusive run or another failure; 2 usage error;
130 interrupted.`

// VerifyCommand returns `oncemq verify`.
func VerifyCommand() *cobra.Command {
	var o verifyOptions
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Check that a Kafka-compatible cluster stores each record exactly once",
		Long:  verifyHelp,
		Example: `  oncemq verify --duration 10s --chaos
  oncemq verify --idempotency-keys --chaos
  oncemq verify --transactions --chaos
  oncemq verify --share-groups --chaos
  oncemq verify -b kafka-1:9092,kafka-2:9092 --duration 1h --chaos --json`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	flags := cmd.Flags()
	flags.DurationVar(&o.Duration, "duration", 10*time.Second, "write for this `DURATION`")
	flags.BoolVar(&o.Chaos, "chaos", false, "inject network faults, and require retries of stored batches")
	flags.BoolVar(&o.Keys, "idempotency-keys", false, "send each idempotency key several times, and require that it is stored once")
	flags.BoolVar(&o.Transactions, "transactions", false, "write and consume in transactions, and require that each is atomic")
	flags.BoolVar(&o.ShareGroups, "share-groups", false, "consume in a share group, and require that each record is accepted once or has a dead letter")
	seed := flags.Int64("seed", 0, "seed `N` of the faults (default: random, and printed)")
	flags.IntVar(&o.Rate, "rate", 1000, "write at most `N` records per second")
	flags.Int32VarP(&o.Topic.Partitions, "partitions", "p", 6, "`N` partitions")
	flags.Int16Var(&o.Topic.Replication, "replication-factor", 0, "`N` replicas (default: 3, or the number of brokers if lower)")
	flags.Int16Var(&o.Topic.MinInSync, "min-insync-replicas", 0, "min.insync.replicas `N` (default: a majority of the replicas)")
	flags.BoolVar(&o.KeepTopic, "keep-topic", false, "do not delete the topic")
	flags.DurationVar(&o.Timeout, "timeout", 15*time.Second, "give up after this `DURATION` without acknowledgments or records")
	cmdutil.JSONFlag(cmd, &o.json, "print the report as one JSON object")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if err := checkVerifyFlags(cmd, o, *seed); err != nil {
			return err
		}
		if o.cluster, err = client.Load(); err != nil {
			return err
		}
		o.Seed = uint64(*seed)
		if !flags.Changed("seed") {
			o.Seed = uint64(rand.Uint32()) // short, and exact in any JSON reader
		}
		return cmdutil.Failed(runWithCleanup(cmd, func(ctx, abort context.Context) error { return runVerify(ctx, abort, cmdutil.EnvOf(cmd), o) }))
	}
	return cmd
}

func checkVerifyFlags(cmd *cobra.Command, o verifyOptions, seed int64) error {
	if o.Transactions && o.Keys {
		return errors.New("--transactions and --idempotency-keys exclude each other: a topic with dedup.by rejects transactions")
	}
	if o.ShareGroups && (o.Transactions || o.Keys) {
		return errors.New("--share-groups excludes --transactions and --idempotency-keys: each is a run of its own")
	}
	given := cmd.Flags().Changed
	for _, check := range []struct {
		flag  string
		valid bool
		rule  string
	}{
		{"duration", o.Duration > 0, "positive"},
		{"timeout", o.Timeout > 0 && o.Timeout <= verifyTimeoutMax, "positive and at most 1h"},
		{"seed", seed >= 0, "at least 0"},
		{"rate", o.Rate >= 1 && o.Rate <= verifyRateMax, fmt.Sprint("1 to ", verifyRateMax)},
		{"partitions", o.Topic.Partitions >= 1 && o.Topic.Partitions <= verifyPartitionsMax, fmt.Sprint("1 to ", verifyPartitionsMax)},
		{"replication-factor", o.Topic.Replication >= 1, "at least 1"},
		{"min-insync-replicas", o.Topic.MinInSync >= 1, "at least 1"},
		{"min-insync-replicas", !given("replication-factor") || o.Topic.MinInSync <= o.Topic.Replication, "at most --replication-factor"},
	} {
		if given(check.flag) && !check.valid {
			return fmt.Errorf("--%s: invalid value %s: must be %s", check.flag, cmd.Flag(check.flag).Value, check.rule)
		}
	}
	return nil
}

// runVerify checks that a cluster stores each record exactly once, and prints a report. It returns
// nil only if the run passed. The end of ctx ends the load early, and the end of abort ends the
// run.
func runVerify(ctx, abort context.Context, env cmdutil.Env, o verifyOptions) error {
	n := env.Reporter()
	security, err := checkConnection(ctx, o.cluster, n)
	if err != nil {
		return err
	}
	o.Brokers, o.Security = o.cluster.Addresses, security

	o.Topic.Name = fmt.Sprintf("%s%s-%012x", adminapi.VerifyTopicPrefix, env.Now().UTC().Format("20060102-150405"), int64(env.Random()*(1<<48)))
	o.Logf = n.Printf
	var progress workload.Progress
	endProgress := showVerifyProgress(n, env.Now, o.Duration, &progress)
	endNotice := context.AfterFunc(ctx, func() { n.Printf("stopping: checking what was written; interrupt again to abort") })
	report, err := verify.Run(abort, ctx, o.Options, &progress)
	endNotice()
	endProgress()

	if report == nil && ctx.Err() != nil {
		leftover, remains := errors.AsType[*workload.LeftoverError](err)
		if err = fmt.Errorf("%w: nothing was checked", cmdutil.ErrInterrupted); remains {
			err = errors.Join(err, leftover)
		}
	}
	err = explainLeftover(err, o.cluster)
	if report == nil {
		return err
	}
	result := newVerifyResult(report, o)
	return errors.Join(result.print(env.Out, o.json), result.err(), err)
}

// showVerifyProgress shows the counts until the returned function is called: as a status line on a
// terminal, and otherwise as a line every 1 to 10 seconds, depending on the duration.
func showVerifyProgress(n *cmdutil.Reporter, now func() time.Time, duration time.Duration, p *workload.Progress) (end func()) {
	text := func(took time.Duration) string {
		acknowledged := p.Acknowledged.Load() // before Sent, so that it is never higher
		return fmt.Sprintf("%.0f s: %s sent, %s acknowledged, %s read back",
			took.Seconds(), cmdutil.FormatRecords(p.Sent.Load()), humanize.Int(acknowledged), humanize.Int(p.Read.Load()))
	}
	if n.Terminal {
		return n.Watch(text)
	}
	start := now()
	return cmdutil.Every(progressInterval(duration), func() { n.Printf("%s", text(now().Sub(start))) }, func() {})
}
