//go:build integration

package nodesim

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	// racedTopic starts the names of the topics with dedup.scope=topic. Clients send the same value,
	// which is also its idempotency key, to several of their partitions, and delete nothing.
	racedTopic         = "transfers"
	racedPartitionsMax = 5
	firstRacedKey      = 1_000_000 // above cluster.serial

	copiesDropped = "copies dropped because another partition has their key"
)

var topicScope = map[string]string{"dedup.by": "header", "dedup.scope": "topic"}

// raced is a racedTopic. Its clients must end with readAll.
type raced struct{ *drillTopic }

func (c *cluster) createRaced(name string, configs map[string]string, replicas ...[]nodeID) *raced {
	spec, to := topicSpec{retention: forever, replicas: replicas, configs: configs}, replicas[0][0]
	r := &route{cluster: c, asked: to, leaders: slices.Repeat([]leadership{{leader: to}}, racedPartitionsMax)}
	c.eventually(name+" is created", func() bool {
		o := c.createTopicAs(to, name, spec)
		if o.ok() || o.code == kerr.TopicAlreadyExists.Code {
			o = c.describeTopic(to, name)
			r.learn(o)
		}
		r.topic = topicRef{name, o.id}
		return o.ok()
	})
	return &raced{&drillTopic{route: r, spec: spec}}
}

// store has a partition acknowledge a key from a new producer.
func (r *raced) store(partition int32, key int64) *op {
	return (&writer{drillTopic: r.drillTopic, partition: partition}).write(key)
}

// readAll reads all partitions for the checker.
func (r *raced) readAll() {
	described := r.onAnyNode(r.topic.name+" is described", func(to nodeID) *op { return r.describeTopic(to, r.topic.name) })
	r.takeSnapshot(int32(len(described.replicas)))
}

// race sends keys to a partition while active reports true. A key stands for an interval, so the
// producers of all partitions send it at about the same time. Some keys are sent late.
func (r *raced) race(d rng, partition int32, interval time.Duration, active func() bool) {
	for w := (&writer{drillTopic: r.drillTopic, partition: partition}); active(); w.attempt() {
		pause(interval - r.now()%interval + d.between(0, 6*latency))
		if latest := int64(r.now() / interval); w.value == 0 {
			w.value = firstRacedKey + pick(d, latest, latest, latest, 1+d.Int64N(latest))
		}
	}
}

// startRaces creates racedTopic and starts its producers. The topic grows during the run. Its added
// partitions join the others if it begins together.
func (w *workload) startRaces(d rng, together bool) *raced {
	replicas := spread(2)
	if together {
		replicas[1] = replicas[0]
	}
	r := w.createRaced(racedTopic, topicScope, replicas...)
	for partition := range int32(racedPartitionsMax) {
		w.spawn(d, func(d rng) { r.race(d, partition, 700*time.Millisecond, w.active) })
	}
	w.every(d, 10*time.Second, func(d rng) { w.addPartitions(d.node(), racedTopic, 3+int((racedPartitionsMax-2)*w.now()/w.until)) })
	return r
}
