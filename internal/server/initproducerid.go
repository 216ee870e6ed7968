package server

import (
	"github.com/twmb/franz-go/pkg/kmsg"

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
