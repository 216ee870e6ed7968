package leadercall

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/testutil/callnet"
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

	TargetOf:      func(t Target) Target { return t },
	AppendRequest: func(_ Target, b []byte) []byte { return b },
	DecodeRequest: func(_ *fields.Reader, t Target) Target { return t },
	AppendReply:   func(node int32, b []byte) []byte { return kbin.AppendInt32(b, node) },
	DecodeReply:   (*fields.Reader).Int32,
	Answers:       func(node int32, _ Target) bool { return node != 0 },

	Errors:       []error{2: errKnown},
	ErrBusy:      errors.New("busy"),
	ErrMalformed: errors.New("malformed"),
}

var testLimits = limits{perPartition: 3, total: 6}

type link = callnet.Link

// cluster is three nodes. At first, node n leads the partitions n, n+3 and n+6.
type cluster struct {
	*callnet.Net
	t         *testing.T
	endpoints [4]*Endpoint[Target, int32] // by node ID
	opened    uint64
}

// inCluster runs a test in virtual time, and checks that its calls leave nothing behind.
func inCluster(t *testing.T, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{Net: callnet.New(t), t: t}
		for i := range int32(9) {
			c.Lead(metadata.PartitionID{Partition: i + 1}, i%3+1, 1)
		}
		for id := int32(1); id <= 3; id++ {
			c.open(id).Start()
		}

		test(t, c)

		<-time.After(Timeout)
		synctest.Wait()
		var idle admission
		for _, e := range c.endpoints[1:] {
			left := len(e.pending) + len(e.calling.perTarget) + len(e.serving.perTarget)
			if left > 0 || e.calling.perOp != idle.perOp || e.serving.perOp != idle.perOp {
				t.Errorf("node %d still counts calls after the timeout", e.hub.Self())
			}
		}
	})
}

// open gives a node a new process, which has not started yet.
func (c *cluster) open(id int32) *Endpoint[Target, int32] {
	hub := NewHub()
	n := c.Connect(id, hub)
	c.opened++
	hub.Attach(n, n, c.opened<<32)

	e := NewEndpoint(hub, testProtocol, func(ctx context.Context, t Target) (int32, error) { return handle(ctx, id, t) })
	e.limits = testLimits
	c.t.Cleanup(e.Close)
	c.endpoints[id] = e
	return e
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

func handle(ctx context.Context, node int32, t Target) (int32, error) {
	switch t.Op {
	case opHang:
		<-ctx.Done()
		return 0, context.Cause(ctx)
	case opFailKnown:
		return 0, fmt.Errorf("%w: details", errKnown)
	case opFailOther:
		return 0, errors.New(strings.Repeat("x", 10*errorBytesMax))
	}
	return node, nil
}
