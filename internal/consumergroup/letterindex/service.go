// Package letterindex keeps a letterlog.Ledger for each share group on the leader of each partition of its
// dead-letter topic. Clients look up dead letters in it, and the metrics count the open ones.
//
// A ledger is only a cache of two logs. It is built in memory when the node begins to lead, and each
// question first adds what the logs have gained. The calls between nodes are a leadercall.Protocol
// (message.go): one reads the events of a log at its leader (scan.go), and one asks a ledger (index.go).
//
// Invariants:
//
//  1. A lookup reflects every record that was committed in either log before it began.
//  2. A mirror has no ledger, because it can get a retry before the dead letter.
//  3. The ledgers of a node stay within twice their budget, and one below its share is never dropped.
//  4. Only a client's question wakes a sleeping Raft group.
package letterindex

import (
	"context"
	"iter"
	"log/slog"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

const (
	// MemoryBytes is the budget of a node without a memory limit, and entryBytes the cost of an entry.
	MemoryBytes = 64 << 20
	entryBytes  = 64

	// updateInterval is how often the ledgers follow their logs without being asked.
	updateInterval = 30 * time.Second
	// scrapeWait is how long the metrics wait for updates.
	scrapeWait = 500 * time.Millisecond
	// callsMax limits the ledgers that one task asks at a time.
	callsMax = 16
)

// Node is the node as a Service sees it. Only Refresh may block.
type Node interface {
	// Topics returns the current metadata, which may be stale.
	Topics() *metadata.View
	// Refresh waits until Topics shows everything that was committed before the call.
	Refresh(ctx context.Context) error
	// Events returns a logger that does not block and summarizes bursts.
	Events() *slog.Logger
	// Partition returns a local replica, if it is open.
	Partition(topic [16]byte, index int32) (*partition.Replica, bool)
}

// Parts are what a Service connects.
type Parts struct {
	Node Node
	// Decompress calls use with the uncompressed records of a batch, within the node's memory limits.
	Decompress func(b []byte, h batch.Header, use func(plain []byte) error) error
	// MemoryBytes is the budget of the ledgers.
	MemoryBytes int64
}

// Service has the ledgers of one node. It is safe for concurrent use.
type Service struct {
	parts Parts // set by Start, before any task
	hub   *leadercall.Hub
	calls *leadercall.Endpoint[request, reply]
	// scans is a semaphore for the stored batches in memory.
	scans chan struct{}

	mu      sync.Mutex
	indexes map[place]*index
}

// New registers a Service with the Hub of a node that is not open yet.
func New(hub *leadercall.Hub) *Service {
	s := &Service{hub: hub, scans: make(chan struct{}, scansMax), indexes: map[place]*index{}}
	s.calls = leadercall.NewEndpoint(hub, protocol, s.execute)
	return s
}

// Start connects the Service. It is called once, and Close must follow.
func (s *Service) Start(parts Parts) {
	s.parts = parts
	s.calls.Start()

	running := s.calls.Running()
	s.calls.Go(func() {
		workqueue.Repeat(running, updateInterval, nil, func() {
			s.updateAll(running, s.ledIndexes(), updateInterval, func(failed *index) { failed.open.Store(-1) })
		})
	})
}

// Close ends the calls, and waits for them. Later ones fail.
func (s *Service) Close() { s.calls.Close() }

func (s *Service) execute(ctx context.Context, q request) (reply, error) {
	if q.op == opScan {
		return s.serveScan(ctx, q)
	}
	return s.serveLookup(ctx, q)
}

func (s *Service) call(ctx context.Context, q request) (reply, error) {
	ctx, cancel := s.calls.WithTimeout(ctx)
	defer cancel()
	return s.calls.Call(ctx, q)
}

// LookUp asks the leader of a partition of a group's dead-letter topic about at most letterlog.IDsMax dead
// letters and holds. It needs cluster version 6, and every error is retriable.
func (s *Service) LookUp(ctx context.Context, group string, p metadata.PartitionID, letters, holds []letterlog.ID) (adminapi.LetterStates, error) {
	r, err := s.call(ctx, request{op: opLookUp, to: p, group: group, letters: letters, holds: holds})
	return r.LetterStates, err
}

// Count returns the number of open dead letters of the groups that have ledgers. A number is nil if it is
// not known before ctx ends.
func (s *Service) Count(ctx context.Context, groups iter.Seq[string]) map[string]*int64 {
	view := s.parts.Node.Topics()
	counts := map[string]*int64{}
	var asked []request
	for group := range groups {
		if topic := letterTopic(view, group); topic != nil {
			counts[group] = new(int64)
			for p := range int32(len(topic.Partitions)) {
				asked = append(asked, request{op: opLookUp, to: metadata.PartitionID{Topic: topic.ID, Partition: p}, group: group})
			}
		}
	}

	replies := make([]reply, len(asked))
	inParallel(ctx, len(asked), func(i int) { replies[i], _ = s.call(ctx, asked[i]) }) // an error leaves NoIndex

	for i, r := range replies {
		switch group := asked[i].group; {
		case r.Index != adminapi.IndexReady:
			counts[group] = nil
		case counts[group] != nil:
			*counts[group] += r.open
		}
	}
	return counts
}

// Stat is the number of a group's open dead letters in one partition of its dead-letter topic.
type Stat struct {
	Group, Topic string
	Partition    int32
	Open         int64
}

// Stats lists up to limit of the partitions that the node leads. It takes about half a second at most. A
// ledger that cannot be updated in that time gives its last number, unless a periodic update has failed since.
func (s *Service) Stats(ctx context.Context, limit int) (stats []Stat) {
	led := s.ledIndexes()
	led = led[:min(len(led), limit)]

	// A read from a disk that hangs must not hold up the scrape.
	ctx, cancel := context.WithTimeout(ctx, scrapeWait) //nolint:forbidigo // this package is a shell
	defer cancel()
	s.calls.Go(func() {
		defer cancel()
		s.updateAll(ctx, led, scrapeWait, func(*index) {})
	})
	<-ctx.Done()

	for _, x := range led {
		if open := x.open.Load(); open >= 0 {
			stats = append(stats, Stat{Group: x.group, Topic: x.topic, Partition: x.partition.Partition, Open: open})
		}
	}
	return stats
}

// updateAll updates indexes without confirming their leaders, each for at most timeout. It calls onFailure
// with those whose logs it could not read.
func (s *Service) updateAll(ctx context.Context, all []*index, timeout time.Duration, onFailure func(*index)) {
	inParallel(ctx, len(all), func(i int) {
		ctx, cancel := context.WithTimeout(ctx, timeout) //nolint:forbidigo // this package is a shell
		defer cancel()
		if _, err := s.update(ctx, all[i], false, func(*letterlog.Ledger) {}); err != nil {
			onFailure(all[i])
		}
	})
}

// inParallel runs task with each index below n, callsMax at a time, until ctx ends.
func inParallel(ctx context.Context, n int, task func(i int)) {
	var running sync.WaitGroup
	defer running.Wait()

	slots := make(chan struct{}, callsMax)
	for i := range n {
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		running.Go(func() {
			defer func() { <-slots }()
			task(i)
		})
	}
}

// letterTopic returns a group's dead-letter topic, or nil if it has none for which ledgers are kept. The
// topic must admit dead letters, because naming one is all that a group needs to have it read.
func letterTopic(view *metadata.View, group string) *metadata.Topic {
	topic, exists := view.ByName(view.GroupSettings(group)[settings.DeadLetterTopicSetting])
	if !exists || topic.IsMirror() || topic.Settings[settings.DeadLetterQueueSetting] != "true" || view.Version() < metadata.Version6 {
		return nil
	}
	if retries, exists := view.ByName(letterlog.RetryTopic(group)); exists && retries.IsMirror() {
		return nil
	}
	return topic
}
