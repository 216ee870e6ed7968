package server

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// initProducerID handles InitProducerId v0-5 (KIP-98, KIP-360). It always returns a new ID with
// epoch 0, even if the producer sends its previous ID and epoch: a new ID works as well and has no
// stale state. A transactional producer is rejected here, before it sends any records.
func (s *Server) initProducerID(c *request.Call, req *kmsg.InitProducerIDRequest) error {
	resp := kmsg.NewPtrInitProducerIDResponse()
	resp.ProducerID, resp.ProducerEpoch = -1, -1
	guard := c.Guard(c.Ctx)
	switch id := req.TransactionalID; {
	case id == nil && !guard.AuthorizeProducerID():
		resp.ErrorCode = int16(guard.DenialCode(errcode.ClusterAuthorizationFailed, errcode.CoordinatorLoadInProgress))
	case id != nil && *id == "":
		resp.ErrorCode = int16(errcode.InvalidRequest)
	case id != nil:
		resp.ErrorCode = int16(errcode.TransactionalIDNotAllowed)
	case (req.ProducerID == -1) != (req.ProducerEpoch == -1): // both are -1 before v3
		resp.ErrorCode = int16(errcode.InvalidRequest)
	default:
		if id, err := s.Node.ProducerIDFor(c.Ctx, c.Session.Principal); err != nil {
			resp.ErrorCode = int16(errcode.CoordinatorLoadInProgress)
		} else {
			resp.ProducerID, resp.ProducerEpoch = int64(id), 0
			s.Metrics.ProducerIDs.Inc()
		}
	}
	const size = 32
	return c.Reply(size, func() kmsg.Response { return resp })
}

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
