package metadata

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/security"
)

const (
	// OwnersMax is how many producer ID blocks have an owner. The newest are kept, by count: a forced
	// recovery skips many blocks, which must not evict the owners before them.
	OwnersMax = 100_000
	// AllocationMax limits the blocks of one AllocateBlocks.
	AllocationMax = 1024
)

// OwnerID returns the ID under which a principal owns producer ID blocks: the first half of its
// SHA-256 hash. That keeps the owners small, whatever the subjects of tokens and certificates are.
func OwnerID(p security.Principal) ID {
	sum := sha256.Sum256([]byte(p))
	return ID(sum[:len(ID{})])
}

// AllocateBlocks allocates a producer ID block to each owner, consecutively from
// Result.ProducerIDBlock. A repeat allocates further blocks, which is harmless.
type AllocateBlocks struct {
	// Nonce is random. Without it, the commands of two nodes could be taken for one and its retry.
	Nonce  ID   `json:"nonce"`
	Owners []ID `json:"owners"`
}

// ownedBlock is a producer ID block with its owner.
type ownedBlock struct {
	Block uint32 `json:"block"`
	Owner ID     `json:"owner"`
}

func (c *AllocateBlocks) apply(s *State) Result {
	next, n := *s.view, len(c.Owners)
	switch {
	case n == 0 || n > AllocationMax:
		return Result{Rejected: fmt.Errorf("%w: request for %d producer ID blocks, must be 1 to %d", ErrInvalidNode, n, AllocationMax)}
	case next.nextBlock+uint32(n) > ProducerIDBlockMax+1:
		return Result{Rejected: ErrProducerIDBlocksExhausted}
	}
	first := next.nextBlock
	// Views share the array. Each ends before what is appended later, and only the newest grows.
	for _, owner := range c.Owners {
		next.owners = append(next.owners, ownedBlock{next.nextBlock, owner})
		next.nextBlock++
	}
	next.owners = next.owners[max(len(next.owners)-OwnersMax, 0):]
	s.view = &next
	return Result{ProducerIDBlock: first}
}

// NextProducerIDBlock returns the lowest block that is not issued. All lower ones count as issued,
// even those from before the cluster's first and those that a recovery or restore has skipped.
func (v *View) NextProducerIDBlock() uint32 { return v.nextBlock }

// BlockOwner returns the OwnerID of a producer ID block. ok is false for the blocks that nodes use
// for anonymous clients, and for unissued, skipped and evicted ones. It does not allocate.
func (v *View) BlockOwner(block uint32) (owner ID, ok bool) {
	at, ok := slices.BinarySearchFunc(v.owners, block, func(o ownedBlock, block uint32) int { return cmp.Compare(o.Block, block) })
	if !ok {
		return ID{}, false
	}
	return v.owners[at].Owner, true
}

// addOwners validates a snapshot's owners, and adds them to a view that is not published yet.
func (v *View) addOwners(owners []ownedBlock) error {
	if len(owners) > OwnersMax || len(owners) > 0 && v.Version() < Version2 {
		return fmt.Errorf("%d owners of producer ID blocks at cluster version %d", len(owners), v.Version())
	}
	previous := uint32(0)
	for _, o := range owners {
		if o.Block <= previous || o.Block >= v.nextBlock {
			return fmt.Errorf("owned producer ID block %d after %d, next is %d", o.Block, previous, v.nextBlock)
		}
		previous = o.Block
	}
	v.owners = owners
	return nil
}
