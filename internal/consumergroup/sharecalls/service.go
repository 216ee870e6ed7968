package sharecalls

import (
	"context"
	"log/slog"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
)

// hintBytesMax limits the memory for the hints of all ordered queues on a node.
const hintBytesMax = 32 << 20

// Node is the node as a Service sees it. Only Refresh may block.
type Node interface {
	// Topics returns the current metadata, which may be stale.
	Topics() *metadata.View
	// Refresh waits until Topics shows everything that was committed before the call.
	Refresh(ctx context.Context) error
	// EffectiveSettings returns the broker settings. A change replaces them.
	EffectiveSettings() *settings.Values
	// ClusterTime returns the time that most nodes agree on.
	ClusterTime() time.Time
	// Events returns a logger that does not block and summarizes bursts.
	Events() *slog.Logger
}

// Replica is what a Service uses of a partition.Replica and its partition.Shares.
type Replica interface {
	Status() partition.Status
	ReadIndex(ctx context.Context) error
	Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error)
	FindTime(from, limit batch.Offset, timestamp int64) (batch.Offset, error)
	NewestTime(from, limit batch.Offset) (int64, error)
	Maintain()
	Progress(ctx context.Context) ([]share.Progress, error)
	Export(ctx context.Context, group string) (share.Progress, error)
	Holds(ctx context.Context, group string, from batch.Offset, limit int) (share.Holds, error)
	Resolve(ctx context.Context, r share.Resolution) ([]share.Resolved, error)
}

// Coordinator is the node's group coordinator. Its methods return soon after ctx has ended.
type Coordinator interface {
	JoinShare(ctx context.Context, j share.Join) (share.Reported, error)
	ReportShare(ctx context.Context, r share.Report) (share.Reported, error)
	ShareDefaults(ctx context.Context, group string) (settings.ShareDefaults, error)
	ListShares(ctx context.Context, partition int32, wanted func(topic [16]byte, index int32) bool) (share.Listing, error)
}

// Parts are what a Service connects.
type Parts struct {
	Node        Node
	Coordinator Coordinator
	Memory      memlimit.Plan
	// Replica returns a local replica, if it is open.
	Replica func(metadata.PartitionID) (Replica, bool)
	// AuthorizeLetters is request.Env.AuthorizeDeadLetters.
	AuthorizeLetters func(ctx context.Context, stored metadata.Settings, source string) error
	// WriteLetters is deadletter.Service.WriteFailures.
	WriteLetters func(context.Context, deadletter.Failures) (deadletter.Written, error)
	// Decompress calls use with the uncompressed records of a batch, within the node's memory limits.
	Decompress func(b []byte, h batch.Header, use func(plain []byte) error) error
}

// Local adapts a node's lookup of replicas to Parts.Replica.
func Local(find func(topic [16]byte, index int32) (*partition.Replica, bool)) func(metadata.PartitionID) (Replica, bool) {
	return func(p metadata.PartitionID) (Replica, bool) {
		r, open := find(p.Topic, p.Partition)
		if !open {
			return nil, false
		}
		return localReplica{r}, true
	}
}

type localReplica struct{ *partition.Replica }

func (r localReplica) Maintain() { r.Shares().Maintain() }

func (r localReplica) Progress(ctx context.Context) ([]share.Progress, error) {
	return r.Shares().Progress(ctx)
}

func (r localReplica) Export(ctx context.Context, group string) (share.Progress, error) {
	return r.Shares().Export(ctx, group)
}

func (r localReplica) Holds(ctx context.Context, group string, from batch.Offset, limit int) (share.Holds, error) {
	return r.Shares().Holds(ctx, group, from, limit)
}

func (r localReplica) Resolve(ctx context.Context, resolution share.Resolution) ([]share.Resolved, error) {
	return r.Shares().Resolve(ctx, resolution)
}

// Service makes and serves the calls of one node. It is safe for concurrent use, and only methods with
// a context block.
type Service struct {
	parts Parts // set by Start, before any task
	hub   *leadercall.Hub
	calls *leadercall.Endpoint[request, reply]

	// reads is a semaphore for the stored batches in memory.
	reads    chan struct{}
	budget   *sharequeue.Budget
	counters counters
	listings listings
	ages     ages
	warnings loglimit.Limiter
	limits   sharedlimit.Log
}

// New registers a Service with the Hub of a node that is not open yet. No partition may get a request
// about share groups before Start.
func New(hub *leadercall.Hub) *Service {
	s := &Service{hub: hub, reads: make(chan struct{}, readsMax)}
	s.ages.lookups = make(chan struct{}, lookupsMax)
	s.calls = leadercall.NewEndpoint(hub, protocol, s.execute)
	return s
}

// Start connects the Service. It is called once, and Close must follow.
func (s *Service) Start(parts Parts) {
	s.parts = parts
	s.budget = sharequeue.NewBudget(parts.Memory.Requests(hintBytesMax), parts.Memory.UnfinishedRecords())
	s.calls.Start()
	s.calls.Go(s.runMaintenance)
}

// Close ends the calls and writes, and waits for them. Later ones fail.
func (s *Service) Close() { s.calls.Close() }

// execute runs a request on this node.
func (s *Service) execute(ctx context.Context, q request) (reply, error) {
	switch q.op {
	case opProgress, opExport:
		return s.serveProgress(ctx, q)
	case opList:
		return s.serveListing(ctx, q)
	case opDefaults:
		return s.serveDefaults(ctx, q)
	case opHolds:
		return s.serveHolds(ctx, q)
	case opResolve:
		return s.serveResolution(ctx, q)
	default:
		return s.servePosition(ctx, q)
	}
}

// leader returns the local replica of a partition, if that believes that it leads.
func (s *Service) leader(p metadata.PartitionID) (Replica, partition.Status, error) {
	if replica, open := s.parts.Replica(p); open {
		if status := replica.Status(); status.Ready {
			return replica, status, nil
		}
	}
	return nil, partition.Status{}, share.ErrNotLeader
}

// confirmedLeader returns the local replica of a partition, after a majority has confirmed that it leads.
func (s *Service) confirmedLeader(ctx context.Context, p metadata.PartitionID) (Replica, error) {
	replica, _, err := s.leader(p)
	if err != nil {
		return nil, err
	}
	return replica, replica.ReadIndex(ctx)
}
