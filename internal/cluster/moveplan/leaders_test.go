package moveplan

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// shares returns how much of each class the staying nodes lead. The class "together" counts topics,
// and that of any other topic counts its partitions.
func (c *testCluster) shares() map[string][]int {
	brokers := c.state.View().StayingBrokers()
	shares := map[string][]int{}
	for _, topic := range c.state.View().All() {
		class, counted := topic.Name, topic.Partitions
		if settings.TopicPlacement(topic.Settings) == settings.PlaceTogether {
			class, counted = "together", counted[:1]
		}
		if shares[class] == nil {
			shares[class] = make([]int, len(brokers))
		}
		for _, p := range counted {
			shares[class][slices.IndexFunc(brokers, func(b metadata.Broker) bool { return b.ID == p.Replicas[0] })]++
		}
	}
	return shares
}

// wantEvenShares checks that no two nodes' shares of a class differ by more than tolerance.
func (c *testCluster) wantEvenShares(after string, tolerance int) {
	c.t.Helper()
	for class, shares := range c.shares() {
		if slices.Max(shares)-slices.Min(shares) > tolerance {
			c.t.Fatalf("after %s, the nodes lead %v of %s, want a difference of at most %d", after, shares, class, tolerance)
		}
	}
}

// history changes a cluster at random. Its topics start on any nodes, as those of earlier releases
// may have.
type history struct {
	*testCluster
	rng     *rand.Rand
	racks   []string // from which the nodes draw
	created byte
}

func newHistory(t *testing.T, seed uint64, racks ...string) *history {
	h := &history{rng: rand.New(rand.NewPCG(seed, 6)), racks: racks}
	drawn := make([]string, 2+h.rng.IntN(5))
	for i := range drawn {
		drawn[i] = racks[h.rng.IntN(len(racks))]
	}
	h.testCluster = newTestCluster(t, drawn...)
	return h
}

func (h *history) createTopic(placement settings.Placement) {
	brokers := h.state.View().StayingBrokers()
	var nodes []int32
	for _, i := range h.rng.Perm(len(brokers))[:1+h.rng.IntN(min(len(brokers)-1, 3))] {
		nodes = append(nodes, brokers[i].ID)
	}

	name := string('A' + h.created)
	h.created++
	for _, p := range h.create(name, 1+h.rng.IntN(12), nodes...).Partitions {
		h.bytes[p.Group] = h.rng.Int64N(4 << 30)
	}
	h.place(name, placement)
}

func (h *history) step() {
	view := h.state.View()
	topics, brokers := view.All(), view.StayingBrokers()
	event := h.rng.IntN(10)
	if event < 5 || len(topics) == 0 {
		h.createTopic([]settings.Placement{settings.PlaceAuto, settings.PlaceTogether, settings.PlaceTogether, settings.PlaceSpread}[h.rng.IntN(4)])
		return
	}

	switch topic := topics[h.rng.IntN(len(topics))]; {
	case event == 5:
		h.apply(&metadata.DeleteTopic{Name: topic.Name, ID: topic.ID})
	case event == 6 && len(topic.Partitions) < 15:
		added := slices.Repeat([][]int32{topic.Partitions[0].Replicas}, 1+h.rng.IntN(4))
		h.apply(&metadata.AddPartitions{Name: topic.Name, ID: topic.ID, From: len(topic.Partitions), Partitions: added})
	case event == 7:
		h.changeFactor(topic, 1+h.rng.IntN(min(len(brokers), 3)))
	case event == 8:
		node := int32(len(h.nodes) + 1)
		h.apply(&metadata.JoinNode{Disk: metadata.ID{byte(node)}, Address: fmt.Sprint("host:", node)})
		h.apply(&metadata.RegisterNode{Node: node, Nonce: metadata.ID{1}, Host: "host", Port: 1, Rack: h.racks[h.rng.IntN(len(h.racks))]})
		h.nodes[node] = Node{Up: true}
	case len(brokers) > 3:
		h.decommission(brokers[h.rng.IntN(len(brokers))].ID)
	}
}

func (c *testCluster) changeFactor(topic *metadata.Topic, factor int) {
	moves, err := ChangeFactor(c.cluster(), topic, factor)
	if err != nil {
		c.t.Fatal(err)
	}
	c.complete(moves)
}

func (c *testCluster) decommission(node int32) {
	c.apply(&metadata.SetNodeState{Node: node, State: metadata.NodeDecommissioning})
	c.complete(Evacuate(c.cluster()))
}

func TestBalanceSpreadsTheLeadersAfterAnyHistory(t *testing.T) {
	for seed := range testsize.Pick[uint64](40, 150) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newHistory(t, seed, [][]string{{""}, {"x", "y"}, {"", "x", "y", "z"}}[seed%3]...)
			for range 3 {
				for range 8 {
					h.step()
				}
				h.complete(Balance(h.cluster(), metadata.ByOperator))
				h.wantEvenShares("a rebalance", 1)
				h.wantBalanced()
			}
		})
	}
}

// Topics that are kept together leave the nodes' totals uneven, which must not draw the leaders of
// the other topics to the emptiest node.
func TestOtherMovesKeepTheLeadersSpread(t *testing.T) {
	for name, move := range map[string]func(*history){
		"a decommission": func(h *history) { h.decommission(1 + h.rng.Int32N(int32(len(h.nodes)))) },
		"a change of the factor": func(h *history) {
			for _, topic := range h.state.View().All() {
				h.changeFactor(topic, 1+h.rng.IntN(len(h.nodes)))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range testsize.Pick[uint64](40, 150) {
				h := newHistory(t, seed, "")
				for i := range 6 {
					h.createTopic(settings.Placement(i % 2))
				}
				h.complete(Balance(h.cluster(), metadata.ByOperator))
				move(h)
				h.wantEvenShares(fmt.Sprint(name, " with seed ", seed), 1)
			}
		})
	}
}

func TestGrowthSpreadsTheLeadersOfRestoredTopics(t *testing.T) {
	c := newTestCluster(t, "", "", "", "")
	c.createTogether("large", 30, 1, 2)
	c.create("plain", 8, 1, 2)
	c.restore()
	for node := int32(2); node <= 4; node++ {
		c.join(node)
	}
	c.complete(Grow(c.cluster()))
	c.wantEvenShares("growth", 1)
}

// In each case the nodes lead the same number of partitions, or nearly.
func TestBalanceSharesOutTopicsThatAreKeptTogether(t *testing.T) {
	for name, replicas := range map[string]func(leader int32) []int32{
		"three replicas": func(leader int32) []int32 { return []int32{leader, leader%3 + 1, (leader+1)%3 + 1} },
		"one replica":    func(leader int32) []int32 { return []int32{leader} },
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t, "", "", "")
			for i, leader := range []int32{1, 1, 1, 1, 1, 2} {
				c.createTogether(fmt.Sprint(i), 3, replicas(leader)...)
			}
			c.create("a", 12, replicas(2)...)
			c.create("b", 15, replicas(3)...)

			c.complete(Balance(c.cluster(), metadata.ByOperator))
			c.wantEvenShares("a rebalance", 0)
			c.wantBalanced()
		})
	}
}

func TestBalanceSeparatesLargeTopicsThatAreKeptTogether(t *testing.T) {
	c := newTestCluster(t, "", "")
	c.createTogether("a", 20, 1, 2)
	c.createTogether("b", 20, 1, 2)
	c.createTogether("c", 2, 2, 1)
	c.createTogether("d", 2, 2, 1)

	c.complete(Balance(c.cluster(), metadata.ByOperator))
	if loads := c.state.View().Loads(); loads[1].Leaders != 22 {
		t.Errorf("loads = %v, want 22 leaders on each node", loads)
	}
}

func TestBalanceCopiesNothingForLeadersThatAnotherOrderSpreads(t *testing.T) {
	c := newTestCluster(t, "", "", "")
	c.apply(&metadata.CreateTopic{Name: "a", ID: metadata.ID{'a'}, Partitions: [][]int32{{1, 2}, {1, 2}, {2, 3}}})
	c.create("b", 1, 3)

	c.complete(Balance(c.cluster(), metadata.ByOperator))
	c.wantLists("a", "[1 2]:1 [2 1]:1 [3 2]:1")
}
