package server

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// ownerCheck keeps batches with another principal's producer ID from the partitions. Such a batch
// could make the owner's next one a duplicate, which is acknowledged and never stored, or fence the
// owner with a higher epoch. An ownerCheck serves one request.
type ownerCheck struct {
	c    *connection
	view *metadata.View
	// refreshed means that a confirmation of view was attempted, and confirmed that it succeeded.
	refreshed, confirmed bool
}

// check returns the rejection of a batch whose producer ID the connection must not use.
func (k *ownerCheck) check(p *producedPartition) rejection {
	if p.id.ID < 0 {
		return rejection{}
	}
	block := uint32(p.id.ID >> 32)
	if block >= k.view.NextProducerIDBlock() { // another node may just have issued it
		k.confirm()
	}
	owner, owned := k.view.BlockOwner(block)
	unissued := block >= k.view.NextProducerIDBlock()
	switch {
	case owned && owner != k.c.ownerID():
		return k.deny(p.id.ID, "belongs to another principal")
	case unissued && !k.confirmed:
		// The partition learns of the gap only from a later batch that passes this check.
		k.c.noteFirstSkipped(p.key, p.id)
		return reject(errcode.NotLeaderOrFollower, "this node cannot confirm who owns the producer ID: retry later")
	case unissued && k.view.ACLMode() == acl.Enforce: // it could be another principal's next ID
		return k.deny(p.id.ID, "was not issued by this cluster")
	}
	return rejection{}
}

// confirm confirms the metadata, once per request, and reports whether that succeeded.
func (k *ownerCheck) confirm() bool {
	if !k.refreshed {
		k.refreshed, k.confirmed = true, k.c.server.Node.Refresh(k.c.ctx) == nil
		k.view = k.c.server.Node.Topics()
	}
	return k.confirmed
}

func (k *ownerCheck) deny(id batch.ProducerID, reason string) rejection {
	k.c.server.RecordProducerIDDenial(k.c.session, id, reason)
	return reject(errcode.ClusterAuthorizationFailed, fmt.Sprintf("producer ID %d %s: create a new producer", id, reason))
}

// ownerID returns the metadata.OwnerID of the connection's principal.
func (c *connection) ownerID() metadata.ID {
	if c.owner == (metadata.ID{}) {
		c.owner = metadata.OwnerID(c.session.Principal)
	}
	return c.owner
}
