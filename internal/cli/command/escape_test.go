package command

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/escapetest"
)

// hostileCluster returns a cluster with hostile in every text that a client or a broker chooses.
func hostileCluster() *fakeCluster {
	f := newFakeCluster()
	f.config = escapetest.Hostile
	f.addTopic("t", 1)
	f.addTopic(escapetest.Hostile, 1)
	f.addGroup(escapetest.Hostile, 1, "t")
	assignment := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{
		{Topic: escapetest.Hostile, Partitions: []int32{0}}, {Topic: "", Partitions: []int32{0}}, {Topic: "t", Partitions: []int32{-5, 9}},
	}}
	members := []kmsg.DescribeGroupsResponseGroupMember{{
		MemberID: escapetest.Hostile, InstanceID: new(escapetest.Hostile), ClientID: escapetest.Hostile, ClientHost: escapetest.Hostile, MemberAssignment: assignment.AppendTo(nil),
	}}
	for name, protocolType := range map[string]string{"consumers": "consumer", "others": escapetest.Hostile} {
		f.groups[name] = fakeGroup{kmsg.DescribeGroupsResponseGroup{Group: name, State: escapetest.Hostile, ProtocolType: protocolType, Protocol: escapetest.Hostile, Members: members}, 1, nil}
	}
	f.intercept = func(_ int32, resp kmsg.Response) time.Duration {
		if r, ok := resp.(*kmsg.DeleteTopicsResponse); ok {
			r.Topics[0].ErrorCode, r.Topics[0].ErrorMessage = kerr.PolicyViolation.Code, new(escapetest.Hostile)
		}
		return 0
	}
	return f
}

func TestTextOfClientsStaysText(t *testing.T) {
	for _, asJSON := range []bool{false, true} {
		for name, c := range map[string]struct {
			command []string
			fails   bool
		}{
			"topic list":           {words("topic list"), false},
			"topic describe":       {words("topic describe"), false},
			"topic create":         {words("topic create", escapetest.Hostile), false},
			"topic alter":          {words("topic alter t --partitions 2 --config", escapetest.Hostile+"="+escapetest.Hostile), false},
			"topic trim":           {words("topic trim", escapetest.Hostile, "--partition", "0", "--before", "0"), false},
			"topic delete":         {words("topic delete t", escapetest.Hostile), true},
			"producers":            {words("producers", escapetest.Hostile, "--partition", "1"), true},
			"group list":           {words("group list"), false},
			"group describe":       {words("group describe"), false},
			"missing group":        {words("group describe", "x"+escapetest.Hostile), true},
			"group reset":          {words("group reset", "x"+escapetest.Hostile, "--topic", escapetest.Hostile, "--to=beginning"), false},
			"reset with members":   {words("group reset consumers --all-topics --to=beginning"), true},
			"group delete":         {words("group delete", escapetest.Hostile), false},
			"group delete --topic": {words("group delete", escapetest.Hostile, "--topic", "t"), false},
		} {
			synctest.Test(t, func(t *testing.T) {
				out, warnings, failure := hostileCluster().run(t, append(c.command, fmt.Sprint("--json=", asJSON)))
				name, all := fmt.Sprintf("%s, JSON %t", name, asJSON), out+warnings+failure
				if !strings.Contains(all, `\nforged`) || (failure != "") != c.fails {
					t.Errorf("%s: output %q, error %q, want the escaped text", name, out+warnings, failure)
				}
				escapetest.CheckEscaped(t, name, all)
				for line := range strings.Lines(out) {
					if asJSON && !json.Valid([]byte(line)) {
						t.Errorf("%s: invalid JSON %q", name, line)
					}
				}
			})
		}
	}
}
