package sharecalls

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

const (
	// defaultsTimeout limits one ShareDefaults, and defaultsCalls its calls in flight to each node.
	defaultsTimeout = 4 * time.Second
	defaultsCalls   = 16
	// defaultsPause is the wait before a coordinator that is loading or moving is asked again.
	defaultsPause = 100 * time.Millisecond
)

// ShareDefaults implements request.Node.
func (s *Service) ShareDefaults(ctx context.Context, groups []string) map[string]settings.ShareDefaults {
	found := make(map[string]settings.ShareDefaults, len(groups))

	// Only a __consumer_offsets from before cluster version 6 can have groups from that time.
	view := s.parts.Node.Topics()
	topic, exists := view.ByName(metadata.OffsetsTopic)
	if !exists || view.Version() < metadata.Version6 || !settings.PredatesVersion6(topic.Settings) {
		for _, group := range groups {
			found[group] = view.NewShareDefaults()
		}
		return found
	}

	ctx, cancel := context.WithTimeoutCause(ctx, defaultsTimeout, leadercall.ErrTimeout)
	defer cancel()

	coordinators := make([]metadata.PartitionID, len(groups))
	for i, group := range groups {
		coordinators[i], _ = s.coordinatorOf(group) // the call fails if the topic is gone by now
	}
	replies := make([]*reply, len(groups))
	s.forEachLeader(coordinators, defaultsCalls, func(i int) {
		replies[i] = s.callPatiently(ctx, request{op: opDefaults, to: coordinators[i], group: groups[i]})
	})

	for i, r := range replies {
		if r != nil {
			found[groups[i]] = r.defaults
		}
	}
	return found
}

// callPatiently repeats a call that changes nothing until it succeeds. It returns nil once ctx has ended.
func (s *Service) callPatiently(ctx context.Context, q request) *reply {
	for ctx.Err() == nil {
		if r, err := s.calls.Call(ctx, q); err == nil {
			return &r
		}

		delay.Sleep(ctx, defaultsPause) //nolint:forbidigo // this package is a shell
	}
	return nil
}

// serveDefaults asks the local coordinator about a group's defaults.
func (s *Service) serveDefaults(ctx context.Context, q request) (reply, error) {
	if to, _ := s.coordinatorOf(q.group); to != q.to {
		return reply{}, errOtherOffsetsTopic
	}

	defaults, err := s.parts.Coordinator.ShareDefaults(ctx, q.group)
	return reply{defaults: defaults}, err
}
