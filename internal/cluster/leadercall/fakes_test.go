package leadercall

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// The operations of the test protocol, whose request is only a Target.
const (
	opWho  Op = iota + 1 // returns the ID of the node
	opHang               // ends only with its context
	opFailKnown
	opFailOther
)

var errKnown = errors.New("known error")

var testProtocol = &Protocol[Target, int32]{
	Kind:   Transactions,
	LastOp: opFailOther,

	Timeout:    5 * time.Second,
	LeaderWait: 2 * time.Second,
	Limits:     Limits{PerPartition: 3, Total: 6},

	TargetOf:      func(t Target) Target { return t },
	AppendRequest: func(_ Target, b []byte) []byte { return b },
	DecodeRequest: func(_ *Decoder, t Target) Target { return t },
	AppendReply:   func(node int32, b []byte) []byte { return kbin.AppendInt32(b, node) },
	DecodeReply:   (*Decoder).Int32,
	Answers:       func(node int32, _ Target) bool { return node != 0 },

	Errors:       []error{2: errKnown},
	ErrBusy:      errors.New("busy"),
	ErrMalformed: errors.New("malformed"),
}

type link struct{ from, to int32 }

// cluster is three nodes whose messages arrive at once. At first, node n leads the partitions n,
// n+3 and n+6. Change its fields only within set.
type cluster struct {
	t         *testing.T
	random    *rand.ChaCha8
	endpoints [4]*Endpoint[Target, int32] // by node ID

	mu           sync.Mutex
	changed      chan struct{}
	leaders      map[int32]Leader
	down, silent map[link]bool
	sent         [][]byte
}

// inCluster runs a test in virtual time, and checks that its calls leave nothing behind.
func inCluster(t *testing.T, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{
			t:       t,
			random:  rand.NewChaCha8([32]byte{}),
			changed: make(chan struct{}),
			leaders: map[int32]Leader{},
			down:    map[link]bool{},
			silent:  map[link]bool{},
		}
		for i := range int32(9) {
			c.leaders[i+1] = Leader{Node: i%3 + 1, Term: 1}
		}
		for id := int32(1); id <= 3; id++ {
			c.open(id).Start()
		}

		test(t, c)

		<-time.After(testProtocol.Timeout)
		synctest.Wait()
		var idle admission
		for _, e := range c.endpoints[1:] {
			left := e.pending.Len() + len(e.calling.perTarget) + len(e.serving.perTarget)
			if left > 0 || e.calling.perOp != idle.perOp || e.serving.perOp != idle.perOp {
				t.Errorf("node %d still counts calls after the timeout", e.hub.Self())
			}
		}
	})
}

// open gives a node a new process, which has not started yet.
func (c *cluster) open(id int32) *Endpoint[Target, int32] {
	n := fakeNode{cluster: c, id: id}
	hub := NewHub()
	hub.Attach(n, n)

	e, err := NewEndpoint(hub, testProtocol, n.handle, c.random)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(e.Close)
	c.endpoints[id] = e
	return e
}

func (c *cluster) set(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()

	change()
	close(c.changed)
	c.changed = make(chan struct{})
}

// outcome is how a call has ended.
type outcome struct {
	node int32
	err  error
	took time.Duration
}

// call starts a call, and returns once it has ended or waits.
func (c *cluster) call(from int32, op Op, partition int32) <-chan outcome {
	e := c.endpoints[from]
	began := time.Now()
	ended := make(chan outcome, 1)

	go func() {
		ctx, cancel := e.WithTimeout(e.Running())
		defer cancel()
		node, err := e.Call(ctx, Target{Op: op, Partition: metadata.PartitionID{Partition: partition}})
		ended <- outcome{node: node, err: err, took: time.Since(began)}
	}()
	synctest.Wait()
	return ended
}

// fakeNode implements Node and Network.
type fakeNode struct {
	*cluster
	id int32
}

func (n fakeNode) handle(ctx context.Context, t Target) (int32, error) {
	switch t.Op {
	case opHang:
		<-ctx.Done()
		return 0, context.Cause(ctx)
	case opFailKnown:
		return 0, fmt.Errorf("%w: details", errKnown)
	case opFailOther:
		return 0, errors.New(strings.Repeat("x", 10*errorBytesMax))
	}
	return n.id, nil
}

func (n fakeNode) NodeID() int32 { return n.id }

func (n fakeNode) Leader(_ [16]byte, partition int32) (int32, batch.Term) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.leaders[partition].Node, n.leaders[partition].Term
}

func (n fakeNode) Changed() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.changed
}

func (n fakeNode) NextHop(to int32) int32 {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.down[link{n.id, to}] {
		return 6 - n.id - to // the third node
	}
	return to
}

func (n fakeNode) Send(to int32, kind Kind, message []byte) bool {
	n.mu.Lock()
	n.sent = append(n.sent, message)
	down := n.down[link{n.id, to}]
	lost := down || n.silent[link{n.id, to}]
	n.mu.Unlock()

	if !lost {
		if err := n.endpoints[to].hub.Receive(n.id, kind, message); err != nil {
			n.t.Error(err)
		}
	}
	return !down
}

func (n fakeNode) Call(ctx context.Context, to int32, method uint8, request []byte) ([]byte, error) {
	return n.endpoints[to].hub.Method(method)(ctx, request)
}
