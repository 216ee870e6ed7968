package sharemembers

import (
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
)

const keep = 30 * time.Second

// cluster has nodes 1 to 3, each with a session of the same member. Messages wait until the test
// delivers them.
type cluster struct {
	t       *testing.T
	tables  map[int32]*Table
	members map[int32]*Member

	mu       sync.Mutex
	inFlight []message
	// down is a node that cannot be reached, and silent is one whose messages are lost.
	down, silent int32
}

type network struct {
	*cluster
	self int32
}

func (n network) Self() int32 { return n.self }

func (n network) Send(node int32, _ leadercall.Kind, b []byte) bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	m, err := parseMessage(b)
	if err != nil {
		n.t.Error(err)
	}
	if node != n.down && n.self != n.silent {
		n.inFlight = append(n.inFlight, m)
	}
	return node != n.down
}

func run(t *testing.T, f func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, tables: map[int32]*Table{}, members: map[int32]*Member{}}
		for node := int32(1); node <= 3; node++ {
			c.tables[node] = NewTable(network{c, node})
			c.tables[node].SetPeers(func() []int32 { return []int32{node%3 + 1, (node+1)%3 + 1} })
			c.members[node] = c.tables[node].Open("User:app", "workers", "a")
		}
		f(t, c)
	})
}

// deliverOne delivers the oldest message on the link of the message at an index.
func (c *cluster) deliverOne(i int) {
	route := c.inFlight[i].Route
	i = slices.IndexFunc(c.inFlight, func(m message) bool { return m.Route == route })
	m := c.inFlight[i]
	c.inFlight = slices.Delete(c.inFlight, i, i+1)

	if err := c.tables[m.Target].Receive(m.encode()); err != nil {
		c.t.Fatal(err)
	}
}

// elapse delivers all messages at once for some time.
func (c *cluster) elapse(d time.Duration) {
	for end := time.Now().Add(d); ; <-time.After(askInterval) {
		synctest.Wait()
		for len(c.inFlight) > 0 {
			c.deliverOne(0)
		}
		if !time.Now().Before(end) {
			return
		}
	}
}

func (c *cluster) want(r *Reservation, want Status) {
	c.t.Helper()
	if got := r.Check(); got != want {
		c.t.Fatalf("status = %d, want %d", got, want)
	}
}

func (c *cluster) wantReservedAt(node int32, want bool) {
	c.t.Helper()
	m := c.members[node]
	began := m.BeginDelivery()
	if began {
		m.AddLocks(-1)
	}
	if began == want || m.ReservedElsewhere() != want {
		c.t.Fatalf("node %d begins a delivery: %v, want %v", node, began, !want)
	}
}

func TestMemberIsIdleOnceItHasNoLocksOnAnyNode(t *testing.T) {
	run(t, func(_ *testing.T, c *cluster) {
		c.members[3].AddLocks(500)
		r := c.members[1].Reserve(keep)
		c.want(r, Unknown)
		c.elapse(10 * time.Second)
		c.wantReservedAt(2, true)

		c.members[3].AddLocks(-500)
		c.members[1].AddLocks(1)
		c.want(r, Busy)
		c.elapse(askInterval)
		c.want(r, Busy)
		c.members[1].AddLocks(-1)
		c.elapse(0)
		c.want(r, Idle)

		r.End(0)
		c.elapse(0)
		c.wantReservedAt(2, false)
	})
}

func TestReservationHoldsOnlyItsMemberAlsoInALaterSession(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.members[2].Close()
		c.members[1].Reserve(keep)
		c.elapse(0)

		c.members[2] = c.tables[2].Open("User:app", "workers", "a")
		c.wantReservedAt(2, true)
		if c.tables[2].Open("User:other", "workers", "a").ReservedElsewhere() {
			t.Error("the member of another principal is reserved")
		}
	})
}

func TestReservationLastsAsLongAsItsLastAttempt(t *testing.T) {
	run(t, func(_ *testing.T, c *cluster) {
		r := c.members[1].Reserve(keep)
		c.elapse(0)
		c.want(r, Idle)

		c.members[1].AddLocks(1)
		c.elapse(2 * keep)
		c.wantReservedAt(2, true)

		c.members[1].AddLocks(-1)
		c.elapse(renewInterval)
		c.wantReservedAt(2, false)
		c.want(r, Ended)
	})
}

func TestReservationOfAMemberThatStopsFetchingLapses(t *testing.T) {
	run(t, func(_ *testing.T, c *cluster) {
		c.members[1].Reserve(keep)
		c.elapse(keep - time.Second)
		c.wantReservedAt(2, true)
		c.elapse(time.Second)
		c.wantReservedAt(2, false)
	})
}

func TestPauseAfterADrainHoldsOnAllNodes(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.members[1].Reserve(keep).End(time.Minute)
		for _, want := range []bool{false, true} {
			c.elapse(time.Minute - time.Second)
			for node, m := range c.members {
				if m.MayDrain() != want {
					t.Errorf("node %d may drain the member: %v, want %v", node, !want, want)
				}
			}
		}
	})
}

func TestFailedNodeIsLeftOut(t *testing.T) {
	run(t, func(_ *testing.T, c *cluster) {
		c.down = 2
		c.silent = 3
		r := c.members[1].Reserve(keep)
		c.elapse(ReplyTimeout - askInterval)
		c.want(r, Unknown)
		c.elapse(askInterval)
		c.want(r, Idle)
	})
}

func TestReservationOfAFailedNodeEndsAndLeavesNothing(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.members[3].Close()
		c.members[1].Reserve(keep)
		c.elapse(0)
		c.silent = 1
		c.elapse(lease)
		c.wantReservedAt(2, false)

		c.tables[2].Open("User:app", "workers", "b").Reserve(keep).End(0)
		c.elapse(0)
		if left := len(c.tables[3].members); left > 0 {
			t.Errorf("a node without sessions has %d members", left)
		}
	})
}

func TestOneOfSeveralReservationsWinsInAnyOrderOfMessages(t *testing.T) {
	for seed := range uint64(300) {
		run(t, func(t *testing.T, c *cluster) {
			random := rand.New(rand.NewPCG(seed, 0))
			var made []*Reservation
			idle := 0

			for nodes := random.Perm(3); len(nodes)+len(c.inFlight) > 0; {
				if i := random.IntN(len(nodes) + len(c.inFlight)); i < len(c.inFlight) {
					c.deliverOne(i)
				} else {
					made = append(made, c.members[int32(nodes[0]+1)].Reserve(keep))
					nodes = nodes[1:]
				}

				idle = 0
				for _, r := range made {
					if r != nil && r.Check() == Idle {
						idle++
					}
				}
				if idle > 1 {
					t.Fatalf("seed %d: %d nodes may deliver a last attempt", seed, idle)
				}
			}

			if idle == 0 {
				t.Fatalf("seed %d: no reservation is left", seed)
			}
		})
	}
}

func TestMalformedMessagesAreRejected(t *testing.T) {
	valid := message{}.encode()
	for _, b := range [][]byte{nil, valid[1:], append(valid, 0), message{op: opRejected + 1}.encode()} {
		if NewTable(nil).Receive(b) == nil {
			t.Errorf("%x is accepted", b)
		}
	}
}
