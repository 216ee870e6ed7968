package mirror_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/sourcelog"
)

// interval is the time between the checkpoints of a test.
const interval = time.Second

// world is a network in virtual time.
type world struct {
	t     *testing.T
	net   *memnet.Network
	ports int
}

func inWorld(t *testing.T, test func(*testing.T, *world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { test(t, &world{t: t, net: memnet.New()}) })
}

func (w *world) newAddress() string {
	w.ports++
	return fmt.Sprint("127.0.0.1:", 9000+w.ports)
}

// dialer returns the option with which a client connects as the network's node from. onRequest, if
// not nil, sees each request before it is sent, and can fail its connection.
func (w *world) dialer(from string, onRequest func(key kmsg.Key, frame []byte) error) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) {
		conn, err := w.net.Dialer(from)(ctx, address)
		if err != nil {
			return nil, &net.OpError{Op: "dial", Err: err}
		}
		return tappedConn{Conn: conn, onRequest: onRequest}, nil
	})
}

// tappedConn relies on franz-go, which writes each request at once.
type tappedConn struct {
	net.Conn
	onRequest func(key kmsg.Key, frame []byte) error
}

func (c tappedConn) Write(frame []byte) (int, error) {
	if c.onRequest != nil {
		if err := c.onRequest(kmsg.Key(binary.BigEndian.Uint16(frame[4:])), frame); err != nil {
			return 0, err
		}
	}
	n, err := c.Conn.Write(frame)
	if err != nil {
		err = &net.OpError{Op: "write", Err: err}
	}
	return n, err
}

func (w *world) pause(d time.Duration) { <-time.After(d) }

// await fails the test unless check returns "" within two minutes.
func (w *world) await(check func() (problem string)) {
	w.t.Helper()
	deadline := time.Now().Add(2 * time.Minute)
	for problem := check(); problem != ""; problem = check() {
		if time.Now().After(deadline) {
			w.t.Fatal(problem)
		}
		w.pause(100 * time.Millisecond)
	}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// endpoint is a cluster that a copier can be given.
type endpoint interface{ seeds() kgo.Opt }

// site is a cluster of real brokers, with a client.
type site struct {
	*world
	*brokertest.Cluster
	addresses []string
	login     []kgo.Opt
	*adminclient.Client
}

func (w *world) startSite(nodes int, options ...brokertest.Option) *site {
	w.t.Helper()
	s := &site{world: w}
	for range nodes {
		s.addresses = append(s.addresses, w.newAddress())
	}

	defaults := []brokertest.Option{
		brokertest.OnNetwork(w.net),
		brokertest.Settings("wal.bytes=0", "transactions.enable=true"),
		func(node int, cfg *broker.Config) { cfg.Listen = s.addresses[node-1] },
	}
	s.Cluster = brokertest.Start(w.t, nodes, append(defaults, options...)...)
	s.connect()
	return s
}

// startWithPay starts two single nodes, of which the source has the topic pay.
func (w *world) startWithPay(partitions int32, settings ...string) (source, standby *site) {
	w.t.Helper()
	source, standby = w.startSite(1), w.startSite(1)
	source.createTopic("pay", partitions, settings...)
	return source, standby
}

// startKafkaWithPay is startWithPay for a fake Kafka as the source.
func (w *world) startKafkaWithPay() (*kafka, *site) {
	source, standby := w.startKafka(), w.startSite(1)
	source.createTopic("pay")
	return source, standby
}

func (s *site) connect() {
	timeouts := adminclient.Timeouts{Request: 30 * time.Second, Leader: 5 * time.Second, Retry: 10 * time.Second}
	s.Client = adminclient.New(s.newClient(append(adminclient.Options(), kgo.RecordPartitioner(kgo.ManualPartitioner()))...), timeouts)
}

func (s *site) seeds() kgo.Opt { return kgo.SeedBrokers(s.addresses...) }

func (s *site) newClient(options ...kgo.Opt) *kgo.Client {
	defaults := []kgo.Opt{s.seeds(), s.dialer("test", nil), kgo.MetadataMinAge(10 * time.Millisecond), kgo.DisableClientMetrics(), kgo.ProducerLinger(0)}
	client, err := kgo.NewClient(slices.Concat(defaults, s.login, options)...)
	s.must(err)
	s.t.Cleanup(client.Close)
	return client
}

func parseSettings(assignments []string) map[string]*string {
	values := make(map[string]*string)
	for _, assignment := range assignments {
		name, value, _ := strings.Cut(assignment, "=")
		values[name] = &value
	}
	return values
}

func (s *site) createTopic(name string, partitions int32, settings ...string) {
	s.t.Helper()
	_, err := s.Admin.CreateTopic(s.t.Context(), partitions, -1, parseSettings(settings), name)
	s.must(err)
}

func (s *site) deleteTopic(name string) {
	s.t.Helper()
	_, err := s.Admin.DeleteTopic(s.t.Context(), name)
	s.must(err)
	s.Kafka.PurgeTopicsFromClient(name)
}

func (s *site) alterTopic(name string, settings ...string) {
	s.t.Helper()
	var changes []kadm.AlterConfig
	for name, value := range parseSettings(settings) {
		changes = append(changes, kadm.AlterConfig{Name: name, Value: value})
	}
	altered, err := s.Admin.AlterTopicConfigs(s.t.Context(), changes, name)
	s.must(err)
	s.must(altered[0].Err)
}

func (s *site) setting(topic, name string) string {
	s.t.Helper()
	described, err := s.Admin.DescribeTopicConfigs(s.t.Context(), topic)
	s.must(err)
	for _, config := range described[0].Configs {
		if config.Key == name {
			return config.MaybeValue()
		}
	}
	return ""
}

// produce writes a batch for each value, which is also the record's key.
func (s *site) produce(topic string, partition int32, values ...string) {
	s.t.Helper()
	for _, value := range values {
		r := &kgo.Record{Topic: topic, Partition: partition, Key: []byte(value[:min(len(value), 20)]), Value: []byte(value)}
		s.send(s.Kafka, r)
	}
}

// send produces records. The client first gets its producer ID, because it holds a mutex while it
// waits for one. A second broker's sender would wait for that mutex, and stop the virtual time.
func (w *world) send(client *kgo.Client, records ...*kgo.Record) {
	w.t.Helper()
	_, _, err := client.ProducerID(w.t.Context())
	w.must(err)
	w.must(client.ProduceSync(w.t.Context(), records...).FirstErr())
}

// begin writes values to partition 0 in a new transaction.
func (s *site) begin(id, topic string, values ...string) (end func(kgo.TransactionEndTry)) {
	s.t.Helper()
	client := s.newClient(kgo.TransactionalID(id), kgo.TransactionTimeout(10*time.Minute), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	s.must(client.BeginTransaction())
	for _, value := range values {
		s.send(client, &kgo.Record{Topic: topic, Key: []byte(value), Value: []byte(value)})
	}
	return func(outcome kgo.TransactionEndTry) { s.must(client.EndTransaction(s.t.Context(), outcome)) }
}

func (s *site) deleteRecords(topic string, before int64) {
	s.t.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, before, -1)
	deleted, err := s.Admin.DeleteRecords(s.t.Context(), offsets)
	s.must(err)
	s.must(deleted.Error())
}

// commit commits an offset for partition 0, with metadata and a leader epoch.
func (s *site) commit(group, topic string, offset int64) {
	s.t.Helper()
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: topic, At: offset, LeaderEpoch: 1, Metadata: "note"})
	s.must(s.Admin.CommitAllOffsets(s.t.Context(), group, offsets))
}

// offsets returns a group's offsets as sorted words of the form TOPIC/PARTITION@OFFSET.
func (s *site) offsets(group string) string {
	s.t.Helper()
	committed := s.CommittedOffsets(s.t.Context(), adminclient.GroupSet{adminclient.AnyCoordinator: {group}})[group]
	s.must(committed.Err)

	var words []string
	for _, o := range committed.Value.Sorted() {
		words = append(words, fmt.Sprintf("%s/%d@%d", o.Topic, o.Partition, o.At))
	}
	return strings.Join(words, " ")
}

// wantOffsets checks a group's offsets, each written as TOPIC/PARTITION@OFFSET, such as "pay/0@7".
func (s *site) wantOffsets(group, want string) {
	s.t.Helper()
	if got := s.offsets(group); got != want {
		s.t.Fatalf("offsets of group %s = %q, want %q", group, got, want)
	}
}

// join gives a group a member that is assigned partition 0 of a topic.
func (s *site) join(group, topic string) (leave func()) {
	s.t.Helper()
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{topic}}
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group = group
	join.ProtocolType = "consumer"
	join.SessionTimeoutMillis = 600_000
	join.RebalanceTimeoutMillis = 10_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}}

	var joined *kmsg.JoinGroupResponse
	for joined == nil || joined.ErrorCode == kerr.MemberIDRequired.Code {
		var err error
		joined, err = join.RequestWith(s.t.Context(), s.Kafka)
		s.must(err)
		join.MemberID = joined.MemberID
	}
	s.must(kerr.ErrorForCode(joined.ErrorCode))

	assignment := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: topic, Partitions: []int32{0}}}}
	sync := &kmsg.SyncGroupRequest{Group: group, Generation: joined.Generation, MemberID: joined.MemberID}
	sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberID: joined.MemberID, MemberAssignment: assignment.AppendTo(nil)}}
	_, err := sync.RequestWith(s.t.Context(), s.Kafka)
	s.must(err)

	return func() {
		req := &kmsg.LeaveGroupRequest{Group: group, Members: []kmsg.LeaveGroupRequestMember{{MemberID: joined.MemberID}}}
		_, err := req.RequestWith(s.t.Context(), s.Kafka)
		s.must(err)
	}
}

// partitionLog is what a read_committed consumer can read from a partition.
type partitionLog struct {
	start, end int64
	records    []sourcelog.Record
}

func (l partitionLog) String() string { return fmt.Sprintf("[%d,%d) %v", l.start, l.end, l.records) }

func (l partitionLog) equal(other partitionLog) bool {
	return l.start == other.start && l.end == other.end && slices.Equal(l.records, other.records)
}

// decompressor replaces franz-go's, whose finalizer closes a channel from outside the bubble.
type decompressor struct{}

func (decompressor) Decompress(compressed []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	return record.NewDecompressor(record.WindowMax).Decompress(batch.Header{Attributes: int16(codec)}, compressed)
}

// logs reads the partitions of a topic with franz-go's decoder.
func (s *site) logs(topic string) []partitionLog {
	s.t.Helper()
	ctx := s.t.Context()
	detail := s.LookupTopics(ctx, []string{topic})[topic]
	s.must(detail.Err)

	leaders := s.Leaders(time.Now, detail.Value)
	partitions := adminclient.PartitionsOf(topic, slices.Sorted(maps.Keys(detail.Value.Partitions)))
	starts := leaders.Offsets(ctx, partitions, adminclient.LogStart)
	ends := leaders.Offsets(ctx, partitions, adminclient.LastStable)

	var logs []partitionLog
	for _, at := range partitions {
		s.must(starts[at].Err)
		s.must(ends[at].Err)
		l := partitionLog{start: starts[at].Value, end: ends[at].Value}

		for next := l.start; next < l.end; {
			p := kmsg.NewFetchRequestTopicPartition()
			p.Partition, p.FetchOffset, p.PartitionMaxBytes = at.Partition, next, 1<<20
			req := kmsg.NewPtrFetchRequest()
			req.IsolationLevel = 1
			req.Topics = []kmsg.FetchRequestTopic{{Topic: topic, TopicID: detail.Value.ID, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
			resp, err := req.RequestWith(ctx, leaders.Broker(at))
			s.must(err)

			var got kgo.FetchPartition
			options := kgo.ProcessFetchPartitionOpts{Offset: next, IsolationLevel: kgo.ReadCommitted()}
			got, next = kgo.ProcessFetchPartition(options, &resp.Topics[0].Partitions[0], decompressor{}, nil)
			s.must(got.Err)
			for _, r := range got.Records {
				l.records = append(l.records, sourcelog.Record{Offset: r.Offset, Timestamp: r.Timestamp.UnixMilli(), Key: string(r.Key), Value: string(r.Value)})
			}
		}
		logs = append(logs, l)
	}
	return logs
}

// wantLog compares partition 0 with the text of a partitionLog.
func (s *site) wantLog(topic, want string) {
	s.t.Helper()
	if got := s.logs(topic)[0].String(); got != want {
		s.t.Fatalf("log of %s = %s, want %s", topic, got, want)
	}
}

// wantCopyOf requires that topics are equal on both clusters.
func (s *site) wantCopyOf(source interface{ logs(string) []partitionLog }, topics ...string) {
	s.t.Helper()
	for _, topic := range topics {
		if got, want := s.logs(topic), source.logs(topic); !slices.EqualFunc(got, want, partitionLog.equal) {
			s.t.Fatalf("mirror %s = %.2000v, want %.2000v", topic, fmt.Sprint(got), fmt.Sprint(want))
		}
	}
}

func (s *site) mirrors() []adminclient.Mirror {
	s.t.Helper()
	mirrors, err := s.Mirrors(s.t.Context(), "")
	s.must(err)
	return mirrors
}

// states returns the mirrors as words of the form TOPIC:STATE.
func (s *site) states() string {
	s.t.Helper()
	var words []string
	for _, m := range s.mirrors() {
		words = append(words, m.Topic+":"+string(m.State))
	}
	return strings.Join(words, " ")
}

func (s *site) wantStates(want string) {
	s.t.Helper()
	if got := s.states(); got != want {
		s.t.Fatalf("mirrors = %q, want %q", got, want)
	}
}

// status returns what `mirror status` reads for a topic.
func (s *site) status(topic string) adminclient.MirrorStatus {
	s.t.Helper()
	mirrors, err := s.Mirrors(s.t.Context(), topic)
	s.must(err)
	if len(mirrors) != 1 {
		s.t.Fatalf("topic %s is no mirror", topic)
	}
	return mirrors[0].Status()
}

// wantDifferences requires that the status of a mirror has exactly one difference with each text.
func (s *site) wantDifferences(topic string, texts ...string) {
	s.t.Helper()
	got := s.status(topic).Differences
	if len(got) != len(texts) {
		s.t.Fatalf("differences of mirror %s = %v, want %q", topic, got, texts)
	}
	wantText(s.t, "differences", fmt.Sprint(got), texts...)
}

// config returns the configuration of a copier that is the network's node "copier".
func (w *world) config(source, destination endpoint, changes ...func(*mirror.Config)) mirror.Config {
	cfg := mirror.Config{
		Source:      []kgo.Opt{source.seeds(), w.dialer("copier", nil)},
		Destination: []kgo.Opt{destination.seeds(), w.dialer("copier", nil)},
		Interval:    interval,
		Timeout:     5 * time.Second,
		Logger:      new(logtest.Buffer).Logger(),
		Now:         time.Now,
	}
	for _, change := range changes {
		change(&cfg)
	}
	return cfg
}

func selecting(topics, groups string) func(*mirror.Config) {
	return func(cfg *mirror.Config) { cfg.Selection, _ = mirror.NewSelection(topics, groups) }
}

// copier is a running mirror.Copier.
type copier struct {
	*world
	*mirror.Copier
	log  logtest.Buffer
	stop func()
}

func (w *world) startCopier(source, destination endpoint, changes ...func(*mirror.Config)) *copier {
	w.t.Helper()
	c := &copier{world: w}
	cfg := w.config(source, destination, changes...)
	cfg.Logger = c.log.Logger()

	var err error
	c.Copier, err = mirror.NewCopier(cfg)
	w.must(err)

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := c.Run(ctx); err != nil {
			w.t.Errorf("Run: %v", err)
		}
	})
	c.stop = func() {
		cancel()
		running.Wait()
	}

	w.t.Cleanup(func() {
		if c.stop(); w.t.Failed() {
			w.t.Logf("log of a copier:\n%s", c.log.String())
		}
	})
	return c
}

// startCaughtUp starts a copier, and waits for its first checkpoint.
func (w *world) startCaughtUp(source, destination endpoint, changes ...func(*mirror.Config)) *copier {
	w.t.Helper()
	c := w.startCopier(source, destination, changes...)
	c.checkpoint()
	return c
}

// checkpoint waits for a checkpoint that covers everything so far.
func (c *copier) checkpoint() {
	c.t.Helper()
	now := time.Now()
	c.await(func() string {
		if p := c.Progress(); !p.Checkpoint.After(now) {
			return fmt.Sprintf("no new checkpoint: %.2000s", fmt.Sprintf("%+v", p))
		}
		return ""
	})
}

// heldBack waits for a fault with a text, and requires that the checkpoint then stays.
func (c *copier) heldBack(text string) {
	c.t.Helper()
	hasFault := func() string {
		if p := c.Progress(); !strings.Contains(p.Fault, text) {
			return fmt.Sprintf("progress = %+v, want a fault with %q", p, text)
		}
		return ""
	}
	c.await(hasFault)

	before := c.Progress().Checkpoint
	c.pause(4 * interval)
	c.await(hasFault)
	if after := c.Progress().Checkpoint; !after.Equal(before) {
		c.t.Fatalf("the checkpoint has advanced from %v to %v despite the fault %q", before, after, text)
	}
}

// reaches waits until the copier has taken a partition to an offset.
func (c *copier) reaches(topic string, partition int32, end int64) {
	c.t.Helper()
	c.await(func() string {
		p := c.Progress()
		if slices.ContainsFunc(p.Partitions, func(p mirror.PartitionProgress) bool {
			return p.Topic == topic && p.Partition == partition && p.End == end
		}) {
			return ""
		}
		return fmt.Sprintf("progress = %+v, want %s/%d at %d", p, topic, partition, end)
	})
}

func wantText(t *testing.T, subject, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Fatalf("%s = %q, want it to contain %q", subject, got, part)
		}
	}
}
