package wire

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// assignmentsMax limits the assignments in one SyncGroup request. It exceeds any consumer group's
// size.
const assignmentsMax = 1 << 16

// readSyncGroup replaces req.ReadFrom so that large bodies are safe: it drops tagged fields and
// limits the number of structs. The group leader sends all members' assignments in one request, and
// cannot split it.
func readSyncGroup(req *kmsg.SyncGroupRequest, body []byte) error {
	r, flexible := reader{src: body}, req.IsFlexible()
	optional := func() *string {
		if b := r.nullableString(flexible); b != nil {
			return new(string(b))
		}
		return nil
	}
	req.Group, req.Generation, req.MemberID = string(r.string(flexible)), r.int32(), string(r.string(flexible))
	if req.Version >= 3 {
		req.InstanceID = optional()
	}
	if req.Version >= 5 {
		req.ProtocolType, req.Protocol = optional(), optional()
	}
	const assignmentBytesMin = 3 // two lengths and an empty tag list
	n := r.nullableArrayLength(flexible, assignmentBytesMin)
	if n > assignmentsMax {
		return fmt.Errorf("%d assignments exceed the limit of %d", n, assignmentsMax)
	}
	req.GroupAssignment = make([]kmsg.SyncGroupRequestGroupAssignment, max(n, 0))
	for i := range req.GroupAssignment {
		a := &req.GroupAssignment[i]
		a.MemberID, a.MemberAssignment = string(r.string(flexible)), r.nullableBytes(flexible)
		r.skipTags(flexible)
	}
	if r.skipTags(flexible); r.bad {
		return errors.New("truncated or invalid length")
	}
	return nil
}
