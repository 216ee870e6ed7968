package sharecalls

import (
	"context"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

const (
	// progressTimeout limits one ShareProgress, and progressCalls its calls in flight to each node.
	progressTimeout = 10 * time.Second
	progressCalls   = 256
)

// ShareProgress implements request.Node.
func (s *Service) ShareProgress(ctx context.Context, group string, partitions []metadata.PartitionID) []share.LeaderProgress {
	ctx, cancel := context.WithTimeoutCause(ctx, progressTimeout, leadercall.ErrTimeout)
	defer cancel()
	stop := context.AfterFunc(s.calls.Running(), cancel)
	defer stop()

	results := make([]share.LeaderProgress, len(partitions))
	s.forEachLeader(partitions, progressCalls, func(i int) { results[i] = s.askLeader(ctx, group, partitions[i]) })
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

func (s *Service) askLeader(ctx context.Context, group string, p metadata.PartitionID) share.LeaderProgress {
	switch {
	case s.parts.Node.Topics().Version() < metadata.Version4:
		return share.LeaderProgress{Err: metadata.ErrNotFinalized}
	case ctx.Err() != nil:
		return share.LeaderProgress{Err: context.Cause(ctx)}
	}

	ctx, cancel := s.calls.WithTimeout(ctx)
	defer cancel()
	r, err := s.calls.Call(ctx, request{op: opProgress, to: p, group: group})
	if err != nil {
		return share.LeaderProgress{Err: err}
	}

	result := share.LeaderProgress{LogStart: r.logStart, HighWatermark: r.highWatermark, Gaps: r.gaps}
	if r.position.Exists() {
		result.Progress = share.Progress{
			Group: group, Position: r.position, Lag: r.lag, Locked: r.locked, DeadLetters: r.deadLetters, Delayed: r.delayed,
		}
	}
	return result
}

// serveProgress describes a group in a local partition, after a majority has confirmed its leader.
func (s *Service) serveProgress(ctx context.Context, q request) (reply, error) {
	replica, _, err := s.leader(q.to)
	if err != nil {
		return reply{}, err
	}
	if err := replica.ReadIndex(ctx); err != nil {
		return reply{}, err
	}

	groups, err := replica.Progress(ctx)
	if err != nil {
		return reply{}, err
	}

	status := replica.Status()
	r := reply{logStart: status.LogStart, highWatermark: status.HighWatermark, gaps: status.Gaps}
	for _, g := range groups {
		if g.Group == q.group {
			r.position = g.Position
			r.lag = g.Lag
			r.locked = g.Locked
			r.deadLetters = g.DeadLetters
			r.delayed = g.Delayed
		}
	}

	// Release 0.4.0 would reject the reply.
	if s.parts.Node.Topics().Version() < metadata.Version5 {
		r.delayed = 0
	}
	return r, nil
}
