package server

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// initProducerID handles InitProducerId v0-5 (KIP-98, KIP-360). It always returns a new ID with
// epoch 0, even if the producer sends its previous ID and epoch: a new ID works as well and has no
// stale state. A request with a transactional ID goes to its coordinator instead.
func (s *Server) initProducerID(c *request.Call, req *kmsg.InitProducerIDRequest) error {
	if req.TransactionalID != nil {
		return s.txns.InitProducerID(c, req)
	}

	resp := kmsg.NewPtrInitProducerIDResponse()
	resp.ProducerID, resp.ProducerEpoch = -1, -1

	guard := c.Guard(c.Ctx)
	switch {
	case !guard.AuthorizeProducerID():
		resp.ErrorCode = int16(guard.DenialCode(errcode.ClusterAuthorizationFailed, errcode.CoordinatorLoadInProgress))
	case (req.ProducerID == -1) != (req.ProducerEpoch == -1): // both are -1 before v3
		resp.ErrorCode = int16(errcode.InvalidRequest)
	default:
		if id, err := s.Node.ProducerIDFor(c.Ctx, c.Session.Principal); err != nil {
			resp.ErrorCode = int16(errcode.CoordinatorLoadInProgress)
		} else {
			resp.ProducerID = int64(id)
			resp.ProducerEpoch = 0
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

	// The usual case is an ID that the cluster has issued, and to no other principal.
	block := uint32(p.id.ID >> 32)
	if block < k.view.NextProducerIDBlock() && !k.foreign(block) {
		return rejection{}
	}

	// Another node may just have issued the ID, or created the ACL that names a successor.
	confirmed := k.confirm()
	unissued := block >= k.view.NextProducerIDBlock()
	foreign := k.foreign(block)
	switch {
	case (unissued || foreign) && !confirmed:
		// The partition learns of the sequence gap only from a later batch that passes this check.
		k.c.noteFirstSkipped(p.key, p.id)
		return reject(errcode.NotLeaderOrFollower, "this node cannot confirm who may use the producer ID: retry later")
	case foreign:
		return k.deny(p.id.ID, "belongs to another principal",
			"create a new producer, or allow a change of user with `oncemq acl allow NEW --successor-of OLD`")
	case unissued && k.view.ACLMode() == acl.Enforce: // it could be another principal's next ID
		return k.deny(p.id.ID, "was not issued by this cluster", "create a new producer")
	}
	return rejection{}
}

// foreign reports whether a block belongs to a principal that is neither the connection's own nor
// one of its predecessors.
func (k *ownerCheck) foreign(block uint32) bool {
	owner, owned := k.view.BlockOwner(block)
	if !owned || owner == k.c.ownerID() {
		return false
	}

	predecessors := k.view.ACLs().Predecessors(k.c.session.Client())
	return !slices.ContainsFunc(predecessors, func(p security.Principal) bool { return metadata.OwnerID(p) == owner })
}

// confirm confirms the metadata, once per request, and reports whether that succeeded.
func (k *ownerCheck) confirm() bool {
	if !k.refreshed {
		k.refreshed = true
		k.confirmed = k.c.server.Node.Refresh(k.c.ctx) == nil
		k.view = k.c.server.Node.Topics()
	}
	return k.confirmed
}

func (k *ownerCheck) deny(id batch.ProducerID, reason, advice string) rejection {
	k.c.server.RecordProducerIDDenial(k.c.session, id, reason, advice)
	return reject(errcode.ClusterAuthorizationFailed, fmt.Sprintf("producer ID %d %s: %s", id, reason, advice))
}

// ownerID returns the metadata.OwnerID of the connection's principal.
func (c *connection) ownerID() metadata.ID {
	if c.owner == (metadata.ID{}) {
		c.owner = metadata.OwnerID(c.session.Principal)
	}
	return c.owner
}
