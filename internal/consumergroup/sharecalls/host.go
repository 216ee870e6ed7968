package sharecalls

import (
	"context"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
)

// host implements sharequeue.Host for one leadership of a partition.
type host struct {
	*Service
	served metadata.PartitionID

	// cached has the settings of groups as of view and broker. The partition's goroutine owns all three.
	view   *metadata.View
	broker *settings.Values
	cached map[cacheKey]share.Settings
}

type cacheKey struct {
	group    string
	defaults settings.ShareDefaults
}

// Host implements node.ShareGroups.
func (s *Service) Host(p metadata.PartitionID) sharequeue.Host {
	return &host{Service: s, served: p, cached: map[cacheKey]share.Settings{}}
}

// Settings implements sharequeue.Host. It parses a group's settings again only after a change.
func (h *host) Settings(group string, defaults settings.ShareDefaults) share.Settings {
	view := h.parts.Node.Topics()
	broker := h.parts.Node.EffectiveSettings()
	if view != h.view || broker != h.broker || len(h.cached) > 2*share.GroupsPerPartition {
		h.view = view
		h.broker = broker
		clear(h.cached)
	}

	key := cacheKey{group, defaults}
	found, ok := h.cached[key]
	if !ok {
		found = share.ConfigOf(broker, view.ShareSettings(group, defaults)).Settings
		found.StoresDelays = view.Version() >= metadata.Version6
		h.cached[key] = found
	}
	return found
}

// Count implements sharequeue.Host.
func (h *host) Count(group string, outcome share.Outcome, records int64) {
	h.counters.add(group, outcome, records)
}

// Time implements sharequeue.Host.
func (h *host) Time() time.Time { return h.parts.Node.ClusterTime() }

// Budget implements sharequeue.Host.
func (h *host) Budget() *sharequeue.Budget { return h.budget }

// GroupsMax implements sharequeue.Host.
func (h *host) GroupsMax() int { return share.GroupsPerPartition }

// LogLimit implements sharequeue.Host.
func (h *host) LogLimit(group string, reached sharedlimit.Event) {
	if topic, exists := h.parts.Node.Topics().ByID(h.served.Topic); exists {
		h.limits.Write(h.parts.Node.Events(), monotonic.Now(), reached,
			"share_group", loglimit.Text(group), "topic", topic.Name, "partition", h.served.Partition)
	}
}

// start runs work on a goroutine of its own, and calls done exactly once: with its result, or after
// the timeout. A read from the disk cannot be interrupted, so work may outlast that.
func start[T any](s *Service, timeout time.Duration, work func(context.Context) (T, error), done func(T, error)) {
	var none T
	started := s.calls.Go(func() {
		ctx, cancel := context.WithTimeoutCause(s.calls.Running(), timeout, leadercall.ErrTimeout)
		defer cancel()

		var once sync.Once
		finish := func(result T, err error) { once.Do(func() { done(result, err) }) }
		stop := context.AfterFunc(ctx, func() { finish(none, context.Cause(ctx)) })
		defer stop()

		finish(work(ctx))
	})
	if !started {
		go done(none, leadercall.ErrStopped)
	}
}

// warn logs a line about a group in the partition. The partition retries within a second, and a group
// may have thousands of partitions, so the line has a rate limit for each group.
func (h *host) warn(message, group string, attributes ...any) {
	topic, exists := h.parts.Node.Topics().ByID(h.served.Topic)
	if !exists || h.calls.Running().Err() != nil { // a deletion or a shutdown has caused the failure
		return
	}

	if suppressed, ok := h.warnings.AllowKey(monotonic.Now(), [2]string{message, group}); ok {
		line := []any{"share_group", loglimit.Text(group), "topic", topic.Name, "partition", h.served.Partition}
		line = append(line, attributes...)
		h.parts.Node.Events().Warn(message, append(line, "suppressed", suppressed)...)
	}
}
