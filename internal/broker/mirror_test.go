package broker_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// mirrorClient sends the requests of one client ID for the topic "m", which has one partition.
type mirrorClient struct {
	t *testing.T
	*kgo.Client
	topic [16]byte
}

func newMirrorClient(t *testing.T, addr, clientID string, options ...kgo.Opt) *mirrorClient {
	t.Helper()
	options = append(options, adminclient.Options()...)
	options = append(options, kgo.SeedBrokers(addr), kgo.ClientID(clientID), kgo.MetadataMinAge(10*time.Millisecond))
	client := kafkatest.NewFranz(t, options...)
	return &mirrorClient{t: t, Client: client}
}

// callAdmin sends an operation to node 1. Its error is that of the response's code.
func callAdmin[A, R any](c *mirrorClient, o adminapi.Operation[A, R], arguments A) (result R, _ error) {
	req, _ := o.Request(arguments, 30*time.Second)
	response, err := c.SeedBrokers()[0].Request(c.t.Context(), req)
	if err != nil {
		c.t.Fatal(err)
	}

	resp := response.(*wire.AdminResponse)
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return result, fmt.Errorf("%w: %s", err, resp.ErrorMessage)
	}
	return o.DecodeResult(resp.Result)
}

func newMirror(configs map[string]string) adminapi.NewMirror {
	return adminapi.NewMirror{
		Topic: "m", Partitions: 1, Configs: configs, Overridden: []string{"dedup.by"},
		Source: adminapi.MirrorSource{Cluster: "old@site", Topic: [16]byte{7}},
	}
}

// startMirror creates the mirror, and returns its copier and another client.
func startMirror(t *testing.T, addr string, configs map[string]string, options ...kgo.Opt) (copier, other *mirrorClient) {
	t.Helper()
	copier = newMirrorClient(t, addr, adminapi.CopierClientID, options...)
	other = newMirrorClient(t, addr, "other", options...)
	if _, err := callAdmin(copier, adminapi.CreateMirror, newMirror(configs)); err != nil {
		t.Fatal(err)
	}

	copier.topic = copier.describe()[0].ID
	other.topic = copier.topic
	return copier, other
}

func (c *mirrorClient) describe() []adminapi.Mirror {
	c.t.Helper()
	list, err := callAdmin(c, adminapi.DescribeMirrors, adminapi.DescribeMirrorsArguments{})
	if err != nil {
		c.t.Fatal(err)
	}
	return list
}

func (c *mirrorClient) setState(state adminapi.MirrorState) error {
	_, err := callAdmin(c, adminapi.SetMirrorState, adminapi.MirrorChange{Topics: [][16]byte{c.topic}, State: state})
	return err
}

func (c *mirrorClient) mustSetState(states ...adminapi.MirrorState) {
	c.t.Helper()
	for _, state := range states {
		if err := c.setState(state); err != nil {
			c.t.Fatalf("set the state %s: %v", state, err)
		}
	}
}

// produce sends the batches to node 1 in one request, and returns their error codes.
func (c *mirrorClient) produce(batches ...[]byte) string {
	c.t.Helper()
	topic := kmsg.ProduceRequestTopic{Topic: "m", TopicID: c.topic}
	for _, b := range batches {
		topic.Partitions = append(topic.Partitions, kmsg.ProduceRequestTopicPartition{Records: b})
	}
	req := &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 30_000, Topics: []kmsg.ProduceRequestTopic{topic}}
	resp, err := req.RequestWith(c.t.Context(), c.SeedBrokers()[0])
	if err != nil {
		c.t.Fatal(err)
	}

	var codes []string
	for _, p := range resp.Topics[0].Partitions {
		codes = append(codes, fmt.Sprint(p.ErrorCode))
	}
	return strings.Join(codes, " ")
}

// wantProduced sends batches in one request, and checks the error code of each. So "0 1" means that
// the first is stored, and that the second gets OFFSET_OUT_OF_RANGE (1).
func (c *mirrorClient) wantProduced(want string, batches ...[]byte) {
	c.t.Helper()
	if got := c.produce(batches...); got != want {
		c.t.Fatalf("error codes = %s, want %s", got, want)
	}
}

// read returns the first n records as key@offset/timestamp.
func (c *mirrorClient) read(n int) string {
	c.t.Helper()
	reader := newMirrorClient(c.t, c.OptValue(kgo.SeedBrokers).([]string)[0], "reader",
		kgo.ConsumeTopics("m"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()

	var got []string
	for len(got) < n && ctx.Err() == nil {
		for _, r := range reader.PollRecords(ctx, n-len(got)).Records() {
			got = append(got, fmt.Sprintf("%s@%d/%d", r.Key, r.Offset, r.Timestamp.UnixMilli()))
		}
	}
	return strings.Join(got, " ")
}

// mirroredBatch returns a batch for the offsets from first to last, with the timestamp 5. Each
// letter of keys is a record with that key, "-" is a record without a key, and "." is an offset
// without a record.
func mirroredBatch(first, last batch.Offset, keys string) []byte {
	b := make([]byte, batch.HeaderSize)
	for delta, key := range []byte(keys) {
		switch key {
		case '.':
		case '-':
			b = record.Append(b, int32(delta), nil, []byte("value"))
		default:
			b = record.Append(b, int32(delta), []byte{key}, []byte("value"))
		}
	}

	batch.PutHeader(b, int32(len(keys)-strings.Count(keys, ".")), 5)
	batch.SetOffsetAndTerm(b, first, 0)
	batch.MakeMirrored(b, last)
	return b
}

func TestMirrorStoresEachBatchOnceAtItsOffset(t *testing.T) {
	t.Parallel()
	c := brokertest.Start(t, 1)

	// Each of these settings would reject or change a producer's batch.
	copier, other := startMirror(t, c.Addr(1), map[string]string{
		"cleanup.policy": "compact", "max.message.bytes": "70", "compression.type": "gzip",
		"message.timestamp.type": "LogAppendTime",
	})
	const high = 1<<31 + 10
	appendTime := mirroredBatch(high+6, high+6, "e")
	batch.SetAppendTime(appendTime, 9)

	copier.wantProduced("1", mirroredBatch(1, 1, "a"))
	copier.wantProduced("0 0 0", mirroredBatch(0, 2, "a"), batch.NewFiller(3, batch.SpanMax), batch.NewFiller(1<<31, high-1))
	copier.wantProduced("1 0 1 0", mirroredBatch(0, 2, "a"), mirroredBatch(high, high+5, ".b.-d"), mirroredBatch(high, high+5, "x"), appendTime)
	copier.wantProduced("1", mirroredBatch(high+8, high+8, "x"))

	c.Restart(1)
	want := fmt.Sprintf("a@0/5 b@%d/5 @%d/5 d@%d/5 e@%d/9", high+1, high+3, high+4, high+6)
	if got := other.read(5); got != want {
		t.Errorf("records = %s, want %s", got, want)
	}
}

func TestMirrorRejectsInvalidBatches(t *testing.T) {
	t.Parallel()
	copier, _ := startMirror(t, brokertest.Start(t, 1).Addr(1), nil)

	corrupt := mirroredBatch(0, 0, "a")
	corrupt[len(corrupt)-1]++
	abort, _ := batch.NewMarker(-1, -1, false, 0, -1)
	beyondEnd := mirroredBatch(0, 3, "a..b")
	batch.SetLastOffset(beyondEnd, 2)
	notGzip := mirroredBatch(0, 0, "a")
	batch.SetCodec(notGzip, 1)

	copier.wantProduced("2 87 87 87 87 87 87 0", corrupt, abort, beyondEnd, notGzip, kafkatest.Batch(1, 0, 0, 1, ""),
		kafkatest.Transactional(kafkatest.Plain(1, "")), append(mirroredBatch(0, 0, "a"), mirroredBatch(1, 1, "b")...), mirroredBatch(0, 0, "a"))
}

// writes sends every kind of request that changes a topic or its offsets, and returns the error codes.
// next is the offset for a mirrored batch, and partitions a count to grow to.
func (c *mirrorClient) writes(next batch.Offset, partitions int) string {
	c.t.Helper()
	ctx, admin := c.t.Context(), kadm.NewClient(c.Client)
	offsets := kadm.Offsets{"m": {0: {Topic: "m", At: 0, LeaderEpoch: -1}}}
	code := func(errs ...error) (code int16) {
		for _, err := range errs {
			if known, ok := errors.AsType[*kerr.Error](err); ok {
				return known.Code
			} else if err != nil {
				c.t.Fatal(err)
			}
		}
		return 0
	}

	produced := c.produce(mirroredBatch(next, next, "a"))
	trimmed, trimErr := admin.DeleteRecords(ctx, offsets)
	committed, commitErr := admin.CommitOffsets(ctx, "g", offsets)
	grown, growErr := admin.UpdatePartitions(ctx, partitions, "m")
	return fmt.Sprint(produced, " ", code(trimErr, trimmed.Error()), code(commitErr, committed.Error()), code(growErr, grown.Error()))
}

// adjusts changes a config and deletes an offset, and returns whether each succeeded.
func (c *mirrorClient) adjusts() string {
	c.t.Helper()
	ctx, admin := c.t.Context(), kadm.NewClient(c.Client)
	altered, err := admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: "segment.ms", Value: new("100000")}}, "m")
	if err != nil {
		c.t.Fatal(err)
	}
	deleted, err := admin.DeleteOffsets(ctx, "kept", kadm.TopicsSet{"m": {0: {}}})
	if err != nil {
		c.t.Fatal(err)
	}
	return fmt.Sprint(altered[0].Err == nil, deleted["m"][0] == nil)
}

func TestMirrorHasOneWriterInEachState(t *testing.T) {
	t.Parallel()
	copier, other := startMirror(t, brokertest.Start(t, 1).Addr(1), nil)
	const accepted, rejected = "0 0 0 0", "44 44 44 44"
	want := func(who, got, want string) {
		t.Helper()
		if got != want {
			t.Fatalf("%s got %s, want %s", who, got, want)
		}
	}

	want("another client", other.writes(0, 2), rejected)
	want("the copier", copier.writes(0, 2), accepted)

	// The group keeps an offset, so that it exists for the deletions.
	kept, err := kadm.NewClient(copier.Client).CommitOffsets(t.Context(), "kept", kadm.Offsets{"m": {1: {Topic: "m", Partition: 1}}})
	if err != nil || !kept.Ok() {
		t.Fatal(err, kept.Error())
	}
	want("another client", other.adjusts(), "true true")
	want("the copier", copier.adjusts(), "true true")

	if err := other.setState(adminapi.MirrorPromoted); !errors.Is(err, kerr.PolicyViolation) {
		t.Fatalf("promotion without a seal: %v", err)
	}
	other.mustSetState(adminapi.MirrorSealed, adminapi.MirrorSealed)
	want("another client", other.writes(0, 3), rejected)
	want("the copier", copier.writes(1, 3), rejected)
	want("the copier", copier.adjusts(), "false false")

	other.mustSetState(adminapi.MirrorCopying)
	want("the copier", copier.writes(1, 3), accepted)

	other.mustSetState(adminapi.MirrorSealed, adminapi.MirrorPromoted, adminapi.MirrorPromoted, adminapi.MirrorSealed)
	want("the copier", copier.writes(2, 4), rejected)
	want("the copier", copier.adjusts(), "false false")
	want("another client", other.writes(0, 4), accepted)
	want("a consumer", other.read(3), "a@0/5 a@1/5 a@2/5")
	if err := other.setState(adminapi.MirrorCopying); !errors.Is(err, kerr.PolicyViolation) || len(other.describe()) > 0 {
		t.Errorf("a promoted topic became a mirror again: %v", err)
	}
}

func TestMirrorRejectsTransactions(t *testing.T) {
	t.Parallel()
	addr := brokertest.Start(t, 1, brokertest.Settings("transactions.enable=true")).Addr(1)
	copier, _ := startMirror(t, addr, nil)
	ctx := t.Context()

	c := newMirrorClient(t, addr, "other", kgo.TransactionalID("tx"))
	id, epoch, err := c.ProducerID(ctx)
	if err != nil {
		t.Fatal(err)
	}
	commit := &kmsg.TxnOffsetCommitRequest{
		TransactionalID: "tx", Group: "g", ProducerID: id, ProducerEpoch: epoch, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{
			{Topic: "m", TopicID: copier.topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 1}}},
		},
	}
	if resp, err := commit.RequestWith(ctx, c); err != nil || resp.Topics[0].Partitions[0].ErrorCode != kerr.PolicyViolation.Code {
		t.Errorf("TxnOffsetCommit = %+v, %v", resp, err)
	}

	if err := c.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := c.ProduceSync(ctx, &kgo.Record{Topic: "m"}).FirstErr(); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("transactional produce: %v", err)
	}
	if err := c.EndTransaction(ctx, kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
	copier.wantProduced("0", mirroredBatch(0, 0, "a")) // no marker has taken the offset
}

func TestMirrorKeepsItsNotesAndRecords(t *testing.T) {
	t.Parallel()
	c := brokertest.Start(t, 1, brokertest.Settings("log.retention.check.interval.ms=10"))
	copier, other := startMirror(t, c.Addr(1), map[string]string{"retention.ms": "1000"})
	admin := kadm.NewClient(other.Client)
	ctx := t.Context()
	copier.wantProduced("0", mirroredBatch(0, 0, "a"))

	before := fmt.Sprint(other.describe())
	if m := other.describe()[0]; m.Source != newMirror(nil).Source || m.Overridden[0] != "dedup.by" || m.Created == 0 {
		t.Errorf("mirror = %+v", m)
	}
	_, replaceErr := admin.AlterTopicConfigsState(ctx, []kadm.AlterConfig{{Name: "retention.ms", Value: new("1000")}}, "m")
	_, deleteErr := admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: "mirror:source"}}, "m")
	if after := fmt.Sprint(other.describe()); after != before || replaceErr != nil || deleteErr != nil {
		t.Errorf("after changes of the configs: %s, %v, %v; want %s", after, replaceErr, deleteErr, before)
	}

	// Retention has run once it has deleted an equally old record of an ordinary topic, twice.
	logStart := func(topic string) int64 {
		starts, _ := admin.ListStartOffsets(ctx, topic)
		return starts[topic][0].Offset
	}
	if _, err := admin.CreateTopic(ctx, 1, 1, map[string]*string{"retention.ms": new("1000")}, "ordinary"); err != nil {
		t.Fatal(err)
	}
	for want := range int64(2) {
		if err := other.ProduceSync(ctx, &kgo.Record{Topic: "ordinary", Timestamp: time.UnixMilli(5)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		replicatest.WaitFor(t, func() bool { return logStart("ordinary") == want+1 })
	}
	if start := logStart("m"); start != 0 {
		t.Fatalf("retention moved the mirror's log start offset to %d", start)
	}

	other.mustSetState(adminapi.MirrorSealed, adminapi.MirrorPromoted)
	replicatest.WaitFor(t, func() bool { return logStart("m") == 1 })
}

func TestMirrorRemembersTheKeysOfAllRecords(t *testing.T) {
	t.Parallel()
	for _, scope := range []string{"partition", "topic"} {
		c := brokertest.Start(t, 1)
		copier, other := startMirror(t, c.Addr(1), map[string]string{
			"dedup.by": "key", "dedup.scope": scope, "dedup.missing": "reject", "dedup.conflict": "reject",
		})

		// Repeated and missing keys are stored, and a filler adds no key.
		copier.wantProduced("0 0 0", mirroredBatch(0, 4, ".aa-"), batch.NewFiller(5, 9), mirroredBatch(10, 13, "b.a"))
		c.Restart(1)
		other.mustSetState(adminapi.MirrorSealed, adminapi.MirrorPromoted)

		other.wantProduced("0", mirroredBatch(0, 2, "abc"))
		if got, want := other.read(6), "a@1/5 a@2/5 @3/5 b@10/5 a@12/5 c@16/5"; got != want {
			t.Errorf("dedup.scope=%s: records = %s, want %s", scope, got, want)
		}
	}
}

func TestMirrorsNeedRights(t *testing.T) {
	t.Parallel()
	c := brokertest.Start(t, 1, func(_ int, cfg *broker.Config) {
		cfg.Listeners = []broker.ListenerConfig{{Name: broker.DefaultListener, SASL: []string{"PLAIN"}}}
		cfg.FirstAdmin = broker.FirstAdmin{Name: "admin", Password: secret.New("hunter1")}
	})
	login := func(user string) kgo.Opt { return kgo.SASL(plain.Auth{User: user, Pass: "hunter1"}.AsMechanism()) }
	_, root := startMirror(t, c.Addr(1), nil, login("admin"))
	admin := kadm.NewClient(root.Client)
	allow := func(b *kadm.ACLBuilder, op kadm.ACLOperation) {
		b = b.Allow("User:app").AllowHosts().ResourcePatternType(kadm.ACLPatternLiteral).Operations(op)
		if results, err := admin.CreateACLs(t.Context(), b); err != nil || results[0].Err != nil {
			t.Fatal(results, err)
		}
	}
	user := kadm.UpsertSCRAM{User: "app", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "hunter1"}
	if _, err := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{user}); err != nil {
		t.Fatal(err)
	}
	app := newMirrorClient(t, c.Addr(1), adminapi.CopierClientID, login("app"))
	app.topic = root.topic

	if list := app.describe(); len(list) > 0 {
		t.Errorf("without rights, the mirrors are %+v", list)
	}
	allow(kadm.NewACLs().Topics("m").Groups("g"), kadm.OpAll)
	if list := app.describe(); len(list) != 1 {
		t.Errorf("with rights on the topic, the mirrors are %+v", list)
	}
	if got := app.writes(0, 2); got != "31 31 31 31" {
		t.Errorf("without Alter on the cluster, the copier got %s", got)
	}
	if err := app.setState(adminapi.MirrorSealed); !errors.Is(err, kerr.ClusterAuthorizationFailed) {
		t.Errorf("seal without Alter on the cluster: %v", err)
	}

	allow(kadm.NewACLs().Clusters(), kadm.OpAlter)
	if got := app.writes(0, 2); got != "0 0 0 0" {
		t.Errorf("with Alter on the cluster, the copier got %s", got)
	}
	another := newMirror(nil)
	another.Topic = "another"
	if _, err := callAdmin(app, adminapi.CreateMirror, another); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("creation without the right to create the topic: %v", err)
	}

	root.addSealedMirror("hidden").mustSetState(adminapi.MirrorPromoted)
	root.mustSetState(adminapi.MirrorSealed, adminapi.MirrorPromoted)
	if list := app.promotions(""); len(list) != 1 || list[0].Topic != "m" {
		t.Errorf("with rights on one of two topics, the promotions are %+v", list)
	}
}

func TestInvalidMirrorsAreNotCreated(t *testing.T) {
	t.Parallel()
	copier, _ := startMirror(t, brokertest.Start(t, 1).Addr(1), nil)
	for _, c := range []struct {
		change func(*adminapi.NewMirror)
		want   error
	}{
		{func(m *adminapi.NewMirror) { m.Topic = "m" }, kerr.TopicAlreadyExists},
		{func(m *adminapi.NewMirror) { m.Topic = "__dedup_conflicts" }, kerr.InvalidTopicException},
		{func(m *adminapi.NewMirror) { m.Source.Cluster = "" }, kerr.InvalidRequest},
		{func(m *adminapi.NewMirror) { m.Source.Cluster = "\n" }, kerr.InvalidConfig},
		{func(m *adminapi.NewMirror) { m.Overridden = []string{"a,b"} }, kerr.InvalidConfig},
		{func(m *adminapi.NewMirror) { m.Configs = map[string]string{"mirror:sealed": "1"} }, kerr.InvalidConfig},
		{func(m *adminapi.NewMirror) { m.Replication = 2 }, kerr.InvalidReplicationFactor},
	} {
		m := newMirror(nil)
		m.Topic = "new"
		c.change(&m)
		if _, err := callAdmin(copier, adminapi.CreateMirror, m); !errors.Is(err, c.want) || len(copier.describe()) != 1 {
			t.Errorf("%+v: %v, want %v and no new mirror", m, err, c.want)
		}
	}
}
