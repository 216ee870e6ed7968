//go:build integration

package nodesim

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

const (
	// stableTopic is never deleted, so that slow losses have time to show.
	stableTopic   = "ledger"
	partitionsMax = 3
	// oldAge is the age of a record with an old timestamp.
	oldAge = 30 * day
)

var (
	topicNames = []string{stableTopic, "orders", "events"}
	// The busy groups commit all the time and have three different coordinators. The idle groups
	// commit early and then only read, so their offsets can grow older than the shortest retention.
	busyGroups = []string{"busy1", "busy2", "busy3"}
	idleGroups = []string{"idle1", "idle2", "idle3"}
)

// rng is the random source of one goroutine.
type rng struct{ *rand.Rand }

func newRNG(seed uint64) rng { return rng{rand.New(rand.NewPCG(seed, 0))} }

func (d rng) fork() rng               { return newRNG(d.Uint64()) }
func (d rng) chance(percent int) bool { return d.IntN(100) < percent }
func (d rng) node() nodeID            { return pick(d, nodes...) }
func pick[T any](d rng, from ...T) T  { return from[d.IntN(len(from))] }

// between returns whole milliseconds from low to high.
func (d rng) between(low, high time.Duration) time.Duration {
	return (low + time.Duration(d.Int64N(int64(high-low)+1))).Truncate(time.Millisecond)
}

// workload is the clients of a random run. They send to any node, and use the topic metadata that
// some node gave them last, however stale.
type workload struct {
	*cluster
	until   time.Duration // no activity starts a request after this
	clients sync.WaitGroup
	known   sync.Map // topic name → the latest successful describeTopic or createTopic
}

func (w *workload) active() bool { return w.now() < w.until }

// spawn runs a client.
func (w *workload) spawn(d rng, client func(rng)) {
	own := d.fork()
	w.clients.Go(func() { client(own) })
}

// every starts a client at random intervals with the given mean. It does not wait for the previous
// one, so a node that does not respond does not slow the requests to the others.
func (w *workload) every(d rng, mean time.Duration, client func(rng)) {
	w.spawn(d, func(d rng) {
		for pause(d.between(0, 2*mean)); w.active(); pause(d.between(0, 2*mean)) {
			w.spawn(d, client)
		}
	})
}

// start starts all clients.
func (w *workload) start(d rng) {
	for _, name := range topicNames {
		for partition := range int32(partitionsMax) {
			w.spawn(d, func(d rng) { w.runProducer(d, name, partition) })
			w.spawn(d, func(d rng) { w.runConsumer(d, name, partition) })
		}
		w.every(d, time.Second, func(d rng) { w.learn(w.describeTopic(d.node(), name)) })
		w.every(d, 25*time.Second, func(d rng) { w.addPartitions(d.node(), name, 2+d.IntN(partitionsMax-1)) })
		w.every(d, 8*time.Second, func(d rng) { w.changeRetention(d, name) })
		w.every(d, time.Second, func(d rng) { w.describeConfig(d.node(), name) })
		if name != stableTopic {
			w.spawn(d, func(d rng) { w.runOwner(d, name) })
		}
	}
	w.every(d, 15*time.Second, func(d rng) { w.changeRetention(d, allBrokers) })
	w.every(d, time.Second, func(d rng) { w.describeConfig(d.node(), allBrokers) })
	for _, group := range busyGroups {
		w.spawn(d, func(d rng) { w.runGroup(d, group, topicNames, w.until) })
	}
	for _, group := range idleGroups {
		w.spawn(d, func(d rng) { w.runGroup(d, group, topicNames[:1], d.between(2*time.Second, w.until/3)) })
	}
}

func (w *workload) learn(o *op) *op {
	if o.ok() {
		w.known.Store(o.topic, o)
	}
	return o
}

// described returns the response with the ID and replicas that clients believe a topic has.
func (w *workload) described(name string) *op {
	if o, ok := w.known.Load(name); ok {
		return o.(*op)
	}
	return &op{}
}

// ref names a topic as older clients do or, less often, by id.
func (w *workload) ref(d rng, name string) topicRef {
	if d.chance(30) {
		return topicRef{name, w.described(name).id}
	}
	return topicRef{name: name}
}

func randomRetention(d rng) time.Duration {
	return pick(d, d.between(2*time.Second, 8*time.Second), d.between(2*time.Second, 8*time.Second),
		7*day, 60*day, forever, forever, inherited, inherited, inherited)
}

// create creates a topic with one or three replicas per partition.
func (w *workload) create(d rng, to nodeID, name string) *op {
	replicas := make([][]nodeID, 1+d.IntN(2))
	single := d.chance(50)
	for i := range replicas {
		leader := d.node()
		if replicas[i] = []nodeID{leader}; !single {
			replicas[i] = append(replicas[i], leader.others()...)
		}
	}
	return w.learn(w.createTopic(to, name, randomRetention(d), replicas...))
}

// runOwner deletes a topic now and then and creates it again, mostly at once.
func (w *workload) runOwner(d rng, name string) {
	for pause(d.between(5*time.Second, 25*time.Second)); w.active(); pause(d.between(5*time.Second, 25*time.Second)) {
		w.recreate(d, name, nodes...)
	}
}

// recreate deletes and creates a topic through some of the nodes.
func (w *workload) recreate(d rng, name string, through ...nodeID) {
	for w.active() {
		o := w.deleteTopic(pick(d, through...), w.ref(d, name))
		if o.ok() || o.code == kerr.UnknownTopicOrPartition.Code {
			break
		}
		pause(100 * time.Millisecond)
	}
	if d.chance(20) {
		pause(d.between(0, 3*time.Second))
	}
	for w.active() {
		if o := w.create(d, pick(d, through...), name); o.ok() || o.rejected() {
			break
		}
		pause(100 * time.Millisecond)
	}
}

// changeRetention alters a config. An undecided change to a short retention would excuse every
// later deletion, so such a change goes only to a node that has just responded.
func (w *workload) changeRetention(d rng, name string) {
	to, retention := d.node(), randomRetention(d)
	if retention == forever || w.describeConfig(to, name).ok() {
		w.alterConfig(to, name, retention)
	}
}

// runProducer writes to one partition. It stays with a node for as long as that acknowledges, as a
// client with stale metadata would, and sends some acknowledged batches again.
func (w *workload) runProducer(d rng, name string, partition int32) {
	// Retention deletes only a prefix, so old records need partitions without fresh ones.
	oldPercent := pick(d, 0, 30, 100, 100)
	to := d.node()
	for ; w.active(); pause(200 * time.Millisecond) {
		producer, ok := w.newProducer(d.node())
		for sequence := batch.Sequence(0); ok && w.active(); pause(d.between(50*time.Millisecond, 600*time.Millisecond)) {
			if int(partition) >= len(w.described(name).replicas) {
				continue
			}
			age := time.Duration(0)
			if d.chance(oldPercent) {
				age = oldAge
			}
			r := w.newRecord(producer, sequence, age)
			r.acksOne = r.value%3 == 0
			sequence++
			for ; w.active(); pause(50 * time.Millisecond) {
				o := w.produce(to, w.ref(d, name), partition, r)
				if ok = o.code != kerr.OutOfOrderSequenceNumber.Code; !ok || o.ok() && d.chance(90) {
					break
				}
				if !o.ok() {
					to = d.node()
					pause(100 * time.Millisecond)
				}
			}
		}
	}
}

// runConsumer reads one partition repeatedly, and sometimes deletes a part of what it read.
func (w *workload) runConsumer(d rng, name string, partition int32) {
	for to := d.node(); w.active(); pause(d.between(100*time.Millisecond, time.Second)) {
		topic := w.described(name)
		if int(partition) >= len(topic.replicas) {
			continue
		}
		switch read := w.readLog(to, topicRef{name, topic.id}, partition); {
		case !read.ok():
			to = to.next()
		case d.chance(3):
			w.deleteRecords(to, name, partition, read.logStart+d.Int64N(read.highWatermark-read.logStart+1)/2)
		}
	}
}

// runGroup commits offsets until a time, and reads them to the end of the run.
func (w *workload) runGroup(d rng, group string, topics []string, commitUntil time.Duration) {
	for to := d.node(); w.active(); pause(d.between(10*time.Millisecond, 300*time.Millisecond)) {
		var o *op
		switch name := pick(d, topics...); {
		case w.now() < commitUntil && d.chance(35):
			o = w.commitOffset(to, group, w.ref(d, name))
		case w.now() < commitUntil || d.chance(15):
			o = w.fetchOffset(to, group, name)
		default:
			continue
		}
		if !o.ok() {
			to = to.next()
		}
	}
}

// raceAdminRequests makes the admin requests that are most dangerous while a node's links are
// failing. Requests at random times would rarely fall into the second or two that matter.
func (w *workload) raceAdminRequests(d rng, victim nodeID) {
	healthy := victim.others()
	if d.chance(60) {
		w.spawn(d, func(d rng) {
			for range 3 {
				w.raceConfig(d, victim)
			}
		})
	}
	for _, name := range topicNames[1:] {
		// Only a partition without other replicas can go on by itself on the victim.
		alone := slices.ContainsFunc(w.described(name).replicas, func(ids []nodeID) bool { return slices.Equal(ids, []nodeID{victim}) })
		if d.chance(20) || alone && d.chance(50) {
			w.spawn(d, func(d rng) {
				pause(d.between(0, time.Second))
				w.recreate(d, name, healthy...)
			})
		}
	}
	for _, name := range append(slices.Clone(topicNames), allBrokers) {
		if d.chance(40) {
			w.spawn(d, func(d rng) { w.alterConfig(pick(d, healthy...), name, forever) })
		}
	}
}

// raceConfig alters a config through the victim. If another node shows the change before the victim
// has responded, it overwrites the change there, so that a second application becomes visible.
func (w *workload) raceConfig(d rng, victim nodeID) {
	name, other := pick(d, append(slices.Clone(topicNames), allBrokers)...), pick(d, victim.others()...)
	retention := d.between(60*day, 61*day) // recognizable, and it expires nothing
	responded := make(chan struct{})
	w.clients.Go(func() {
		defer close(responded)
		w.alterConfig(victim, name, retention)
	})
	for overwritten := false; ; {
		select {
		case <-responded:
			w.describeConfig(other, name)
			return
		case <-time.After(d.between(20*time.Millisecond, 200*time.Millisecond)):
		}
		if read := w.describeConfig(other, name); !overwritten && read.config.retention == retention {
			overwritten = w.alterConfig(other, name, forever).ok()
		}
	}
}
