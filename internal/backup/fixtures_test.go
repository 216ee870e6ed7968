package backup

import (
	"context"
	"crypto/rand"
	"fmt"
	"hash/crc32"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

const backupDir, dataDir = "/backup", "/data"

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testNode is a broker on a file system in memory, with a client. It is also a Source.
type testNode struct {
	*broker.Broker
	t      *testing.T
	stop   func()
	fs     *memfs.FS
	client *kgo.Client
	admin  *kadm.Client
	// beforeRead, if set, runs before each ReadLog, possibly concurrently, and may fail it.
	beforeRead func(adminapi.ReadLogArguments) error
}

func startNode(t *testing.T, fsys *memfs.FS, changes ...func(*broker.Config)) *testNode {
	t.Helper()
	settings := brokertest.Settings(
		"transaction.state.log.num.partitions=2", "log.segment.entries=16", "message.max.bytes=20000000")
	cluster := brokertest.Start(t, 1, settings, func(_ int, cfg *broker.Config) {
		cfg.FS = fsys
		cfg.Dir = dataDir
		for _, change := range changes {
			change(cfg)
		}
	})
	b := cluster.Broker(1)

	client, err := kgo.NewClient(append(adminclient.Options(), kgo.SeedBrokers(b.Addr()), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(20_000_000), kgo.MetadataMinAge(10*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }))...)
	noError(t, err)
	t.Cleanup(client.Close)
	return &testNode{Broker: b, t: t, stop: cluster.StopAll, fs: fsys, client: client, admin: kadm.NewClient(client)}
}

// startFilledNode starts a node with records in several segments, a config and a committed offset.
func startFilledNode(t *testing.T, changes ...func(*broker.Config)) *testNode {
	t.Helper()
	n := startNode(t, memfs.New(), changes...)
	n.create("orders", 2)
	n.produce("orders", 20)
	n.commit("orders", 7)
	return n
}

func (n *testNode) create(topic string, partitions int32) {
	n.t.Helper()
	_, err := n.admin.CreateTopic(n.t.Context(), partitions, 1, map[string]*string{"retention.ms": new("-1")}, topic)
	noError(n.t, err)
}

// produce appends batches of one record to partition 0.
func (n *testNode) produce(topic string, count int) {
	n.t.Helper()
	for range count {
		noError(n.t, n.client.ProduceSync(n.t.Context(), &kgo.Record{Topic: topic, Value: []byte(rand.Text())}).FirstErr())
	}
	n.awaitSnapshot(topic)
}

// awaitSnapshot waits until the last segment of partition 0 has its snapshot, which the node writes
// in the background. A backup that comes earlier is valid, but starts no file at that segment.
func (n *testNode) awaitSnapshot(topic string) {
	n.t.Helper()
	found, _ := n.Node().Topics().ByName(topic)
	p, _ := n.Node().Partition(found.ID, 0)
	for {
		c, err := p.Committed(n.t.Context())
		noError(n.t, err)
		if segments := c.Log.Segments().Segments(); c.Log.HasSnapshot(segments[len(segments)-1].First) {
			return
		}
		<-time.After(time.Millisecond)
	}
}

// commit commits an offset of partition 0 for the consumer group "billing".
func (n *testNode) commit(topic string, offset int64) {
	n.t.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	noError(n.t, n.admin.CommitAllOffsets(n.t.Context(), "billing", offsets))
}

// trim deletes records of orders/0, and waits until the log no longer has the entry gone.
func (n *testNode) trim(before int64, gone uint64) {
	n.t.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, before, -1)
	deleted, err := n.admin.DeleteRecords(n.t.Context(), offsets)
	noError(n.t, err)
	noError(n.t, deleted.Error())
	view := n.Node().Topics()
	topic, _ := view.ByName("orders")
	cluster, _ := view.Cluster()
	for {
		chunk, err := n.Node().ReadLog(n.t.Context(), adminapi.ReadLogArguments{LogID: adminapi.LogID{Cluster: cluster, Topic: topic.ID}, From: gone, To: gone})
		if noError(n.t, err); chunk.Gone {
			return
		}
		<-time.After(time.Millisecond)
	}
}

// contents describes the topics and their records, except those that the group coordinator writes
// whenever it chooses.
func (n *testNode) contents() string {
	n.t.Helper()
	var text strings.Builder
	for _, topic := range n.Node().Topics().All() {
		fmt.Fprintf(&text, "%s %x %v\n", topic.Name, topic.ID, settings.WithKeptDefaults(topic.Settings))
		if topic.Name == metadata.OffsetsTopic {
			continue
		}
		for i := range topic.Partitions {
			p, _ := n.Node().Partition(topic.ID, int32(i))
			s := p.Status()
			fmt.Fprintf(&text, "  %d: %d to %d, %d producers, offline: %v;", i, s.LogStart, s.HighWatermark, s.Producers, s.Offline)
			for at := s.LogStart; at < s.HighWatermark; {
				b, err := p.Read(nil, at, 1, true)
				noError(n.t, err)
				h, _ := batch.ParseHeader(b)
				fmt.Fprintf(&text, " %08x", crc32.ChecksumIEEE(b))
				at = h.NextOffset()
			}
			text.WriteString("\n")
		}
	}
	return text.String()
}

func (n *testNode) ReadMetadata(ctx context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	return n.Node().ReadMetadata(ctx, a)
}

func (n *testNode) DescribeLog(ctx context.Context, _ int32, a adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
	return n.Node().DescribeLog(ctx, a)
}

func (n *testNode) ReadLog(ctx context.Context, _ int32, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	if n.beforeRead != nil {
		if err := n.beforeRead(a); err != nil {
			return adminapi.Chunk{}, err
		}
	}
	return n.Node().ReadLog(ctx, a)
}

func (n *testNode) PauseCommits(ctx context.Context) (adminapi.Pause, error) {
	return adminclient.Call(ctx, n.client.SeedBrokers()[0], adminapi.PauseCommits, struct{}{}, time.Minute)
}

func (n *testNode) ResumeCommits(ctx context.Context, p adminapi.Pause) error {
	_, err := adminclient.Call(ctx, n.client.SeedBrokers()[0], adminapi.ResumeCommits, p, time.Minute)
	return err
}

func (n *testNode) DescribeEnds(ctx context.Context, _ int32, a adminapi.DescribeEndsArguments) (adminapi.Ends, error) {
	return n.Node().DescribeEnds(ctx, a)
}

// seconds is the clock of all runs. It advances whenever it is read.
var seconds atomic.Int64

func (n *testNode) options(fsys vfs.FS) Options {
	return Options{
		FS: fsys, Dir: backupDir, Source: n, Timeout: time.Minute, Progress: &Progress{},
		Now:   func() time.Time { return time.Unix(seconds.Add(1), 0) },
		After: func(time.Duration) <-chan time.Time { return time.After(0) },
	}
}

func (n *testNode) backUp(fsys vfs.FS) Summary {
	n.t.Helper()
	s, err := Run(n.t.Context(), n.options(fsys))
	noError(n.t, err)
	return s
}

// restore only verifies the backup if to is nil.
func restore(t *testing.T, from, to vfs.FS) (Restored, error) {
	o := RestoreOptions{BackupFS: from, Dir: backupDir, DryRun: to == nil, Random: rand.Reader, Progress: &Progress{}}
	if to != nil {
		o.FS, o.Data = to, dataDir
	}
	return Restore(t.Context(), o)
}

func startRestored(t *testing.T, from vfs.FS) (*testNode, Restored) {
	t.Helper()
	data := memfs.New()
	r, err := restore(t, from, data)
	noError(t, err)
	return startNode(t, data.CrashClone(0, nil)), r
}

func wantContents(t *testing.T, n *testNode, want string) {
	t.Helper()
	if got := n.contents(); got != want {
		t.Fatalf("contents:\n%swant:\n%s", got, want)
	}
}

// wantRestores checks that a backup restores to the node's present contents.
func (n *testNode) wantRestores(from vfs.FS) {
	n.t.Helper()
	restored, _ := startRestored(n.t, from)
	wantContents(n.t, restored, n.contents())
}

func names(t *testing.T, fsys vfs.FS, dir string) []string {
	t.Helper()
	found, err := list(fsys, dir)
	noError(t, err)
	return found
}
