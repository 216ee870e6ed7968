package wire

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// assignmentsMax bounds the assignments of one SyncGroup request: more than a group can have members.
const assignmentsMax = 1 << 16

// readSyncGroup is req.ReadFrom for a body of any size: it keeps no tagged fields, and bounds the number of structs. The request of a
// group's leader has the assignments of all members, and no client can send those in parts.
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
	const assignmentBytesMin = 3 // two lengths, and no tags
	n := r.nullableArrayLength(flexible, assignmentBytesMin)
	if n > assignmentsMax {
		return fmt.Errorf("%d assignments are more than %d", n, assignmentsMax)
	}
	req.GroupAssignment = make([]kmsg.SyncGroupRequestGroupAssignment, max(n, 0))
	for i := range req.GroupAssignment {
		a := &req.GroupAssignment[i]
		a.MemberID, a.MemberAssignment = string(r.string(flexible)), r.nullableBytes(flexible)
		r.skipTags(flexible)
	}
	if r.skipTags(flexible); r.bad {
		return errors.New("cut off or a lie about a length")
	}
	return nil
}
