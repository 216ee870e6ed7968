package server

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

const fakeNodeID = 7

// fakeNode is a node whose topics come into being at once.
type fakeNode struct {
	Mu            sync.Mutex
	state         *metadata.State
	Partitions    map[partitionKey]*fakePartition
	nextID        batch.ProducerID
	ProducerIDErr error
	RefreshFunc   func() error // when set, Refresh is this, without the lock
	Refreshes     int
	CreateErr     error
	CreateGate    chan struct{} // when set, CreateTopic waits for it, or for its context
	Created       []NewTopic
	leaders       map[partitionKey]Leadership // of partitions that are led elsewhere, or not at all
	ElectFunc     func(topic string, index int32) error
	Elected       []string
	Down          map[int32]bool
	DeleteErr     error
	FenceErr      error
	ChangeErr     error
	changed       chan struct{}
	DeleteGates   map[string]chan struct{} // DeleteTopic of a name that is in it waits for the channel, or for its context
}

func newFakeNode() *fakeNode {
	n := &fakeNode{state: metadata.New(), Partitions: make(map[partitionKey]*fakePartition), nextID: 1 << 32}
	n.Apply(&metadata.CreateCluster{ID: metadata.ID{1}, FirstProducerIDBlock: 1})
	n.Apply(&metadata.RegisterNode{Node: fakeNodeID, Nonce: metadata.ID{1}, Host: "broker.example", Port: 9092})
	return n
}

func (n *fakeNode) Apply(c metadata.Command) {
	if result, err := n.state.Apply(metadata.Encode(c)); err != nil || result.Rejected != nil {
		panic(errors.Join(err, result.Rejected))
	}
}

// add makes a topic whose partitions append at once.
func (n *fakeNode) AddTopic(name string, partitions int) *metadata.Topic {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.PlaceTopic(name, slices.Repeat([][]int32{{fakeNodeID}}, partitions), nil)
}

// place makes a topic; the caller holds the lock. The partitions with a replica here are led here.
func (n *fakeNode) PlaceTopic(name string, assignment [][]int32, settings metadata.Settings) *metadata.Topic {
	id := topicID(name)
	n.Apply(&metadata.CreateTopic{Name: name, ID: id, Partitions: assignment, Settings: settings})
	for i, replicas := range assignment {
		if slices.Contains(replicas, fakeNodeID) {
			n.Partitions[partitionKey{id, int32(i)}] = newFakePartition()
		}
	}
	if n.changed != nil {
		close(n.changed)
		n.changed = nil
	}
	topic, _ := n.state.View().ByName(name)
	return topic
}

func topicID(name string) (id [16]byte) {
	copy(id[:], name)
	id[15] = 'T'
	return id
}

func (n *fakeNode) At(name string, index int32) *fakePartition {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.Partitions[partitionKey{topicID(name), index}]
}

func (n *fakeNode) NodeID() int32     { return fakeNodeID }
func (n *fakeNode) ClusterID() string { return "bm9uc2Vuc2Utbm9uc2Vuc2U" }
func (n *fakeNode) Brokers() []metadata.Broker {
	return n.Topics().Brokers()
}

func (n *fakeNode) Up(node int32) bool { return !n.Down[node] }

func (n *fakeNode) Disk() Disk { return Disk{Dir: "/data", Usable: 5, Total: 9} }

// join adds a node to the cluster.
func (n *fakeNode) AddBroker(id int32, rack string) {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	n.Apply(&metadata.RegisterNode{Node: id, Nonce: metadata.ID{byte(id)}, Host: fmt.Sprintf("broker%d.example", id), Port: 9000 + id, Rack: rack})
}

// lead says who leads a partition; -1: nobody.
func (n *fakeNode) SetLeader(name string, index, leader, epoch int32, inSync ...int32) {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	if n.leaders == nil {
		n.leaders = make(map[partitionKey]Leadership)
	}
	n.leaders[partitionKey{topicID(name), index}] = Leadership{Leader: leader, Epoch: epoch, InSync: inSync, Ready: leader >= 0}
}

func (n *fakeNode) Leadership(topic *metadata.Topic, index int32) Leadership {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	key := partitionKey{topic.ID, index}
	if known, ok := n.leaders[key]; ok {
		return known
	}
	known := Leadership{Leader: -1, Epoch: 1, InSync: topic.Partitions[index].Replicas}
	if p, ok := n.Partitions[key]; ok {
		status := p.Status()
		known.Epoch = max(known.Epoch, int32(status.Term))
		if status.Ready {
			known.Leader, known.Ready = fakeNodeID, true
		}
	}
	return known
}

func (n *fakeNode) ElectLeader(ctx context.Context, topic *metadata.Topic, index int32) error {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	n.Elected = append(n.Elected, fmt.Sprintf("%s/%d", topic.Name, index))
	if n.ElectFunc == nil {
		return nil
	}
	return n.ElectFunc(topic.Name, index)
}

func (n *fakeNode) Refresh(context.Context) error {
	n.Mu.Lock()
	n.Refreshes++
	refresh := n.RefreshFunc
	n.Mu.Unlock()
	if refresh == nil {
		return nil
	}
	return refresh()
}

func (n *fakeNode) Topics() *metadata.View {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.state.View()
}

func (n *fakeNode) Partition(topic [16]byte, index int32) (Partition, bool) {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	if p, ok := n.Partitions[partitionKey{topic, index}]; ok {
		return p, true
	}
	return nil, false
}

func (n *fakeNode) NextProducerID() (batch.ProducerID, error) {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	n.nextID++
	return n.nextID - 1, n.ProducerIDErr
}

func (n *fakeNode) CreateTopic(ctx context.Context, wanted NewTopic, validateOnly bool) (*metadata.Topic, error) {
	n.Mu.Lock()
	err, creating := n.CreateErr, n.CreateGate
	invalid := n.state.View().CheckNewTopic(wanted.Name)
	brokers := n.state.View().Brokers()
	n.Mu.Unlock()
	if creating != nil {
		select {
		case <-creating:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	switch {
	case err != nil:
		return nil, err
	case invalid != nil:
		return nil, invalid
	case wanted.Partitions < 1 || wanted.Partitions > 1000:
		return nil, metadata.ErrInvalidPartitions
	case wanted.Replication != -1 && (wanted.Replication < 1 || int(wanted.Replication) > len(brokers)):
		return nil, metadata.ErrInvalidReplication
	}
	assignment := wanted.Assignment
	if assignment != nil {
		if err := metadata.CheckAssignment(assignment, brokers); err != nil {
			return nil, err
		}
	} else {
		var replicas []int32
		replication := int(wanted.Replication)
		if replication == -1 {
			replication = min(len(brokers), 3)
		}
		for _, b := range brokers[:replication] {
			replicas = append(replicas, b.ID)
		}
		assignment = slices.Repeat([][]int32{replicas}, int(wanted.Partitions))
	}
	if validateOnly {
		topic := &metadata.Topic{Name: wanted.Name, Settings: wanted.Settings}
		for _, replicas := range assignment {
			topic.Partitions = append(topic.Partitions, metadata.Partition{Replicas: replicas})
		}
		return topic, nil
	}
	n.Mu.Lock()
	defer n.Mu.Unlock()
	n.Created = append(n.Created, wanted)
	return n.PlaceTopic(wanted.Name, assignment, wanted.Settings), nil
}

func (n *fakeNode) OffsetsTopic(ctx context.Context) (*metadata.Topic, error) {
	if topic, ok := n.Topics().ByName(metadata.OffsetsTopic); ok {
		return topic, nil
	}
	return n.CreateTopic(ctx, NewTopic{Name: metadata.OffsetsTopic, Partitions: 5, Replication: -1}, false)
}

// Changed returns a channel that is closed when the next topic is made.
func (n *fakeNode) Changed() <-chan struct{} {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	if n.changed == nil {
		n.changed = make(chan struct{})
	}
	return n.changed
}

// groupsNode is how a coordinator sees the node.
type groupsNode struct {
	Node
	changed func() <-chan struct{}
}

func (groupsNode) ClusterTime() time.Time { return time.Now() }

func (groupsNode) OffsetExpiryCutoff(context.Context) (time.Time, error) {
	return time.Now().Add(-time.Hour), nil
}

func (n groupsNode) Changed() <-chan struct{} { return n.changed() }

func (n groupsNode) Partition(topic [16]byte, index int32) (coordinator.Partition, bool) {
	return n.Node.Partition(topic, index)
}

// newServer makes a server, whose coordinator is not started.
func newServer(config Config, node interface {
	Node
	Changed() <-chan struct{}
}, log *slog.Logger) (*Server, error) {
	settings := classic.Settings{
		SessionTimeoutMin: 6_000, SessionTimeoutMax: 1_800_000, InitialRebalanceDelay: 3_000, MaxSize: 10_000, OffsetMetadataMax: 4096,
		OffsetsRetention: 3600_000,
	}
	groups := coordinator.New(coordinator.Config{Groups: settings, SweepInterval: time.Minute}, groupsNode{node, node.Changed}, rand.Reader, log, time.Now)
	return New(config, node, groups, log, time.Now)
}

func (n *fakeNode) AlterTopic(_ context.Context, topic *metadata.Topic, change metadata.Change) error {
	return n.change(&metadata.AlterTopic{Name: topic.Name, ID: topic.ID, Change: change})
}

func (n *fakeNode) AlterNodes(_ context.Context, node int32, change metadata.Change) error {
	return n.change(&metadata.AlterNodes{Node: node, Change: change})
}

func (n *fakeNode) AddPartitions(_ context.Context, topic *metadata.Topic, count int32, assignment [][]int32, validateOnly bool) error {
	if assignment == nil && int(count) > len(topic.Partitions) {
		assignment = slices.Repeat([][]int32{{fakeNodeID}}, int(count)-len(topic.Partitions))
	}
	if validateOnly && len(assignment) > 0 {
		return nil
	}
	return n.change(&metadata.AddPartitions{Name: topic.Name, ID: topic.ID, From: len(topic.Partitions), Partitions: assignment})
}

// change applies a command, unless changeErr is set.
func (n *fakeNode) change(c metadata.Command) error {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	if n.ChangeErr != nil {
		return n.ChangeErr
	}
	result, err := n.state.Apply(metadata.Encode(c))
	return errors.Join(err, result.Rejected)
}

func (n *fakeNode) AwaitDeletions(context.Context) error {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.FenceErr
}

func (n *fakeNode) DeleteTopic(ctx context.Context, topic *metadata.Topic) error {
	n.Mu.Lock()
	err, deleting := n.DeleteErr, n.DeleteGates[topic.Name]
	n.Mu.Unlock()
	if deleting != nil {
		select {
		case <-deleting:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err != nil {
		return err
	}
	n.Mu.Lock()
	defer n.Mu.Unlock()
	result, err := n.state.Apply(metadata.Encode(&metadata.DeleteTopic{Name: topic.Name, ID: topic.ID}))
	for i := range topic.Partitions {
		key := partitionKey{topic.ID, int32(i)}
		if p := n.Partitions[key]; p != nil {
			p.SetStatus(func(s *partition.Status) { s.Ready = false }) // as one that is closed
		}
		delete(n.Partitions, key)
	}
	return errors.Join(err, result.Rejected)
}

// fakePartition is a partition in memory. It answers at once, from a goroutine of its own, unless it is held.
type fakePartition struct {
	Mu          sync.Mutex
	State       partition.Status
	Data        []byte
	Batches     []placed
	watchers    map[partition.Watcher]struct{}
	ReadErr     error
	Stopped     bool
	AckFunc     func(batch.Header) partition.Ack // of the next batches, when set
	Held        bool
	Pending     []*partition.Submission
	Arrived     chan *partition.Submission // when set, receives what arrives
	SubmitGate  chan struct{}              // when set, Submit waits for it
	DeleteErr   error
	DeleteGate  chan struct{}               // when set, DeleteRecords waits for it, or for its context
	ConfirmFunc func(context.Context) error // when set, Confirm is this
	// producers is what Producers returns.
	producers partition.Producers
}

type placed struct {
	Header batch.Header
	At     int
}

func newFakePartition() *fakePartition {
	return &fakePartition{
		State:    partition.Status{Ready: true, Term: 3},
		watchers: make(map[partition.Watcher]struct{}),
	}
}

func (p *fakePartition) Submit(s *partition.Submission) error {
	p.Mu.Lock()
	full := p.SubmitGate
	p.Mu.Unlock()
	if full != nil {
		<-full
	}
	p.Mu.Lock()
	defer p.Mu.Unlock()
	if p.Stopped {
		return raftgroup.ErrStopped
	}
	if p.Arrived != nil {
		p.Arrived <- s
	}
	p.Pending = append(p.Pending, s)
	if !p.Held {
		go p.Finish(1)
	}
	return nil
}

func (p *fakePartition) ReadIndex(ctx context.Context) error {
	p.Mu.Lock()
	confirm := p.ConfirmFunc
	p.Mu.Unlock()
	if confirm == nil {
		return nil
	}
	return confirm(ctx)
}

func (p *fakePartition) EpochEnd(epoch int32) (last int32, end batch.Offset, err error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	if p.ReadErr != nil || epoch > int32(p.State.Term) {
		return -1, -1, p.ReadErr
	}
	last = epoch
	for _, b := range p.Batches {
		if int32(b.Header.Term) <= epoch {
			last, end = int32(b.Header.Term), b.Header.NextOffset()
		}
	}
	return last, end, nil
}

func (p *fakePartition) Size() int64 {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	return int64(len(p.Data))
}

func (p *fakePartition) Producers(context.Context) (partition.Producers, error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	return p.producers, p.ReadErr
}

func (p *fakePartition) DeleteRecords(ctx context.Context, before batch.Offset) (batch.Offset, error) {
	p.Mu.Lock()
	err, trimming := p.DeleteErr, p.DeleteGate
	p.Mu.Unlock()
	if trimming != nil {
		select {
		case <-trimming:
		case <-ctx.Done():
			return -1, ctx.Err()
		}
	}
	p.Mu.Lock()
	defer p.Mu.Unlock()
	if before == -1 {
		before = p.State.HighWatermark
	}
	switch {
	case err != nil:
		return -1, err
	case before < 0 || before > p.State.HighWatermark:
		return -1, partition.ErrOutOfRange
	}
	p.State.LogStart = max(p.State.LogStart, before)
	p.notify()
	return p.State.LogStart, nil
}

// hold keeps submissions until finish.
func (p *fakePartition) Hold() {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.Held = true
}

// finish answers the first n submissions that wait, in order.
func (p *fakePartition) Finish(n int) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	for _, s := range p.Pending[:n] {
		ack := partition.Ack{Base: p.State.NextOffset, LogStart: p.State.LogStart}
		if p.AckFunc != nil {
			ack = p.AckFunc(s.Header)
		}
		if ack.Err == nil && ack.Decision.Outcome != dedupe.Duplicate {
			p.place(s.Batch)
		}
		// What the frame holds from here on is not this batch any more.
		for i := range s.Batch {
			s.Batch[i] = 0xdd
		}
		s.Done.ReleaseBuffer()
		s.Done.Done(ack)
	}
	p.Pending = slices.Delete(p.Pending, 0, n)
}

// place appends a batch; the caller holds the lock.
func (p *fakePartition) place(b []byte) {
	b = slices.Clone(b)
	batch.SetOffsetAndTerm(b, p.State.NextOffset, p.State.Term)
	h, err := batch.CheckStored(b)
	if err != nil {
		panic(err)
	}
	p.Batches = append(p.Batches, placed{h, len(p.Data)})
	p.Data = append(p.Data, b...)
	p.State.NextOffset = h.NextOffset()
	p.State.HighWatermark = h.NextOffset()
	p.notify()
}

func (p *fakePartition) notify() {
	for w := range p.watchers {
		w.Changed()
	}
	clear(p.watchers)
}

// set changes the status.
func (p *fakePartition) SetStatus(change func(*partition.Status)) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	change(&p.State)
	p.notify()
}

// append places a batch as if some client had produced it.
func (p *fakePartition) Append(b []byte) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.place(b)
}

func (p *fakePartition) Status() partition.Status {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	return p.State
}

func (p *fakePartition) Watch(w partition.Watcher) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.watchers[w] = struct{}{}
}

func (p *fakePartition) Unwatch(w partition.Watcher) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	delete(p.watchers, w)
}

func (p *fakePartition) Watchers() int {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	return len(p.watchers)
}

func (p *fakePartition) Available(from batch.Offset, maxBytes int) (int, error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	b, err := p.find(from, maxBytes, true)
	return len(b), err
}

func (p *fakePartition) Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	b, err := p.find(from, maxBytes, minOne)
	return append(dst, b...), err
}

func (p *fakePartition) Fresh(batch.Offset, int) []seglog.Range { return nil } // it has no files

// FindTime looks at each batch in turn.
func (p *fakePartition) FindTime(from, limit batch.Offset, timestamp int64) (batch.Offset, error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	for _, b := range p.Batches {
		if h := b.Header; h.NextOffset() > from && h.BaseOffset < limit && h.MaxTimestamp >= timestamp {
			return h.BaseOffset, p.ReadErr
		}
	}
	return limit, p.ReadErr
}

func (p *fakePartition) NewestTime(from, limit batch.Offset) (int64, error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	newest := int64(-1)
	for _, b := range p.Batches {
		if b.Header.NextOffset() > from && b.Header.BaseOffset < limit {
			newest = max(newest, b.Header.MaxTimestamp)
		}
	}
	return newest, p.ReadErr
}

var errDisk = errors.New("disk on fire")

func (p *fakePartition) find(from batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	if p.ReadErr != nil {
		return nil, p.ReadErr
	}
	start, end := -1, -1
	for _, b := range p.Batches {
		if b.Header.NextOffset() <= from || b.Header.NextOffset() > p.State.HighWatermark {
			continue
		}
		if start < 0 {
			start, end = b.At, b.At
		}
		if next := b.At + b.Header.Size; next-start <= maxBytes || minOne && end == start {
			end = next
			continue
		}
		break
	}
	if start < 0 {
		return nil, nil
	}
	return p.Data[start:end], nil
}

// records makes a batch of n records for a producer. The batch ends with the payload: it is in the last header of the last record.
func records(id batch.ProducerID, epoch batch.Epoch, sequence batch.Sequence, n int32, payload string) []byte {
	b := rawclient.Idempotent(id, epoch, sequence, make([][]byte, n-1)...)
	raw := b.Bytes()
	last := binary.AppendVarint([]byte{0, 0}, int64(n-1))
	last = append(last, 1, 1, 2, 0) // no key, no value, one header with an empty key
	last = append(binary.AppendVarint(last, int64(len(payload))), payload...)
	raw = append(binary.AppendVarint(raw, int64(len(last))), last...)
	binary.BigEndian.PutUint32(raw[rawclient.FieldBatchLength:], uint32(len(raw)-12))
	binary.BigEndian.PutUint32(raw[rawclient.FieldLastOffsetDelta:], uint32(n-1))
	binary.BigEndian.PutUint32(raw[rawclient.FieldCount:], uint32(n))
	return seal(raw)
}

// plain makes a batch without a producer.
func plain(n int32, payload string) []byte {
	return records(-1, -1, -1, n, payload)
}

// seal writes the checksum.
func seal(b []byte) []byte {
	binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}
