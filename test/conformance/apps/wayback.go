package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	laggingGroup = "audit" // is behind at the cut-over

	// wayBackHeading starts the section of docs/from-kafka.md that wayBack follows.
	wayBackHeading = "# Go back to Kafka\n"
	// wayBackSource is the alias of OnceMQ in the section's configuration of MirrorMaker.
	wayBackSource = "oncemq"
)

// wayBack follows docs/from-kafka.md from OnceMQ to Apache Kafka, with the page's own MirrorMaker
// configuration and commands.
type wayBack struct {
	f        *fixture
	old, new *cluster // OnceMQ and Kafka
	mirror   *program
	rounds   int
}

func wayBackSteps(f *fixture) []step {
	m := &wayBack{f: f}
	killEachNode := func(ctx context.Context) error { return f.killEachNode(ctx, m.send, m.verify) }
	return []step{
		{"start Apache Kafka", m.startKafka},
		{"write to OnceMQ, with an aborted transaction", sequence(f.enableTransactions, m.createTopics, m.abortTransaction, m.send)},
		{"copy records and topic settings", sequence(m.start, m.verify, m.verifySettings)},
		{"kill each node", killEachNode},
		{"kill MirrorMaker", m.kill},
		{"restart: every record once", sequence(m.send, m.start, m.send, m.verify)},
		{"cut over: consumer groups skip nothing", m.cutOver},
	}
}

func (m *wayBack) startKafka(ctx context.Context) (err error) {
	m.old = m.f.oncemq
	_, m.new, err = m.f.startKafka(ctx, 1)
	return err
}

var (
	paymentsSettings = []string{"retention.ms=2592000000", "max.message.bytes=2000000"}
	balancesSettings = append(eagerCompaction(""), "cleanup.policy=compact", "delete.retention.ms=3600000")

	// Kafka would reject a topic with these settings, so the page's configuration must leave them out.
	ownSettings = []string{"dedup.window.ms=604800000", "producer.sequence.reuse=reject"}
)

func (m *wayBack) createTopics(ctx context.Context) error {
	return errors.Join(
		m.old.createTopic(ctx, paymentsTopic, 3, slices.Concat(paymentsSettings, ownSettings)...),
		m.old.createTopic(ctx, balancesTopic, 2, balancesSettings...))
}

// abortTransaction writes records that must not be copied. They also make the clusters' offsets
// differ, so that copying a committed offset without translating it would skip records.
func (m *wayBack) abortTransaction(ctx context.Context) error {
	producer, err := m.old.newClient(kgo.TransactionalID("aborted"))
	if err != nil {
		return err
	}
	defer producer.Close()
	if err := producer.BeginTransaction(); err != nil {
		return err
	}
	for i := range 100 {
		producer.Produce(ctx, &kgo.Record{Topic: paymentsTopic, Key: []byte(strconv.Itoa(i)), Value: []byte("aborted")}, nil)
	}
	return errors.Join(producer.Flush(ctx), producer.EndTransaction(ctx, kgo.TryAbort))
}

// manualBlocks returns the code blocks in a language from wayBackHeading to the next heading, with
// the clusters' addresses in place of the page's.
func (m *wayBack) manualBlocks(language string) ([]string, error) {
	blocks, err := m.f.manualBlocks(wayBackHeading, language)
	addresses := strings.NewReplacer("oncemq-1:9092", m.old.bootstrap(), "kafka-1:9092", m.new.bootstrap())
	for i := range blocks {
		blocks[i] = addresses.Replace(blocks[i])
	}
	return blocks, err
}

// manualBlocks returns the code blocks of a language in a section of docs/from-kafka.md.
func (f *fixture) manualBlocks(heading, language string) (blocks []string, _ error) {
	page, err := f.manual()
	if err != nil {
		return nil, err
	}
	_, section, _ := strings.Cut(page, heading)
	section, _, _ = strings.Cut(section, "\n##")

	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) == 0 {
		return nil, fmt.Errorf("docs/from-kafka.md has no %s block below %q", language, heading)
	}
	return blocks, nil
}

// manual returns the text of docs/from-kafka.md.
func (f *fixture) manual() (string, error) {
	page, err := os.ReadFile(filepath.Join(f.root, "docs", "from-kafka.md"))
	return string(page), err
}

// command returns the command of MirrorMaker with the page's configuration, followed by shorter
// intervals and extra properties.
func (m *wayBack) command(ctx context.Context, extra ...string) ([]string, error) {
	manual, err := m.manualBlocks("properties")
	if err != nil {
		return nil, err
	}
	return m.f.mirrorMaker(ctx, slices.Concat(manual, quickMirror(wayBackSource, "kafka", len(m.new.addrs)), extra))
}

func (m *wayBack) start(ctx context.Context) error {
	command, err := m.command(ctx)
	if err != nil {
		return err
	}
	m.mirror, err = m.f.start("mirrormaker", command...)
	return err
}

// kill kills MirrorMaker once it has committed its position in every partition.
func (m *wayBack) kill(ctx context.Context) error {
	for _, topic := range []string{paymentsTopic, balancesTopic} {
		if err := awaitMirrored(ctx, wayBackSource, m.old, m.new, topic); err != nil {
			return err
		}
	}
	if err := m.mirror.kill(); err != nil {
		return err
	}
	return m.new.removeMembers(ctx, mirrorGroup(wayBackSource))
}

// send writes payments and balances to the old cluster. Each round overwrites ten balances, adds
// two, and deletes one of the previous round's.
func (m *wayBack) send(ctx context.Context) error {
	m.rounds++
	balance := func(key string, value []byte) *kgo.Record {
		return &kgo.Record{Topic: balancesTopic, Key: []byte(key), Value: value}
	}
	records := []*kgo.Record{
		balance(fmt.Sprint("kept-", m.rounds), []byte("1")),
		balance(fmt.Sprint("deleted-", m.rounds), []byte("1")),
		balance(fmt.Sprint("deleted-", m.rounds-1), nil),
	}
	for i := range 30 {
		value := fmt.Appendf(nil, "%d-%d", m.rounds, i)
		records = append(records, balance(fmt.Sprint("account-", i%10), value), &kgo.Record{
			Topic: paymentsTopic, Key: []byte(strconv.Itoa(i)), Value: value, Headers: []kgo.RecordHeader{{Key: "id", Value: value}},
		})
	}
	return m.old.produce(ctx, records...)
}

// verify waits until both clusters have the same payments, and the same newest balances.
func (m *wayBack) verify(ctx context.Context) error {
	return await(ctx, func() error {
		want, got, err := m.readBoth(ctx, paymentsTopic)
		if err != nil {
			return err
		}
		for i := range want {
			if err := compare(fmt.Sprintf("%s/%d", paymentsTopic, i), describe(got[i]), describe(want[i])); err != nil {
				return err
			}
		}
		if want, got, err = m.readBoth(ctx, balancesTopic); err != nil {
			return err
		}
		if got, want := latestValues(got), latestValues(want); !maps.Equal(got, want) {
			return fmt.Errorf("balances are %v, want %v", got, want)
		}
		return nil
	})
}

func (m *wayBack) readBoth(ctx context.Context, topic string) (original, copied [][]*kgo.Record, err error) {
	if copied, err = m.new.read(ctx, topic); err != nil {
		return nil, nil, err
	}
	if original, err = m.old.read(ctx, topic); err != nil {
		return nil, nil, err
	}
	if len(copied) != len(original) {
		return nil, nil, fmt.Errorf("%w: %s has %d partitions, want %d", errWrongResult, topic, len(copied), len(original))
	}
	return original, copied, nil
}

// verifySettings checks that the copies were created with their topics' settings, and get changes.
func (m *wayBack) verifySettings(ctx context.Context) error {
	change := fmt.Sprint("retention.bytes=", m.rounds<<30)
	return errors.Join(
		m.new.awaitSettings(ctx, balancesTopic, balancesSettings...),
		m.old.alterTopic(ctx, paymentsTopic, change),
		m.new.awaitSettings(ctx, paymentsTopic, append([]string{change}, paymentsSettings...)...))
}

// commitEnd commits the end of paymentsTopic for a consumer group of the old cluster.
func (m *wayBack) commitEnd(ctx context.Context, group string) error {
	ends, err := m.old.endOffsets(ctx, paymentsTopic)
	if err != nil {
		return err
	}
	return await(ctx, func() error {
		return m.old.admin.CommitAllOffsets(ctx, group, kadm.ListedOffsets{paymentsTopic: ends}.Offsets())
	})
}

// cutOver checks that the drained group resumes at the end of the copy, and that the lagging group
// resumes at or before its first unread record. It runs the page's commands and stops MirrorMaker.
func (m *wayBack) cutOver(ctx context.Context) error {
	read, err := m.new.endOffsets(ctx, paymentsTopic)
	if err != nil {
		return err
	}
	if err := m.commitEnd(ctx, laggingGroup); err != nil {
		return err
	}
	// A new group restarts the task that translates offsets. It then knows only the newest offset
	// of each partition, from a compacted topic, so the group must fall behind after that.
	if err := m.new.awaitCommitted(ctx, laggingGroup, paymentsTopic); err != nil {
		return err
	}
	if err := sequence(m.send, m.verify)(ctx); err != nil {
		return err
	}
	if err := m.commitEnd(ctx, drainedGroup); err != nil {
		return err
	}
	if err := m.new.awaitCommitted(ctx, drainedGroup, paymentsTopic); err != nil {
		return err
	}
	if err := await(ctx, func() error { return m.checkLaggingGroup(ctx, read) }); err != nil {
		return err
	}
	commands, err := m.manualBlocks("bash")
	if err != nil {
		return err
	}
	printed, err := output(ctx, "bash", "-ec", `oncemq() { "$0" "$@"; }; `+strings.Join(commands, ""), m.f.binary)
	if err != nil {
		return err
	}
	if !slices.Contains(strings.Split(printed, "\n"), "same") {
		return fmt.Errorf("%w: the manual's check finds different last records:\n%s", errWrongResult, printed)
	}
	return m.mirror.kill()
}

// checkLaggingGroup compares the group's translated offsets with the end of what it has read.
func (m *wayBack) checkLaggingGroup(ctx context.Context, read map[int32]kadm.ListedOffset) error {
	committed, err := m.new.admin.FetchOffsets(ctx, laggingGroup)
	if err != nil {
		return err
	}
	for partition, end := range read {
		switch at := committed[paymentsTopic][partition].At; {
		case at > end.Offset:
			return fmt.Errorf("%w: %s resumes partition %d at offset %d, beyond %d", errWrongResult, laggingGroup, partition, at, end.Offset)
		case at <= 0:
			return fmt.Errorf("%s has no offset in partition %d", laggingGroup, partition)
		}
	}
	return nil
}
