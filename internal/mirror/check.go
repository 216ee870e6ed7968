package mirror

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// check is the divergence check of one partition.
type check struct {
	at             topicPartition
	mirror         *adminapi.Mirror
	compacted      bool
	handoverOffset batch.Offset // another offset at which to compare, or 0; see stream.rejected
	// diverged is as in adminapi.Checkpoint. The check updates it.
	diverged batch.Offset

	// The results. Without an error, the source continues the mirror in the epoch of sourceLeader.
	sourceLeader, mirrorLeader leader
	start, end                 batch.Offset // of the mirror; -1 if unknown
	sourceStart, sourceEnd     batch.Offset // -1 if unknown
	err                        error
}

// check runs the checks, and calls done for each as soon as it has its results. The checks of
// different pairs of leaders run concurrently, so a broker that is slow delays only its own.
func (c clusters) check(ctx context.Context, checks []*check, done func(*check)) {
	partitions := partitionsOf(checks)

	source, err := c.source.metadata(ctx, partitions...)
	var destination metadata
	if err == nil {
		destination, err = c.destination.metadata(ctx, partitions...)
	}

	byLeaders := make(map[[2]int32][]*check)
	for _, k := range checks {
		k.start, k.end = -1, -1
		k.sourceStart, k.sourceEnd = -1, -1
		k.err = err
		if err == nil {
			k.err = c.findLeaders(k, source, destination)
		}
		if k.err != nil {
			done(k)
			continue
		}

		leaders := [2]int32{k.sourceLeader.node, k.mirrorLeader.node}
		byLeaders[leaders] = append(byLeaders[leaders], k)
	}

	var checkers sync.WaitGroup
	for _, checks := range byLeaders {
		r := checker{clusters: c, sourceMetadata: source, mirrorMetadata: destination, done: done}
		checkers.Go(func() { r.run(ctx, checks) })
	}
	checkers.Wait()
}

func partitionsOf(checks []*check) []topicPartition {
	partitions := make([]topicPartition, len(checks))
	for i, k := range checks {
		partitions[i] = k.at
	}
	return partitions
}

func (c clusters) findLeaders(k *check, source, destination metadata) (err error) {
	if err := checkIDs(k.mirror, source); err != nil {
		return err
	}
	if k.sourceLeader, err = source.leader(k.at); err != nil {
		return c.source.failed("find the leader on", err)
	}

	k.mirrorLeader, err = destination.leader(k.at)
	if err == nil && destination.topics[k.at.Topic].id != k.mirror.ID {
		err = kerr.UnknownTopicID
	}
	return c.destination.failed("find the leader on", err)
}

// checkIDs returns an obstacle unless the source still has the topic that the mirror copies.
func checkIDs(m *adminapi.Mirror, source metadata) error {
	t, exists := source.topics[m.Topic]
	switch {
	case source.cluster != m.Source.Cluster:
		return obstaclef("the source has the cluster ID %q, but the mirror copies cluster %q", source.cluster, m.Source.Cluster)
	case !exists:
		return obstaclef("the source has deleted the topic, or no longer allows Describe on it")
	case t.err == nil && t.id != m.Source.Topic:
		return obstaclef("the source has recreated the topic: its ID is %s, but the mirror copies %s",
			adminclient.FormatTopicID(t.id), adminclient.FormatTopicID(m.Source.Topic))
	}
	return nil
}

// checker runs the checks that have the same two leaders.
type checker struct {
	clusters
	sourceMetadata, mirrorMetadata metadata
	done                           func(*check)
}

func (r checker) run(ctx context.Context, checks []*check) {
	// The mirror comes first, because another copier may take it beyond an earlier high watermark.
	checks = r.list(ctx, r.destination, r.mirrorMetadata, checks, adminclient.LogStart, func(k *check) *batch.Offset { return &k.start })
	checks = r.list(ctx, r.destination, r.mirrorMetadata, checks, adminclient.LogEnd, func(k *check) *batch.Offset { return &k.end })
	checks = r.list(ctx, r.source, r.sourceMetadata, checks, adminclient.LogStart, func(k *check) *batch.Offset { return &k.sourceStart })
	checks = r.list(ctx, r.source, r.sourceMetadata, checks, adminclient.LogEnd, func(k *check) *batch.Offset { return &k.sourceEnd })

	// After a failover, Kafka's high watermark can step back. ListOffsets then fails until it has
	// recovered (KIP-207), so one that is too low means lost records.
	for _, k := range checks {
		if k.diverged > k.end { // the mirror has lost those records too
			k.diverged = 0
		}
		if k.sourceEnd < k.end {
			k.err = obstaclef("the source has lost records: it ends at offset %d, but the mirror at %d", k.sourceEnd, k.end)
			k.diverged = cmp.Or(k.diverged, k.end)
		}
	}

	// Equal records at the mirror's end do not clear an earlier offset that is in doubt. Only the
	// last comparison reports a success.
	checks = r.compareEarlier(ctx, checks, func(k *check) batch.Offset { return k.diverged })
	checks = r.compareEarlier(ctx, checks, func(k *check) batch.Offset { return min(k.handoverOffset, k.end) })
	r.compare(ctx, r.dropFailed(checks), func(k *check) batch.Offset { return k.end }, r.done)
}

// compareEarlier compares the logs of the checks for which below is not 0. It returns the checks
// that had not failed before.
func (r checker) compareEarlier(ctx context.Context, checks []*check, below func(*check) batch.Offset) []*check {
	checks = r.dropFailed(checks)
	inDoubt := slices.DeleteFunc(slices.Clone(checks), func(k *check) bool { return below(k) == 0 })
	r.compare(ctx, inDoubt, below, func(*check) {})
	return checks
}

// list sets one offset of each check, and returns the checks that have not failed.
func (r checker) list(ctx context.Context, c *cluster, m metadata, checks []*check, which int64, field func(*check) *batch.Offset) []*check {
	offsets := c.offsetsOnce(ctx, m, partitionsOf(checks), which)
	for _, k := range checks {
		k.err = offsets[k.at].Err
		if k.err == nil {
			*field(k) = offsets[k.at].Value.offset
		}
	}
	return r.dropFailed(checks)
}

func (r checker) dropFailed(checks []*check) (left []*check) {
	for _, k := range checks {
		if k.err != nil {
			r.done(k)
		} else {
			left = append(left, k)
		}
	}
	return left
}
