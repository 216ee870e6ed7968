package sharecalls

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

const (
	// progressTimeout limits one ShareProgress or ExportShares, and progressCalls its calls in flight to each node.
	progressTimeout = 10 * time.Second
	progressCalls   = 256
)

// exportCalls replaces progressCalls in ExportShares. So many of the largest replies fit a node's queue
// for one peer, which drops further ones. The leader's node is assumed to have this node's memory limit.
func exportCalls(memory memlimit.Plan) int {
	return int(max(memory.PeerQueue()/share.DeliveriesBytesMax, 1))
}

// ShareProgress implements request.Node.
func (s *Service) ShareProgress(ctx context.Context, group string, partitions []metadata.PartitionID) []share.LeaderProgress {
	return s.askLeaders(ctx, partitions, progressCalls, func(ctx context.Context, p metadata.PartitionID) share.LeaderProgress {
		return s.askLeader(ctx, request{op: opProgress, to: p, group: group})
	})
}

// ExportShares implements request.Node.
func (s *Service) ExportShares(ctx context.Context, group string, partitions []metadata.PartitionID, reserve func(bytes int) error) []share.LeaderProgress {
	calls := exportCalls(s.parts.Memory)
	return s.askLeaders(ctx, partitions, calls, func(ctx context.Context, p metadata.PartitionID) share.LeaderProgress {
		// Once the response is full, no leader should encode deliveries for it.
		if err := cmp.Or(s.parts.Node.Topics().Version().Require(metadata.Version6), reserve(0)); err != nil {
			return share.LeaderProgress{Err: err}
		}

		result := s.askLeader(ctx, request{op: opExport, to: p, group: group})
		if err := reserve(len(result.Deliveries)); err != nil {
			return share.LeaderProgress{Err: err}
		}
		return result
	})
}

// askLeaders returns the result of ask for each partition, within progressTimeout.
func (s *Service) askLeaders(ctx context.Context, partitions []metadata.PartitionID, callsPerNode int,
	ask func(context.Context, metadata.PartitionID) share.LeaderProgress,
) []share.LeaderProgress {
	ctx, cancel := context.WithTimeoutCause(ctx, progressTimeout, leadercall.ErrTimeout)
	defer cancel()
	stop := context.AfterFunc(s.calls.Running(), cancel)
	defer stop()

	results := make([]share.LeaderProgress, len(partitions))
	s.forEachLeader(partitions, callsPerNode, func(i int) { results[i] = ask(ctx, partitions[i]) })
	return results
}

// forEachLeader runs ask with the index of each partition, and waits for all. Each leader's node has its
// own workers, so one that does not respond leaves the others their time.
func (s *Service) forEachLeader(partitions []metadata.PartitionID, workersPerNode int, ask func(i int)) {
	byNode := map[int32][]int{}
	for i, p := range partitions {
		node := s.hub.Leader(p).Node
		byNode[node] = append(byNode[node], i)
	}

	var workers sync.WaitGroup
	for _, indexes := range byNode {
		queue := make(chan int, len(indexes))
		for _, i := range indexes {
			queue <- i
		}
		close(queue)

		for range min(len(indexes), workersPerNode) {
			workers.Go(func() {
				for i := range queue {
					ask(i)
				}
			})
		}
	}
	workers.Wait()
}

// askLeader makes one call.
func (s *Service) askLeader(ctx context.Context, q request) share.LeaderProgress {
	if ctx.Err() != nil {
		return share.LeaderProgress{Err: context.Cause(ctx)}
	}

	ctx, cancel := s.calls.WithTimeout(ctx)
	defer cancel()
	r, err := s.calls.Call(ctx, q)
	if err != nil {
		return share.LeaderProgress{Err: err}
	}

	result := share.LeaderProgress{LogStart: r.logStart, HighWatermark: r.highWatermark, Gaps: r.gaps}
	if r.position.Exists() {
		result.Progress = share.Progress{
			Group: q.group, Position: r.position, Lag: r.lag, Locked: r.locked, DeadLetters: r.deadLetters, Delayed: r.delayed,
			Held: r.flow.held, Blocked: r.flow.blocked, Stop: r.flow.stop,
		}
	}
	return result
}

// serveProgress describes a group in a local partition, after a majority has confirmed its leader.
func (s *Service) serveProgress(ctx context.Context, q request) (reply, error) {
	replica, err := s.confirmedLeader(ctx, q.to)
	if err != nil {
		return reply{}, err
	}

	g, err := progressOf(ctx, replica, q)
	if err != nil {
		return reply{}, err
	}

	status := replica.Status()
	r := reply{
		position: g.Position, lag: g.Lag, locked: g.Locked, deadLetters: g.DeadLetters, delayed: g.Delayed,
		logStart: status.LogStart, highWatermark: status.HighWatermark, gaps: status.Gaps,
	}

	// A partition can stop at a limit at any version, but the calling node may be unable to decode that.
	if s.parts.Node.Topics().Version() >= metadata.Version6 {
		r.flow = flow{held: g.Held, blocked: g.Blocked, stop: g.Stop}
	}
	return r, nil
}

// progressOf returns what a request asks about its group, which is zero if the group has no state.
func progressOf(ctx context.Context, replica Replica, q request) (share.Progress, error) {
	switch {
	case q.op == opExport:
		return replica.Export(ctx, q.group)
	case replica.Status().ShareGroups == 0: // a question would start the partition's sharequeue.Leader
		return share.Progress{}, nil
	}

	groups, err := replica.Progress(ctx)
	for _, g := range groups {
		if g.Group == q.group {
			return g, nil
		}
	}
	return share.Progress{}, err
}
