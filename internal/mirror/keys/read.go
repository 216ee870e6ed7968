package keys

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

type topicPartition = adminclient.TopicPartition

// reading collects what both clusters say about some partitions. It drops those with an error.
type reading struct {
	source, destination *adminclient.Leaders
	partitions          map[topicPartition]*partition
	// err is that of the lowest partition, so that its text stays the same while the fault does.
	err   error
	errAt topicPartition
}

// find returns the findings of the partitions that lack keys.
func (c Comparer) find(ctx context.Context, topics []Topic) (map[topicPartition]finding, error) {
	r := &reading{partitions: make(map[topicPartition]*partition)}
	for i := range topics {
		for _, at := range topics[i].partitions() {
			r.partitions[at] = &partition{topic: &topics[i], inWindow: -1}
		}
	}
	if len(r.partitions) == 0 {
		return nil, nil
	}

	// A topic that cannot be looked up fails in the requests to its leaders.
	all := slices.Collect(maps.Keys(r.partitions))
	r.source, _ = c.leaders(ctx, c.Source, all)
	r.destination, _ = c.leaders(ctx, c.Destination, all)

	// The mirror counts its keys from the source's floor on.
	r.readSources(ctx, all)
	r.readMirrors(ctx)
	for i := range topics {
		r.readWindowStarts(ctx, &topics[i], c.Now().Add(-topics[i].Settings.Window).UnixMilli())
	}

	findings := make(map[topicPartition]finding)
	for at, p := range r.partitions {
		if f := p.judge(); f.lack != 0 {
			findings[at] = f
		}
	}
	return findings, r.err
}

// ok drops a partition and returns false if err is not nil.
func (r *reading) ok(at topicPartition, cluster string, err error) bool {
	if err == nil {
		return true
	}

	delete(r.partitions, at)
	if r.err == nil || at.Compare(r.errAt) < 0 {
		r.err = fmt.Errorf("read the idempotency keys of %v on the %s: %w", at, cluster, err)
		r.errAt = at
	}
	return false
}

// readSources first finds out which partitions have keys at all, with a request that Kafka knows.
func (r *reading) readSources(ctx context.Context, partitions []topicPartition) {
	from := make(map[topicPartition]batch.Offset)
	for at, got := range r.source.KeysAtEnds(ctx, partitions) {
		if r.ok(at, "source", got.Err) && got.Value.Keys != nil {
			from[at] = 0
		}
	}

	for at, got := range r.source.KeyCoverage(ctx, from, false) {
		if r.ok(at, "source", got.Err) {
			r.partitions[at].source = got.Value
		}
	}
}

func (r *reading) readMirrors(ctx context.Context) {
	from := make(map[topicPartition]batch.Offset)
	for at, p := range r.partitions {
		from[at] = 0
		if p.hasSameKeys() {
			from[at] = p.source.Floor
		}
	}

	for at, got := range r.destination.KeyCoverage(ctx, from, false) {
		if r.ok(at, "destination", got.Err) {
			r.partitions[at].mirror = *got.Value
		}
	}
}

// readWindowStarts looks up a time in Unix milliseconds in the mirror's partitions that need it.
func (r *reading) readWindowStarts(ctx context.Context, t *Topic, since int64) {
	needed := slices.DeleteFunc(t.partitions(), func(at topicPartition) bool {
		p := r.partitions[at]
		return p == nil || p.mirror.By == settings.KeyByNone || !p.needsWindow()
	})
	if len(needed) == 0 {
		return
	}

	for at, got := range r.destination.Offsets(ctx, needed, max(since, 0)) {
		if r.ok(at, "destination", got.Err) {
			r.partitions[at].inWindow = batch.Offset(got.Value)
		}
	}
}
