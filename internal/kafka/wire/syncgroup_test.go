package wire

import (
	"bytes"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestSyncGroupRoundTrip(t *testing.T) {
	for v := int16(0); v <= 5; v++ {
		req := &kmsg.SyncGroupRequest{
			Version: v, Group: "g", Generation: 7, MemberID: "a", InstanceID: new(""), Protocol: new("range"),
			GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: "a", MemberAssignment: []byte("all")}, {MemberID: "b"}},
		}
		want := req.AppendTo(nil)
		req.UnknownTags.Set(9, []byte("skipped"))
		req.GroupAssignment[0].UnknownTags.Set(9, []byte("skipped"))
		body := req.AppendTo(nil)
		for n := range len(body) + 1 {
			var got kmsg.SyncGroupRequest
			err := Prefix{KeySyncGroup, v, 0}.Decode(&got, body[:n])
			if whole := n == len(body); (err == nil) != whole || whole && !bytes.Equal(got.AppendTo(nil), want) {
				t.Errorf("v%d, %d of %d bytes: %+v, %v", v, n, len(body), got, err)
			}
		}
	}
}

func TestSyncGroupLimitsAssignments(t *testing.T) {
	for _, n := range []int{assignmentsMax, assignmentsMax + 1} {
		req := kmsg.SyncGroupRequest{Version: 5, GroupAssignment: make([]kmsg.SyncGroupRequestGroupAssignment, n)}
		if err := (Prefix{KeySyncGroup, 5, 0}).Decode(new(kmsg.SyncGroupRequest), req.AppendTo(nil)); (err == nil) != (n == assignmentsMax) {
			t.Errorf("%d assignments: %v", n, err)
		}
	}
}
