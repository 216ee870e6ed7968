package node

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/security"
)

const (
	// ownedBlocksMax limits the principals for which a node keeps a block, about 100 bytes each.
	// Beyond it an arbitrary one loses its block, and gets another for its next producer.
	ownedBlocksMax = 50_000
	// allocationTimeout limits the wait for a block, so that a node without a quorum responds before
	// clients time out.
	allocationTimeout = 5 * time.Second

	// A partition keeps expiry watermarks for 1,024 blocks, and lets the producers of all lower
	// blocks start at any sequence. A block is therefore replaced once blockLagMax newer ones exist,
	// or its new producers would lose the check of their first batch. A principal keeps its block for
	// at least ownedBlockAgeMin, since many principals would otherwise displace each other forever.
	blockLagMax      = 512
	ownedBlockAgeMin = time.Hour
)

// ownedIDs issues the producer IDs of authenticated principals, each from a block of its own. One
// allocation is in flight at a time, and the principals that arrive meanwhile share the next.
type ownedIDs struct {
	mu      sync.Mutex
	blocks  map[metadata.ID]*ownedBlock // by owner
	waiting map[metadata.ID]*allocation // the owners of queue, and of the allocation in flight
	queue   []*allocation               // not started
	running bool
}

type ownedBlock struct {
	number    uint32
	issued    uint32 // the counter of the next ID
	allocated time.Time
}

// allocation is one metadata.AllocateBlocks. err is set before done is closed.
type allocation struct {
	owners []metadata.ID
	done   chan struct{}
	err    error
}

// ProducerIDFor is NextProducerID for an ID that belongs to a principal. A principal's first call on
// this node waits up to 5 s for the metadata group. The IDs of anonymous clients, and all IDs at
// cluster version 1, have no owner. Every error is retriable.
func (n *Node) ProducerIDFor(ctx context.Context, p security.Principal) (batch.ProducerID, error) {
	if p == security.Anonymous || n.Topics().Version() < metadata.Version2 {
		return n.NextProducerID()
	}
	ctx, cancel := context.WithTimeout(ctx, allocationTimeout)
	defer cancel()
	for owner := metadata.OwnerID(p); ; {
		id, a := n.nextOwnedID(owner)
		if a == nil {
			return id, nil
		}
		select {
		case <-a.done:
		case <-ctx.Done():
			return -1, context.Cause(ctx)
		}
		if a.err != nil {
			return -1, fmt.Errorf("acquire producer ID block: %w", a.err)
		}
	}
}

// nextOwnedID returns an ID of the owner's block, or else the allocation to wait for.
func (n *Node) nextOwnedID(owner metadata.ID) (batch.ProducerID, *allocation) {
	o := &n.owned
	o.mu.Lock()
	defer o.mu.Unlock()
	if b := o.blocks[owner]; b != nil && b.usable(owner, n.Topics()) {
		b.issued++
		return batch.ProducerID(b.number)<<32 | batch.ProducerID(b.issued-1), nil
	}
	if a := o.waiting[owner]; a != nil {
		return -1, a
	}
	if o.blocks == nil {
		o.blocks, o.waiting = make(map[metadata.ID]*ownedBlock), make(map[metadata.ID]*allocation)
	}
	if len(o.queue) == 0 || len(o.queue[len(o.queue)-1].owners) == metadata.AllocationMax {
		o.queue = append(o.queue, &allocation{done: make(chan struct{})})
	}
	a := o.queue[len(o.queue)-1]
	a.owners, o.waiting[owner] = append(a.owners, owner), a
	if !o.running {
		o.running = true
		n.tasks.Go(n.runAllocations)
	}
	return -1, a
}

// usable reports whether the block may issue another ID. The metadata may have evicted its owner.
func (b *ownedBlock) usable(owner metadata.ID, view *metadata.View) bool {
	recorded, _ := view.BlockOwner(b.number)
	return recorded == owner && b.issued < math.MaxUint32 && (!lags(b.number, view) || monotonic.Since(b.allocated) < ownedBlockAgeMin)
}

// lags reports whether more than blockLagMax blocks are newer than a block.
func lags(block uint32, view *metadata.View) bool {
	return view.NextProducerIDBlock() > block+1+blockLagMax
}

// runAllocations runs allocations until none is queued. A failure ends the queued ones too, so that
// the queue cannot grow while there is no quorum.
func (n *Node) runAllocations() {
	o := &n.owned
	o.mu.Lock()
	defer o.mu.Unlock()
	var err error
	for len(o.queue) > 0 {
		a, first := o.queue[0], uint32(0)
		o.queue = o.queue[1:]
		if err == nil {
			o.mu.Unlock()
			first, err = n.allocateBlocks(a.owners)
			o.mu.Lock()
		}
		for i, owner := range a.owners {
			delete(o.waiting, owner)
			if err == nil {
				o.keep(owner, first+uint32(i))
			}
		}
		a.err = err
		close(a.done)
	}
	o.running = false
}

func (n *Node) allocateBlocks(owners []metadata.ID) (first uint32, err error) {
	c := metadata.AllocateBlocks{Owners: owners}
	if _, err := io.ReadFull(n.env.Random, c.Nonce[:]); err != nil {
		return 0, fmt.Errorf("generate nonce: %w", err)
	}
	ctx, cancel := context.WithTimeout(n.running, allocationTimeout)
	defer cancel()
	result, err := n.propose(ctx, &c)
	return result.ProducerIDBlock, cmp.Or(err, result.Rejected)
}

// keep stores an owner's new block. The caller must hold mu.
func (o *ownedIDs) keep(owner metadata.ID, block uint32) {
	delete(o.blocks, owner)
	for other := range o.blocks {
		if len(o.blocks) < ownedBlocksMax {
			break
		}
		delete(o.blocks, other)
	}
	o.blocks[owner] = &ownedBlock{number: block, allocated: monotonic.Now()}
}
