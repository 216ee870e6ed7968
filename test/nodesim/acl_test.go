//go:build integration

package nodesim

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// A node that lags behind the metadata never denies what was just allowed, and one that does not lag
// applies a revocation within a second. ACLs and the mode survive a restart.
func TestACLsAcrossNodes(t *testing.T) {
	t.Parallel()
	runScenario(t, "grant and revoke", func(s *scenario) {
		change := func(c metadata.Command) {
			if err := s.machines[s.leader].process.Load().broker.Load().Node.Execute(context.Background(), c); err != nil {
				s.t.Error(err)
			}
		}
		want := func(when string, code int16) {
			resp, _ := s.roundtrip(s.victim, &kmsg.DescribeLogDirsRequest{Version: 4})
			if got, ok := resp.(*kmsg.DescribeLogDirsResponse); !ok || got.ErrorCode != code {
				s.t.Errorf("%s: response = %+v, want code %d", when, resp, code)
			}
		}
		describe := []acl.ACL{{Resource: acl.Cluster, Pattern: acl.Literal, Principal: security.Anonymous, Host: "*", Operation: acl.Describe, Permission: acl.Allow}}
		configs := describe[0] // for the scenario, which asks a restarted node for them
		configs.Operation = acl.DescribeConfigs
		change(&metadata.CreateACLs{ACLs: []acl.ACL{configs}})
		change(&metadata.SetACLMode{Mode: acl.Enforce})
		defer change(&metadata.SetACLMode{Mode: acl.Off})
		pause(time.Second)
		want("without an ACL", kerr.ClusterAuthorizationFailed.Code)

		heal := s.breakLinks(linkFault{delay: 300 * time.Millisecond}, linksOf(s.victim))
		change(&metadata.CreateACLs{ACLs: describe})
		want("on a lagging node", 0)
		heal()
		pause(time.Second)
		change(&metadata.DeleteACLs{ACLs: describe})
		pause(time.Second)
		want("after the revocation", kerr.ClusterAuthorizationFailed.Code)

		heal = s.breakLinks(linkFault{cut: true}, linksOf(s.victim))
		want("on a partitioned node", kerr.RequestTimedOut.Code)
		heal()
		s.restart(s.victim, keepAll)
		want("after a restart", kerr.ClusterAuthorizationFailed.Code)
	})
}
