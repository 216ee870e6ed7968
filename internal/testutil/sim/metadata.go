package sim

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// metadataModel is the metadata group and its workload: node registrations, and topic creations and
// deletions.
type metadataModel struct {
	world *world
	*groupSpec
	ids    uint64
	blocks map[uint32]metadata.ID // acknowledged producer ID blocks, with the nonce that got each
	topics []*topic
}

// topic is what the proposer knows about a topic.
type topic struct {
	create   *metadata.CreateTopic
	created  bool // the creation was acknowledged
	possible bool // a proposal may have been accepted
	deleting bool // its deletion was proposed
	deleted  bool // its deletion was acknowledged
}

// metadataState is the reference state of the metadata group.
type metadataState struct{ *metadata.State }

// command implements machine.
func (c *metadataState) command(e seglog.Entry) error {
	if e.Kind != seglog.KindCommand {
		return fmt.Errorf("kind %d in the metadata group", e.Kind)
	}
	_, err := c.Apply(e.Data)
	return err
}

func newMetadata(w *world) *metadataModel {
	spec := &groupSpec{history: history.New(), ledger: newLedger(&metadataState{metadata.New()})}
	for _, n := range w.nodes {
		spec.nodes = append(spec.nodes, n.id)
	}
	m := &metadataModel{world: w, groupSpec: spec, blocks: map[uint32]metadata.ID{}}
	w.every(50*time.Millisecond, m.act)
	return m
}

// newID returns an unused ID.
func (m *metadataModel) newID() (id metadata.ID) {
	m.ids++
	binary.BigEndian.PutUint64(id[8:], m.ids)
	return id
}

// act proposes a random command, usually to the leader.
func (m *metadataModel) act() {
	w := m.world
	p := w.node(m.nodes[w.rng.IntN(len(m.nodes))]).process
	if l := w.leader(m.groupSpec); l != nil && !w.chance(200) {
		p = l.process
	}
	if w.closing || w.lulled() || p == nil || p.frozen {
		return
	}
	to := p.replicas[0]
	switch _, exists := to.metadata.View().Cluster(); {
	case !exists:
		m.propose(to, &metadata.CreateCluster{ID: clusterID, FirstProducerIDBlock: 7}, func(metadata.Result, error) {})
	case w.moving() || len(to.metadata.View().Brokers()) < len(m.nodes) || w.chance(300):
		m.register(to)
	case len(m.topics) > 0 && w.chance(300):
		m.change(to, m.topics[w.rng.IntN(len(m.topics))])
	default:
		made := &topic{create: &metadata.CreateTopic{
			Name: fmt.Sprintf("topic-%d", len(m.topics)), ID: m.newID(), Rules: 1, Partitions: [][]int32{{int32(m.nodes[0])}},
		}}
		m.topics = append(m.topics, made)
		m.create(to, made)
	}
}

// propose proposes a command on a replica and passes the outcome to ended. ErrNotLeader means that
// it was not accepted.
func (m *metadataModel) propose(to *member, c metadata.Command, ended func(metadata.Result, error)) {
	w := m.world
	var result metadata.Result
	var err error
	w.calls.begin(to.process, 2*time.Second, func(ctx context.Context) {
		result, err = to.metadata.Propose(ctx, c)
	}, func() {
		w.trace.add(w.now, "metadata: %T at %d: %v, %v", c, to.process.node.id, result.Rejected, err)
		ended(result, err)
	})
}

// register requests a producer ID block for a node, as a starting node does.
func (m *metadataModel) register(to *member) {
	nonce := m.newID()
	c := &metadata.RegisterNode{Node: int32(m.nodes[m.world.rng.IntN(len(m.nodes))]), Nonce: nonce, Host: "localhost", Port: 9092}
	n := m.world.node(uint32(c.Node))
	if m.world.moving() && n.process == nil {
		return
	}
	m.propose(to, c, func(r metadata.Result, err error) {
		if err != nil || n.removed() {
			return
		}
		if owner, given := m.blocks[r.ProducerIDBlock]; r.Rejected != nil || given && owner != nonce {
			m.world.fail("producer ID block %d was assigned to %x and to %x, %v", r.ProducerIDBlock, owner, nonce, r.Rejected)
		}
		m.blocks[r.ProducerIDBlock] = nonce
		m.world.counts["producer ID blocks"]++
	})
}

// change deletes a topic that is known to exist, and otherwise creates it.
func (m *metadataModel) change(to *member, t *topic) {
	if !t.created {
		m.create(to, t)
		return
	}
	t.deleting = true
	m.propose(to, &metadata.DeleteTopic{Name: t.create.Name, ID: t.create.ID}, func(r metadata.Result, err error) {
		t.deleted = t.deleted || err == nil
	})
}

func (m *metadataModel) create(to *member, t *topic) {
	deleted := t.deleted // a lagging node may still show a topic that is deleted after this point
	m.propose(to, t.create, func(r metadata.Result, err error) {
		t.possible = t.possible || !errors.Is(err, raftgroup.ErrNotLeader) && !errors.Is(err, raftgroup.ErrOffline)
		if err != nil {
			return
		}
		if r.Rejected != nil && !t.deleting {
			m.world.fail("topic %s was rejected: %v", t.create.Name, r.Rejected)
			return
		}
		t.created = t.created || r.Rejected == nil
		m.world.counts["topics"]++
		m.checkView(to.metadata.View(), t, deleted, "the node that acknowledged it")
	})
}

// checkView checks that a view shows a topic that must exist, and not one that must not.
func (m *metadataModel) checkView(v *metadata.View, t *topic, deleted bool, whose string) {
	_, there := v.ByID(t.create.ID)
	switch {
	case there && (!t.possible || deleted):
		m.world.fail("%s has topic %s, which was deleted or never accepted", whose, t.create.Name)
	case !there && t.created && !t.deleting:
		m.world.fail("%s does not have topic %s", whose, t.create.Name)
	}
}

// watchMetadata checks a metadata replica after a turn.
func (m *member) watchMetadata() {
	if segments := m.log.Segments(); segments.FirstIndex() > m.watched.last+1 && m.watched.last > 0 {
		m.process.node.world.counts["installs"]++
	}
	m.watched.last = m.log.Segments().LastIndex()
	if applied := m.metadata.Applied(); applied > m.watched.seen {
		m.compare(applied)
	}
}

// checkFinalState checks that all metadata replicas have applied everything and show the
// acknowledged changes.
func (m *metadataModel) checkFinalState() {
	w := m.world
	leader := w.leader(m.groupSpec)
	if leader == nil {
		w.fail("metadata group has no leader")
		return
	}
	for _, id := range m.nodes {
		other := w.node(id).process.replicas[0]
		if other.metadata.Applied() != leader.metadata.Applied() {
			w.fail("metadata group: node %d has applied %d, the leader %d", id, other.metadata.Applied(), leader.metadata.Applied())
		}
		for _, t := range m.topics {
			m.checkView(other.metadata.View(), t, t.deleted, fmt.Sprintf("node %d", id))
		}
	}
}
