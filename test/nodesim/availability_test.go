//go:build integration

package nodesim

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// watch is a drill during an episode in which the checker limits how long clients wait.
//
// A wait counts while the Raft groups that the client needs have a majority of healthy voters. A
// node is unhealthy only through the episode: it is down, or another program has filled its disk. A
// node that the cluster itself has filled counts as healthy, and so excuses nothing.
type watch struct {
	*drill
	probes  *probes
	created []*drillTopic // deleted at the end of the episode
	// transactionalID is that of one of the probes.
	transactionalID string
}

// watched runs an episode while probes write, accept records, commit transactions and abandon others.
// Afterward the operator enlarges the disks, and whatever has waited for space must end.
func watched(play func(*watch)) func(*drill) {
	return withoutLoss(func(s *drill) {
		w := &watch{drill: s}
		w.alter(allBrokers, "transactions.enable", "true")
		w.startProbes()

		play(w)
		w.enlargeDisks()
		settled := w.settle()
		w.probes.stop()
		if !settled {
			return
		}

		for _, t := range w.created {
			t.takeSnapshot(t.partitions())
			w.deleteAnywhere(t)
		}
	})
}

// settle starts all members, and requires that the cluster becomes healthy without an operator.
func (w *watch) settle() bool {
	w.startAll(w.members...)
	return w.insist("wait for the cluster", w.checkStatus)
}

// createTemporary creates a topic for this episode.
func (w *watch) createTemporary(f *feature, name string, spec topicSpec) *drillTopic {
	spec.extraAge = noRolls
	t := w.createWith(f, name, spec)
	w.created = append(w.created, t)
	return t
}

func (w *watch) startProbes() {
	w.probes = &probes{}
	for _, t := range slices.Concat(w.topics, w.created) {
		w.probeWrites(t)
	}
	w.probeTransactions()
	w.probeQueue()
}

// probeWrites writes small records to each partition of a topic.
func (w *watch) probeWrites(t *drillTopic) {
	for partition := range t.partitions() {
		producer := &writer{drillTopic: t, partition: partition, padding: 1}
		needs := func(topic string, index int32) bool { return topic == t.topic.name && index == partition }

		w.probes.repeat(w.d, 3*time.Second, func(rng) bool {
			return w.require(commitStalled, t.subject(partition), needs, func() (*op, bool) {
				o := producer.attempt()
				return o, o.ok()
			})
		})
	}
}

// probeQueue has a worker for each partition of a topic accept the records that it writes there.
func (w *watch) probeQueue() {
	t := w.createTemporary(plain, "jobs", topicSpec{minInSync: 2, replicas: w.anyPlacement(3), automatic: true})
	for partition := range t.partitions() {
		producer := &writer{drillTopic: t, partition: partition, padding: 1}
		probe := &worker{drillTopic: t, session: w.newSession(w.d.fork(), t.subject(partition), t.topic.name), acceptsAll: true}
		probe.session.stalls = 0

		// A new share session needs the group's coordinator.
		needs := func(topic string, index int32) bool {
			return topic == t.topic.name && index == partition || topic == metadata.OffsetsTopic
		}

		w.probes.repeat(w.d, 3*time.Second, func(d rng) bool {
			return w.require(shareStalled, t.subject(partition), needs, func() (*op, bool) {
				written := producer.attempt()
				acks := slices.Concat(probe.stepAt(d, partition)[partition], probe.stepAt(d, partition)[partition])
				if len(acks) == 0 {
					return written, false
				}
				return acks[len(acks)-1], slices.ContainsFunc(acks, (*op).ok)
			})
		})
	}
}

// probeTransactions has an old and a new client commit transactions, and others abandon theirs.
func (w *watch) probeTransactions() {
	t := w.createTemporary(transactional, "bookings", topicSpec{minInSync: 2, replicas: w.anyPlacement(2), automatic: true})
	for _, old := range []bool{true, false} {
		p := w.newProbe(w.d.fork(), t, old)
		w.transactionalID = p.name
		w.probes.repeat(w.d, 2*time.Second, func(d rng) bool {
			return w.require(transactionStalled, p.name, p.needs, func() (*op, bool) { return nil, p.step(d) })
		})
	}

	w.probes.repeat(w.d, time.Second, func(d rng) bool {
		p := w.newProbe(d, t, d.chance(50))
		return w.requireEnd(p, w.begin(d, p))
	})
}

// newProbe returns a transactor with a new transactional ID, whose connections do not stall.
func (w *watch) newProbe(d rng, t *drillTopic, old bool) *transactor {
	session := w.newSession(d, fmt.Sprint("probe", w.serial.Add(1)), t.topic.name)
	session.stalls = 0
	return newTransactor(&application{drillTopic: t, session: session}, old)
}

// needs reports whether a partition may take part in the transactor's transactions.
func (p *transactor) needs(topic string, _ int32) bool {
	return topic == p.topic.name || topic == metadata.TransactionsTopic || topic == metadata.OffsetsTopic
}

// begin writes the records of a transaction, and leaves it open.
func (w *watch) begin(d rng, p *transactor) (t *transaction) {
	w.require(transactionStalled, p.name, p.needs, func() (*op, bool) {
		p.initialized = p.initialized || p.initialize()
		t = &transaction{producer: p.producer, began: w.now()}
		p.initialized = p.initialized && p.writeRecords(d, t) == written
		return nil, p.initialized
	})
	return t
}

// requireEnd abandons a transaction. After its timeout, the last stable offsets must pass its records.
func (w *watch) requireEnd(p *transactor, t *transaction) bool {
	p.session.restart()
	var acks []*op
	w.record(func(h *history) { acks = filter(h.ops, func(o *op) bool { return o.isAck() && o.transaction == t }) })

	pause(p.timeout)
	return w.require(transactionOpen, p.name, p.needs, func() (*op, bool) {
		for _, ack := range acks {
			if stable := p.lastStableOffset(ack.partition); !stable.ok() || stable.offset <= ack.offset {
				return ack, false
			}
		}
		return nil, true
	})
}

func (t *drillTopic) lastStableOffset(partition int32) *op {
	req := rawclient.ListOffsetsRequest(7, rawclient.Topic{Name: t.topic.name}, partition, -1)
	req.IsolationLevel = readCommitted

	return t.toLeader(partition, func(to nodeID) *op {
		resp, _ := t.roundtrip(to, req)
		if r, ok := resp.(*kmsg.ListOffsetsResponse); ok {
			return &op{code: r.Topics[0].Partitions[0].ErrorCode, offset: r.Topics[0].Partitions[0].Offset}
		}
		return &op{code: noResponse}
	})
}

// coordinatorOf returns the coordinator of a transactional ID.
func (w *watch) coordinatorOf(transactionalID string) nodeID {
	req := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: transactionCoordinator, CoordinatorKey: transactionalID}
	return w.onMember(transactionalID+" has a coordinator", func(to nodeID) *op {
		resp, _ := w.roundtrip(to, req)
		if r, ok := resp.(*kmsg.FindCoordinatorResponse); ok && r.ErrorCode == 0 {
			return &op{node: nodeID(r.NodeID)}
		}
		return &op{node: to, code: noResponse}
	}).node
}

// partitionFilter selects partitions.
type partitionFilter func(topic string, partition int32) bool

// require is cluster.await, except that the wait begins anew whenever a healthy majority is missing.
func (w *watch) require(r rule, subject string, needs partitionFilter, attempt func() (*op, bool)) (succeeded bool) {
	for {
		_, ended := w.await(r, subject, func() (last *op, ended bool) {
			last, succeeded = attempt()
			return last, succeeded || !w.hasMajorities(needs)
		})
		if succeeded || !ended || w.hasFailed() {
			return succeeded
		}
		pause(retryPause)
	}
}

// hasMajorities reports whether the metadata group and some partitions each have a healthy majority.
// Any goroutine may call it.
func (c *cluster) hasMajorities(selected partitionFilter) bool {
	c.mu.Lock()
	machines := maps.Clone(c.machines)
	c.mu.Unlock()

	var healthy []int32
	var view *metadata.View
	for _, id := range slices.Sorted(maps.Keys(machines)) {
		m := machines[id]
		p := m.process.Load()
		if p == nil || m.filled.Load() {
			continue
		}
		healthy = append(healthy, int32(id))
		if b := p.broker.Load(); b != nil && view == nil {
			view = b.Node.Topics()
		}
	}
	if view == nil {
		return false
	}

	hasMajority := func(p metadata.Placement) bool {
		voters := filter(metadata.NodesOf(p.Voters), func(id int32) bool { return slices.Contains(healthy, id) })
		return len(voters) > len(p.Voters)/2
	}
	for _, t := range view.All() {
		for i, p := range t.Partitions {
			if selected(t.Name, int32(i)) && !hasMajority(p.Placement()) {
				return false
			}
		}
	}
	quorum, _ := view.Placement(metadata.MetadataGroup)
	return hasMajority(quorum)
}
