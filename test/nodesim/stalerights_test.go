//go:build integration

package nodesim

import (
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func (c *cluster) viewOf(id nodeID) *metadata.View {
	return c.machines[id].process.Load().broker.Load().Node.Topics()
}

// An operator who has lost the right, or whose user is deleted, changes nothing through a node that
// learns of it only while the request waits there.
func TestRevokedOperatorChangesNothingThroughAStaleNode(t *testing.T) {
	t.Parallel()
	right := allow(security.User("former"), acl.All, acl.Cluster)
	changes := []struct {
		request kmsg.Request
		applied func(*metadata.View) bool
	}{
		{&kmsg.CreateACLsRequest{Version: 3, Creations: []kmsg.CreateACLsRequestCreation{{
			ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: securedTopic, ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Principal: "User:former", Host: "*", Operation: kmsg.ACLOperationRead, PermissionType: kmsg.ACLPermissionTypeAllow,
		}}}, func(v *metadata.View) bool {
			return v.ACLs().Allowed(acl.Client{Principal: right.Principal}, acl.Topic(securedTopic)).Has(acl.Read)
		}},
		{kafkatest.SetPassword("spare", "spare", scram.SHA256), func(v *metadata.View) bool { return v.Users().ByName("spare") != nil }},
		{&kmsg.AlterClientQuotasRequest{Entries: []kmsg.AlterClientQuotasRequestEntry{{
			Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user", Name: new("other")}},
			Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: "producer_byte_rate", Value: 1}},
		}}}, func(v *metadata.View) bool { return v.Quotas() != nil }},
		{&kmsg.CreateTopicsRequest{Version: 7, TimeoutMillis: 10_000, Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "spare", NumPartitions: 1, ReplicationFactor: 1}}},
			func(v *metadata.View) bool { _, ok := v.ByName("spare"); return ok }},
		{&wire.AdminRequest{TimeoutMillis: 10_000, Operation: string(adminapi.SetACLMode), Arguments: []byte(`{"mode":"off"}`)},
			func(v *metadata.View) bool { return v.ACLMode() != acl.Enforce }},
	}
	deleteACL := &metadata.DeleteACLs{ACLs: []acl.ACL{right}}
	deleteUser := &metadata.AlterUser{Name: "former", Delete: []scram.Mechanism{scram.SHA256}}
	runScenario(t, "isolated", func(s *scenario) {
		s.create(forever, 1)
		s.secure("former")
		// sendAll sends all changes at once to the victim, after calling between.
		sendAll := func(between func()) {
			var clients []*user
			for range changes {
				u := s.user(s.t, "former")
				u.ask(s.victim, &kmsg.ApiVersionsRequest{}) // logs in
				clients = append(clients, u)
			}
			between()
			var sending sync.WaitGroup
			for i, u := range clients {
				sending.Go(func() { u.ask(s.victim, changes[i].request) })
			}
			sending.Wait()
			pause(4 * time.Second)
		}
		grant := func() {
			s.change(&metadata.CreateACLs{ACLs: []acl.ACL{right}})
			pause(time.Second)
		}
		for _, x := range []struct {
			revoke metadata.Command
			outage time.Duration // a confirmation waits for 2 s
		}{{deleteACL, time.Second}, {deleteACL, 3 * time.Second}, {deleteUser, time.Second}} {
			grant()
			sendAll(func() {
				heal := s.breakLinks(linkFault{cut: true}, linksOf(s.victim))
				s.change(x.revoke)
				time.AfterFunc(x.outage, heal)
			})
			for _, change := range changes {
				if change.applied(s.viewOf(s.leader)) {
					s.t.Fatalf("%T took effect after %T, with an outage of %v", change.request, x.revoke, x.outage)
				}
			}
		}
		s.secure("former")
		sendAll(func() {})
		for _, change := range changes {
			if !change.applied(s.viewOf(s.leader)) {
				s.t.Errorf("%T had no effect although it is allowed", change.request)
			}
		}
	})
}
