package server

import "github.com/twmb/franz-go/pkg/kmsg"

// listPartitionReassignments answers ListPartitionReassignments (KIP-455), version 0: replicas do not move, so there are none.
func (s *Server) ListPartitionReassignments(c *call, _ *kmsg.ListPartitionReassignmentsRequest) error {
	const size = 16
	return c.Reply(size, func() kmsg.Response { return kmsg.NewPtrListPartitionReassignmentsResponse() })
}
