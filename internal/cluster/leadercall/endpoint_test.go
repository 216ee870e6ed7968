package leadercall

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

const routeBytes = 8

// wantAtOnce compares errors by their text, which is all that most keep between nodes.
func wantAtOnce(t *testing.T, call <-chan outcome, want error) {
	t.Helper()
	if got := <-call; got.err == nil || got.err.Error() != want.Error() || got.took != 0 {
		t.Errorf("call failed with %v after %v, want %q at once", got.err, got.took, want)
	}
}

func wantServedBy(t *testing.T, call <-chan outcome, node int32) {
	t.Helper()
	if got := <-call; got != (outcome{node: node}) {
		t.Errorf("call = %d, %v after %v, want a reply of node %d at once", got.node, got.err, got.took, node)
	}
}

func TestCallTakesTheShortestWayToTheLeader(t *testing.T) {
	for name, tc := range map[string]struct {
		leader   int32
		down     link
		messages int
	}{
		"local":           {leader: 1},
		"remote":          {leader: 2, messages: 2},
		"relayed request": {leader: 2, down: link{1, 2}, messages: 3},
		"relayed reply":   {leader: 2, down: link{2, 1}, messages: 3},
	} {
		inCluster(t, func(t *testing.T, c *cluster) {
			c.SetDown(tc.down)
			wantServedBy(t, c.call(1, opWho, tc.leader), tc.leader)
			if len(c.Sent()) != tc.messages {
				t.Errorf("%s: %d messages, want %d", name, len(c.Sent()), tc.messages)
			}
		})
	}
}

func TestStandaloneNodeCallsOnlyItself(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		hub := c.endpoints[1].hub
		hub.Attach(hub.node, nil, 0)
		wantServedBy(t, c.call(1, opWho, 1), 1)
		wantAtOnce(t, c.call(1, opWho, 2), ErrUnreachable)
	})
}

func TestCallEndsDespiteFaults(t *testing.T) {
	const later = 300 * time.Millisecond
	nothing := func(*cluster) {}
	lose := func(c *cluster) { c.SetSilent(link{1, 2}) }
	isolate := func(c *cluster) { c.SetDown(link{1, 2}, link{1, 3}) }
	isolateLeader := func(c *cluster) { c.SetDown(link{1, 2}, link{3, 2}) }
	lead := func(l Leader) func(*cluster) {
		return func(c *cluster) { c.Lead(metadata.PartitionID{Partition: 2}, l.Node, l.Term) }
	}

	for _, tc := range []struct {
		name          string
		from          int32
		op            Op
		before, after func(*cluster)
		want          error
		took          time.Duration
	}{
		{"lost request", 1, opWho, lose, nothing, ErrTimeout, Timeout},
		{"no connection", 1, opWho, isolate, nothing, ErrUnreachable, 0},
		{"third node has no connection", 1, opWho, isolateLeader, nothing, ErrTimeout, Timeout},
		{"hung local leader", 2, opHang, nothing, nothing, ErrTimeout, Timeout},
		{"new leader", 1, opWho, lose, lead(Leader{1, 2}), ErrLeaderChanged, later},
		{"new term", 1, opWho, lose, lead(Leader{2, 2}), ErrLeaderChanged, later},
		{"hung local leader is replaced", 2, opHang, nothing, lead(Leader{1, 2}), ErrLeaderChanged, later},
		{"no leader", 1, opWho, lead(Leader{}), nothing, ErrNoLeader, leaderWait},
		{"election", 1, opWho, lead(Leader{}), lead(Leader{2, 2}), nil, later},
	} {
		inCluster(t, func(t *testing.T, c *cluster) {
			tc.before(c)
			call := c.call(tc.from, tc.op, 2)
			<-time.After(later)
			tc.after(c)

			if got := <-call; !errors.Is(got.err, tc.want) || got.took != tc.took {
				t.Errorf("%s: %v after %v, want %v after %v", tc.name, got.err, got.took, tc.want, tc.took)
			}
		})
	}
}

func TestErrorsReachTheCallingNode(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		err := (<-c.call(1, opFailKnown, 2)).err
		if !errors.Is(err, errKnown) || err.Error() != "known error: details" {
			t.Errorf("a listed error arrived as %#v", err)
		}

		err = (<-c.call(1, opFailOther, 2)).err
		if err == nil || errors.Is(err, errKnown) || !strings.HasPrefix(err.Error(), "xxx") {
			t.Errorf("a long error that is not listed arrived as %#v", err)
		}
	})
}

func TestOnlyAStartedEndpointServes(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		e := c.open(2)
		wantAtOnce(t, c.call(1, opWho, 2), ErrStopped)
		wantAtOnce(t, c.call(2, opWho, 2), ErrStopped)

		e.Start()
		hung := c.call(1, opHang, 2)
		e.Close()
		wantAtOnce(t, hung, context.Canceled)
		wantAtOnce(t, c.call(1, opWho, 2), ErrStopped)
	})
}

func TestSilentNodeDelaysNoCallToOthers(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.SetSilent(link{1, 2})
		for _, partition := range []int32{2, 5, 8} {
			for range testLimits.perPartition {
				c.call(1, opWho, partition)
			}
			wantAtOnce(t, c.call(1, opWho, partition), testProtocol.ErrBusy)
		}

		wantServedBy(t, c.call(1, opWho, 1), 1)
		wantServedBy(t, c.call(1, opWho, 3), 3)
	})
}

// Node 1 fills the limits of node 2, which then has to reject node 3.
func TestHungPartitionsLeaveRoomForOthers(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		for _, partition := range []int32{2, 5} {
			for i := range testLimits.perPartition {
				if len(c.call(1, opHang, partition)) > 0 {
					t.Errorf("request %d to partition %d was rejected", i, partition)
				}
			}
			wantAtOnce(t, c.call(3, opHang, partition), testProtocol.ErrBusy)
		}

		if len(c.call(3, opHang, 8)) > 0 {
			t.Error("the first request to another partition was rejected")
		}
		wantAtOnce(t, c.call(3, opHang, 8), testProtocol.ErrBusy)
		wantServedBy(t, c.call(3, opWho, 2), 2)
	})
}

// replyToLast returns a reply of a node to the last request of node 1.
func (c *cluster) replyToLast(sender byte, value int32) []byte {
	id := binary.BigEndian.Uint64(c.Sent()[len(c.Sent())-1].Body[routeBytes+1:])
	route := []byte{0, 0, 0, sender, 0, 0, 0, 1}
	return testProtocol.Append(route, Message[Target, int32]{ID: id, IsReply: true, Reply: value})
}

func (c *cluster) receive(node, from int32, message []byte) error {
	return c.endpoints[node].hub.Receive(from, uint8(testProtocol.Kind), message)
}

func TestLateReplyCountsForNoOtherCall(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.SetSilent(link{1, 2})
		<-c.call(1, opWho, 2)
		late := c.replyToLast(2, 99)

		for range 2 { // in the same process, and after a restart
			call := c.call(1, opWho, 2)
			for _, reply := range [][]byte{late, c.replyToLast(2, 2), c.replyToLast(2, 99)} {
				if err := c.receive(1, 2, reply); err != nil {
					t.Error(err)
				}
			}
			wantServedBy(t, call, 2)
			c.open(1).Start()
		}
	})
}

func TestWrongReplyFailsItsCall(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.SetSilent(link{1, 2})
		for name, tc := range map[string]struct {
			sender byte
			value  int32
		}{"another sender": {3, 3}, "no result": {2, 0}} {
			call := c.call(1, opWho, 2)
			if c.receive(1, int32(tc.sender), c.replyToLast(tc.sender, tc.value)) == nil {
				t.Errorf("%s: accepted", name)
			}
			wantAtOnce(t, call, testProtocol.ErrMalformed)
		}
	})
}

func TestMalformedMessagesAreRejected(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		<-c.call(1, opWho, 2)
		request := c.Sent()[0].Body
		if want := []byte{0, 0, 0, 1, 0, 0, 0, 2, byte(opWho)}; !bytes.HasPrefix(request, want) {
			t.Fatalf("request = %x, want it to start with %x", request, want)
		}

		with := func(at int, value byte) []byte {
			b := bytes.Clone(request)
			b[at] = value
			return b
		}
		malformed := [][]byte{
			with(routeBytes, byte(testProtocol.LastOp+1)),
			with(routeBytes, 0x80),     // a negative operation
			with(len(request)-4, 0x80), // a negative partition
			append(bytes.Clone(request), 0),
		}
		for n := range request {
			malformed = append(malformed, request[:n])
		}
		for _, message := range malformed {
			if c.receive(2, 1, message) == nil {
				t.Errorf("accepted %x", message)
			}
		}

		if c.receive(3, 4, request) == nil {
			t.Error("a message was forwarded for the second time")
		}
		if err := c.endpoints[2].hub.Receive(1, 200, request); err != nil {
			t.Errorf("a message of an unknown kind: %v, want it to be ignored", err)
		}
		if len(c.Sent()) != 2 {
			t.Errorf("%d messages were sent, want only those of the valid call", len(c.Sent()))
		}
	})
}

func TestMethodRunsWhereItIsRegistered(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		hub := c.endpoints[2].hub
		hub.HandleMethod(7, func(_ context.Context, b []byte) ([]byte, error) { return bytes.ToUpper(b), nil })

		got, err := c.endpoints[1].hub.CallMethod(t.Context(), 2, 7, []byte("a"))
		if string(got) != "A" || err != nil {
			t.Errorf("CallMethod = %q, %v, want A", got, err)
		}
		if hub.Method(8) != nil {
			t.Error("a method is served without being registered")
		}
	})
}
