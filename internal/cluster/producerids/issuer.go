// Package producerids issues producer IDs without asking the metadata group for each one.
//
// Two producers with one ID would have their batches taken for each other's retries. So the upper
// half of an ID is a block that the metadata group gives out once, and the lower half is a counter
// in memory. A process that crashes abandons its blocks, so the counters need no disk. An
// authenticated principal gets a block of its own, by which any node can tell who owns an ID.
package producerids

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/security"
)

// errNotReady means that the node has no producer IDs left and is acquiring a new block.
var errNotReady = errors.New("no producer ids available yet")

const (
	// ownedBlocksMax limits the principals for which a node keeps a block, about 100 bytes each.
	// Beyond it an arbitrary one loses its block, and gets another for its next producer.
	ownedBlocksMax = 50_000
	// allocationTimeout limits the wait for a block, so that a node without a quorum responds
	// before clients time out.
	allocationTimeout = 5 * time.Second

	// A partition keeps expiry watermarks for 1,024 blocks, and lets the producers of all lower
	// blocks start at any sequence. A block is therefore replaced once blockLagMax newer ones
	// exist, or its new producers would lose the check of their first batch. A principal keeps its
	// block for at least ownedBlockAgeMin, since many principals would otherwise displace each
	// other forever.
	blockLagMax      = 512
	ownedBlockAgeMin = time.Hour
)

// Config connects an Issuer to its node.
type Config struct {
	Metadata *metaclient.Client
	// Register registers this process anew, and returns the block that the metadata has given it.
	Register func(context.Context) (block uint32, _ error)
	Random   io.Reader
	Logger   *slog.Logger
	// Running ends when the node closes, which then waits for the goroutines of Tasks.
	Running context.Context
	Tasks   *sync.WaitGroup
}

// Issuer issues the producer IDs of one process. It is safe for concurrent use.
type Issuer struct {
	cfg Config
	// unowned is the block of the node's registration. renewing is set while it is being replaced.
	unowned  metadata.ProducerIDs
	renewing atomic.Bool

	// One allocation for principals is in flight at a time, and those that arrive meanwhile share
	// the next.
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

// New returns an Issuer that has no block. Call Renew before For.
func New(cfg Config) *Issuer {
	return &Issuer{cfg: cfg, blocks: map[metadata.ID]*ownedBlock{}, waiting: map[metadata.ID]*allocation{}}
}

// Renew takes a new block for the IDs without an owner. Errors are those of Config.Register.
func (s *Issuer) Renew(ctx context.Context) error {
	block, err := s.cfg.Register(ctx)
	if err == nil {
		s.unowned.Use(block)
	}
	return err
}

// nextUnownedID returns an ID without an owner. It does not
// block. It returns errNotReady if the block's 2^32 IDs are used up and a new block is being
// acquired.
func (s *Issuer) nextUnownedID() (batch.ProducerID, error) {
	id, ok := s.unowned.Next()
	if (!ok || lags(uint32(id>>32), s.cfg.Metadata.View())) && s.renewing.CompareAndSwap(false, true) {
		s.cfg.Tasks.Go(func() {
			defer s.renewing.Store(false)
			if err := s.Renew(s.cfg.Running); err != nil {
				s.cfg.Logger.Error("failed to acquire a new producer ID block", "error", err)
			}
		})
	}
	if !ok {
		return -1, errNotReady
	}
	return id, nil
}

// For returns a producer ID that is unique for the lifetime of the cluster and belongs to p. A
// principal's first call on this node waits up to 5 s for the metadata group. The IDs of anonymous
// clients have no owner. Every error is retriable.
func (s *Issuer) For(ctx context.Context, p security.Principal) (batch.ProducerID, error) {
	if p == security.Anonymous {
		return s.nextUnownedID()
	}
	ctx, cancel := context.WithTimeout(ctx, allocationTimeout)
	defer cancel()
	for owner := metadata.OwnerID(p); ; {
		id, a := s.nextOwnedID(owner)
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
func (s *Issuer) nextOwnedID(owner metadata.ID) (batch.ProducerID, *allocation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b := s.blocks[owner]; b != nil && b.usable(owner, s.cfg.Metadata.View()) {
		b.issued++
		return batch.ProducerID(b.number)<<32 | batch.ProducerID(b.issued-1), nil
	}
	if a := s.waiting[owner]; a != nil {
		return -1, a
	}
	if len(s.queue) == 0 || len(s.queue[len(s.queue)-1].owners) == metadata.AllocationMax {
		s.queue = append(s.queue, &allocation{done: make(chan struct{})})
	}
	a := s.queue[len(s.queue)-1]
	a.owners, s.waiting[owner] = append(a.owners, owner), a
	if !s.running {
		s.running = true
		s.cfg.Tasks.Go(s.runAllocations)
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
func (s *Issuer) runAllocations() {
	s.mu.Lock()
	defer s.mu.Unlock()
	var err error
	for len(s.queue) > 0 {
		a, first := s.queue[0], uint32(0)
		s.queue = s.queue[1:]
		if err == nil {
			s.mu.Unlock()
			first, err = s.allocateBlocks(a.owners)
			s.mu.Lock()
		}
		for i, owner := range a.owners {
			delete(s.waiting, owner)
			if err == nil {
				s.keep(owner, first+uint32(i))
			}
		}
		a.err = err
		close(a.done)
	}
	s.running = false
}

func (s *Issuer) allocateBlocks(owners []metadata.ID) (first uint32, err error) {
	c := metadata.AllocateBlocks{Owners: owners}
	if _, err := io.ReadFull(s.cfg.Random, c.Nonce[:]); err != nil {
		return 0, fmt.Errorf("generate nonce: %w", err)
	}
	ctx, cancel := context.WithTimeout(s.cfg.Running, allocationTimeout)
	defer cancel()
	result, err := s.cfg.Metadata.Propose(ctx, &c)
	return result.ProducerIDBlock, cmp.Or(err, result.Rejected)
}

// keep stores an owner's new block. The caller must hold mu.
func (s *Issuer) keep(owner metadata.ID, block uint32) {
	delete(s.blocks, owner)
	for other := range s.blocks {
		if len(s.blocks) < ownedBlocksMax {
			break
		}
		delete(s.blocks, other)
	}
	s.blocks[owner] = &ownedBlock{number: block, allocated: monotonic.Now()}
}
