//go:build integration

package nodesim

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// addNode starts a node that is no founder, and does not wait for it. No client may be running,
// since the machines are not locked.
func (c *cluster) addNode(id nodeID, settings staticSettings) {
	c.note("%v is added", id)
	c.machines[id] = &machine{disk: memfs.New()}
	c.start(id, settings)
}

// emptyDisk cuts a machine's power and gives it an empty disk.
func (c *cluster) emptyDisk(id nodeID, rng *rand.Rand) {
	c.note("%v loses its disk", id)
	c.powerOff(id, rng)
	c.machines[id].disk = memfs.New()
}

// cyclePower cuts a starting node's power a few times, at moments spread over its admission.
func (c *cluster) cyclePower(id nodeID, rng *rand.Rand) {
	for range 4 {
		pause(time.Duration(rng.Int64N(int64(4 * time.Second >> rng.IntN(10)))))
		c.powerOff(id, rng)
		c.start(id, keepAll)
	}
}

// awaitRedundancy waits until a node is open and votes wherever it should.
func (c *cluster) awaitRedundancy(id nodeID) {
	c.eventually(id.String()+" votes", func() bool {
		b := c.machines[id].process.Load().broker.Load()
		return b != nil && b.Node.MissingRedundancy() == ""
	})
}

// Every disk is replaced in turn and a node is added, each with power cuts while it starts. No
// acknowledged record or offset is lost.
func TestDisksAreReplacedAndNodeJoins(t *testing.T) {
	runScenario(t, "power cuts", func(s *scenario) {
		rng := rand.New(rand.NewPCG(1, 0))
		created := s.create(forever, 3)
		committed := s.retry(func() *op { return s.commitOffset(s.victim, s.group, s.topic) })
		var values []int64
		for _, id := range nodes {
			r := s.freshRecord(0)
			values = append(values, s.onAnyNode("a record is stored", func(to nodeID) *op { return s.produce(to, s.topic, 0, r) }).value)
			s.emptyDisk(id, rng)
			s.start(id, keepAll)
			s.cyclePower(id, rng)
			s.awaitRedundancy(id)
			s.retry(func() *op { return s.describeTopic(id, s.topic.name) }) // replaces broken connections
		}
		s.wantLog(created, values...)
		s.eventually("the offset is read", func() bool {
			read := s.fetchOffset(s.awaitCoordinator(s.group), s.group, s.topic.name)
			return read.ok() && read.offset == committed.offset
		})
		s.addNode(4, keepAll)
		s.cyclePower(4, rng)
		s.awaitRedundancy(4)
	})
}
