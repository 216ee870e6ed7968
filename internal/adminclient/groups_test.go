package adminclient

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

func TestOversizedAssignmentIsNotDecoded(t *testing.T) {
	for n, want := range map[int]int{1: 1, wire.DetailsMax + 1: 0} {
		a := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "t", Partitions: make([]int32, n)}}}
		g := kmsg.DescribeGroupsResponseGroup{ProtocolType: "consumer", Members: []kmsg.DescribeGroupsResponseGroupMember{{MemberAssignment: a.AppendTo(nil)}}}
		if got := len(classicGroup(g, 1).Members[0].Assigned); got != want {
			t.Errorf("an assignment of %d partitions shows %d topics, want %d", n, got, want)
		}
	}
}
