package produce

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// idleProducersMax limits the producers that wait for a batch, of all principals together.
	idleProducersMax = 256
	// sequencesMax limits the partitions for which a producer keeps a sequence in one epoch.
	sequencesMax = 1024
)

type partitionID struct {
	topic [16]byte
	index int32
}

// producer is the state of one producer ID. One delivery at a time uses it, so no batch depends on
// the outcome of another.
type producer struct {
	principal string
	id        int64
	epoch     int16
	sequences map[partitionID]batch.Sequence // the next ones
}

func newProducer(ctx context.Context, node kmsg.Requestor, principal string) (*producer, error) {
	resp, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, node)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err == kerr.ClusterAuthorizationFailed { // WRITE on any topic would have sufficed
		return nil, adminclient.WithMessage(kerr.TopicAuthorizationFailed, request.DenialMessage(acl.Write, acl.TopicType))
	}
	if err != nil {
		return nil, fmt.Errorf("get a producer ID: %w", adminclient.Simplify(err))
	}

	return &producer{
		principal: principal,
		id:        resp.ProducerID,
		epoch:     resp.ProducerEpoch,
		sequences: make(map[partitionID]batch.Sequence),
	}, nil
}

// producerPool keeps producers between deliveries, so a node needs only as many producer IDs as a
// principal has batches in flight.
type producerPool struct {
	mu   sync.Mutex
	idle []*producer // the most recently used is last
}

// get returns an idle producer of a principal, or else a new one from node.
func (p *producerPool) get(ctx context.Context, node kmsg.Requestor, principal string) (*producer, error) {
	if idle := p.take(principal); idle != nil {
		return idle, nil
	}
	return newProducer(ctx, node, principal)
}

// take returns an idle producer of a principal, or nil.
func (p *producerPool) take(principal string) *producer {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, idle := range slices.Backward(p.idle) {
		if idle.principal == principal {
			p.idle = slices.Delete(p.idle, i, i+1)
			return idle
		}
	}
	return nil
}

// put returns a producer. Unless its last batch was acknowledged, it starts a new epoch: a copy of
// that batch may still arrive, and the next record must not pass for its retry.
//
// Suppose that record A is sent with sequence 7 and times out, but is stored. If the next request
// sent record B with sequence 7, the partition would acknowledge B as a retry of A and not store
// it. Sequence 8 would be rejected if A was lost. Sequence 0 of a new epoch is right in both cases.
func (p *producerPool) put(used *producer, acknowledged bool) {
	if !acknowledged || len(used.sequences) >= sequencesMax {
		if used.epoch == math.MaxInt16 {
			return
		}
		used.epoch++
		clear(used.sequences)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == idleProducersMax {
		p.idle = slices.Delete(p.idle, 0, 1)
	}
	p.idle = append(p.idle, used)
}
