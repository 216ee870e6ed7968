package sharecalls

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/testutil/callnet"
)

var (
	paymentsID, offsetsID = metadata.ID{1}, metadata.ID{2}
	offsets               = metadata.PartitionID{Topic: offsetsID}
	aState                = share.StateID{7}
	errInjected           = errors.New("injected failure")
)

// partitionCount is that of the topic payments.
const partitionCount = 1000

func payments(i int32) metadata.PartitionID {
	return metadata.PartitionID{Topic: paymentsID, Partition: i}
}

// world is a cluster of two nodes. At first, node 1 leads the topic payments, and node 2 the only
// partition of __consumer_offsets. Change its fields only within set.
type world struct {
	t        *testing.T
	services [3]*Service // by node ID
	net      *callnet.Net
	broker   settings.Values

	mu sync.Mutex
	// state is the committed metadata, and views has what each node knows of it.
	state      *metadata.State
	views      [3]*metadata.View
	refreshErr [3]error
	replicas   [partitionCount]fakeReplica
	log        strings.Builder

	// The coordinator takes delay for each call.
	delay          time.Duration
	coordinatorErr error
	positions      map[stored]share.Position
	joins          []share.Join
	reports        int
	parked         bool // all positions

	writeLetters func(context.Context, deadletter.Failures) (deadletter.Written, error)
}

// stored names a position of the coordinator.
type stored struct {
	group     string
	partition int32
}

// inWorld runs a test in virtual time, on a cluster of the oldest version.
func inWorld(t *testing.T, test func(*testing.T, *world)) { inWorldAfter(t, 0, test) }

// inWorldAfter is inWorld, but begins later than 2000.
func inWorldAfter(t *testing.T, d time.Duration, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		<-time.After(d)
		w := &world{
			t: t, broker: settings.Defaults(), state: metadata.New(),
			net: callnet.New(t), positions: map[stored]share.Position{},
		}
		w.apply(&metadata.CreateCluster{ID: metadata.ID{9}, FirstProducerIDBlock: 1})
		w.apply(&metadata.RegisterNode{Node: 1, Host: "a", Port: 1, Nonce: metadata.ID{9}})
		w.apply(&metadata.Finalize{Version: metadata.VersionMin, Founders: []metadata.Founder{{Node: 1, Disk: metadata.ID{1}, Address: "a:2"}}})
		w.apply(&metadata.CreateTopic{Name: "payments", ID: paymentsID, Partitions: slices.Repeat([][]int32{{1}}, partitionCount)})
		w.createOffsets(offsetsID)
		w.net.Lead(offsets, 2, 1)

		for i := range int32(partitionCount) {
			w.net.Lead(payments(i), 1, 1)
			w.replicas[i] = fakeReplica{world: w, index: i, status: partition.Status{Ready: true}}
		}
		for id := int32(1); id <= 2; id++ {
			w.start(id)
			defer w.services[id].Close()
		}
		test(t, w)
	})
}

func (w *world) start(id int32) {
	n := fakeNode{w, id}
	w.views[id] = w.state.View()
	hub := leadercall.NewHub()
	connected := w.net.Connect(id, hub)
	hub.Attach(connected, connected, 0)

	s := New(hub)
	w.services[id] = s

	s.Start(Parts{
		Node:             n,
		Coordinator:      n,
		Replica:          n.replica,
		AuthorizeLetters: func(context.Context, metadata.Settings, string) error { return nil },
		WriteLetters: func(ctx context.Context, f deadletter.Failures) (deadletter.Written, error) {
			return w.writeLetters(ctx, f)
		},
		Decompress: func(b []byte, h batch.Header, use func([]byte) error) error {
			plain, err := record.NewDecompressor(1<<20).Decompress(h, b[batch.HeaderSize:])
			if err != nil {
				return err
			}
			return use(plain)
		},
	})
}

// apply commits a command, of which the nodes learn at their next Refresh.
func (w *world) apply(c metadata.Command) {
	if r, err := w.state.Apply(metadata.Encode(c)); err != nil || r.Rejected != nil {
		w.t.Fatal(err, r.Rejected)
	}
}

func (w *world) createOffsets(id metadata.ID) {
	w.apply(&metadata.CreateTopic{Name: metadata.OffsetsTopic, ID: id, Partitions: [][]int32{{1}}})
}

func (w *world) deleteOffsets() {
	w.apply(&metadata.DeleteTopic{Name: metadata.OffsetsTopic, ID: offsetsID})
}

// configure sets a setting of the group billing.
func (w *world) configure(name, value string) {
	w.apply(&metadata.AlterGroup{Group: "billing", Change: metadata.Change{Set: metadata.Settings{name: value}}})
}

func (w *world) lock() (unlock func()) {
	w.mu.Lock()
	return w.mu.Unlock
}

// set changes or reads the world while the Services are idle.
func (w *world) set(change func()) {
	synctest.Wait()
	defer w.lock()()
	change()
}

func (w *world) pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// Write takes the logs of both nodes.
func (w *world) Write(line []byte) (int, error) {
	defer w.lock()()
	return w.log.Write(line)
}

func (w *world) host(index int32) sharequeue.Host { return w.services[1].Host(payments(index)) }

// result is how a request of a partition has ended.
type result[T any] struct {
	value T
	err   error
	took  time.Duration
}

// await makes a request of a partition, and waits for its result.
func await[T any](request func(done func(T, error))) result[T] {
	began := time.Now()
	results := make(chan result[T], 1)
	request(func(value T, err error) {
		results <- result[T]{value, err, time.Since(began)}
		close(results) // a second call panics
	})
	return <-results
}

// join has the group billing join partition 0.
func (w *world) join() result[share.Position] {
	return await(func(done func(share.Position, error)) {
		w.host(0).Join("billing", func(r share.Reported, err error) { done(r.Position, err) })
	})
}

func (w *world) report(p share.Position) result[share.Position] {
	return await(func(done func(share.Position, error)) { w.host(0).Report("billing", p, done) })
}

// fakeNode implements Node and Coordinator.
type fakeNode struct {
	*world
	id int32
}

func (n fakeNode) Events() *slog.Logger                { return slog.New(slog.NewTextHandler(n.world, nil)) }
func (n fakeNode) EffectiveSettings() *settings.Values { return &n.broker }
func (n fakeNode) ClusterTime() time.Time              { return time.Now() }

func (n fakeNode) Topics() *metadata.View {
	defer n.lock()()
	return n.views[n.id]
}

func (n fakeNode) Refresh(context.Context) error {
	defer n.lock()()
	if n.refreshErr[n.id] == nil {
		n.views[n.id] = n.state.View()
	}
	return n.refreshErr[n.id]
}

func (n fakeNode) replica(p metadata.PartitionID) (Replica, bool) {
	defer n.lock()()
	if p.Topic != paymentsID || n.net.LeaderOf(p) != n.id {
		return nil, false
	}
	return &n.replicas[p.Partition], true
}

func (n fakeNode) reachCoordinator(ctx context.Context) error {
	n.mu.Lock()
	delay, err := n.delay, n.coordinatorErr
	n.mu.Unlock()

	select {
	case <-time.After(delay):
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (n fakeNode) JoinShare(ctx context.Context, j share.Join) (share.Reported, error) {
	if err := n.reachCoordinator(ctx); err != nil {
		return share.Reported{}, err
	}

	defer n.lock()()
	n.joins = append(n.joins, j)
	key := stored{j.Group, j.Partition}
	n.positions[key] = cmp.Or(n.positions[key], share.Position{ID: aState, Start: j.Proposed})
	return share.Reported{Position: n.positions[key], Parked: n.parked}, nil
}

func (n fakeNode) ReportShare(ctx context.Context, r share.Report) (share.Reported, error) {
	if err := n.reachCoordinator(ctx); err != nil {
		return share.Reported{}, err
	}

	defer n.lock()()
	n.reports++
	key := stored{r.Group, r.Partition}
	if r.Exists() && n.positions[key].ID == r.ID {
		n.positions[key] = r.Position
	}
	n.parked = n.parked || r.Park
	return share.Reported{Position: n.positions[key], Parked: n.parked}, nil
}

func (n fakeNode) ShareDefaults(ctx context.Context, _ string) (settings.ShareDefaults, error) {
	return settings.EarlierShareDefaults, n.reachCoordinator(ctx)
}

func (n fakeNode) ListShares(ctx context.Context, _ int32, wanted func([16]byte, int32) bool) (l share.Listing, _ error) {
	if err := n.reachCoordinator(ctx); err != nil {
		return l, err
	}

	n.mu.Lock()
	positions := maps.Clone(n.positions)
	n.mu.Unlock()

	for at, p := range positions {
		if wanted(paymentsID, at.partition) {
			l.Readers = append(l.Readers, share.Reader{
				Group: at.group, Topic: paymentsID, Partitions: []share.ReadPartition{{Index: at.partition, Position: p}},
			})
		}
	}
	return l, nil
}

// fakeReplica implements Replica.
type fakeReplica struct {
	*world
	index   int32
	status  partition.Status
	batches [][]byte
	groups  []share.Progress
	// readErr fails reads and searches, and confirmErr fails ReadIndex.
	readErr, confirmErr error
	// onRead runs during a read, without the lock.
	onRead func()
	// hung means that Progress ends only with its context.
	hung bool

	holds       share.Holds
	resolutions []share.Resolution
	resolveErr  error
}

// add appends a batch whose records have these ages. Their values are their offsets, as bytes.
func (r *fakeReplica) add(ages ...time.Duration) {
	base := time.Now().Add(-slices.Max(ages)).UnixMilli()
	b := make([]byte, batch.HeaderSize)
	for i, age := range ages {
		offset := r.status.HighWatermark + batch.Offset(i)
		b = appendRecord(b, i, time.Now().Add(-age).UnixMilli()-base, []byte{byte(offset)})
	}

	batch.PutHeader(b, int32(len(ages)), base)
	batch.SetMaxTimestamp(b, time.Now().Add(-slices.Min(ages)).UnixMilli())
	batch.SetOffsetAndTerm(b, r.status.HighWatermark, 1)
	r.batches = append(r.batches, b)
	r.status.HighWatermark += batch.Offset(len(ages))
}

func appendRecord(b []byte, delta int, timestampDelta int64, value []byte) []byte {
	r := kmsg.Record{OffsetDelta: int32(delta), TimestampDelta64: timestampDelta, Value: value}
	r.Length = int32(len(r.AppendTo(nil)) - 1)
	return r.AppendTo(b)
}

func (r *fakeReplica) Status() partition.Status {
	defer r.lock()()
	s := r.status
	s.ShareGroups = len(r.groups)
	return s
}

func (r *fakeReplica) ReadIndex(context.Context) error {
	defer r.lock()()
	return r.confirmErr
}

func (r *fakeReplica) Read(_ []byte, from batch.Offset, _ int, _ bool) ([]byte, error) {
	if r.onRead != nil {
		r.onRead()
	}

	defer r.lock()()
	if from < r.status.LogStart {
		return nil, partition.ErrOutOfRange
	}
	for _, b := range r.batches {
		if h, _ := batch.ParseHeader(b); from < h.NextOffset() && r.readErr == nil && !r.status.Withholding {
			return b, nil
		}
	}
	return nil, r.readErr
}

func (r *fakeReplica) FindTime(from, limit batch.Offset, timestamp int64) (batch.Offset, error) {
	defer r.lock()()
	for _, b := range r.batches {
		if h, _ := batch.ParseHeader(b); from < h.NextOffset() && h.MaxTimestamp >= timestamp {
			return h.BaseOffset, r.readErr
		}
	}
	return limit, r.readErr
}

func (r *fakeReplica) NewestTime(from, limit batch.Offset) (int64, error) {
	if r.onRead != nil {
		r.onRead()
	}

	defer r.lock()()
	newest := int64(-1)
	for _, b := range r.batches {
		if h, _ := batch.ParseHeader(b); from < h.NextOffset() && h.BaseOffset < limit {
			newest = max(newest, h.MaxTimestamp)
		}
	}
	return newest, r.readErr
}

// Maintain reports the position of each group, as a partition does.
func (r *fakeReplica) Maintain() {
	r.mu.Lock()
	groups := r.groups
	r.mu.Unlock()

	for _, g := range groups {
		r.host(r.index).Report(g.Group, g.Position, func(share.Position, error) {})
	}
}

func (r *fakeReplica) Progress(ctx context.Context) ([]share.Progress, error) {
	r.mu.Lock()
	groups, hung := r.groups, r.hung
	r.mu.Unlock()

	if hung {
		<-ctx.Done()
		return nil, context.Cause(ctx)
	}
	return groups, nil
}

func (r *fakeReplica) Export(ctx context.Context, group string) (share.Progress, error) {
	return progressOf(ctx, r, request{op: opProgress, group: group})
}

func (r *fakeReplica) Holds(context.Context, string, batch.Offset, int) (share.Holds, error) {
	defer r.lock()()
	return r.holds, nil
}

func (r *fakeReplica) Resolve(_ context.Context, resolution share.Resolution) ([]share.Resolved, error) {
	defer r.lock()()
	r.resolutions = append(r.resolutions, resolution)
	return slices.Repeat([]share.Resolved{share.Applied}, len(resolution.Heads)), r.resolveErr
}
