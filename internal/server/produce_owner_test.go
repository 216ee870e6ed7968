package server_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func wantProduceCode(t *testing.T, c *kafkatest.Client, id batch.ProducerID, sequence batch.Sequence, want errcode.Code) {
	t.Helper()
	resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(12, -1, kafkatest.Batch(id, 0, sequence, 1, "x")))
	if got := errcode.Code(resp.Topics[0].Partitions[0].ErrorCode); got != want {
		t.Errorf("producer %#x sequence %d: %s, want %s", id, sequence, got.Name(), want.Name())
	}
}

func TestForeignProducerIDIsDeniedAndAudited(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		alice, bob := s.logIn(as("alice")), s.logIn(as("bob"))
		id := batch.ProducerID(kafkatest.Ask[*kmsg.InitProducerIDResponse](alice, kmsg.NewPtrInitProducerIDRequest()).ProducerID)
		s.wantEvents("login User:alice PLAIN ok", "login User:bob PLAIN ok")
		wantProduceCode(t, bob, id, 0, errcode.ClusterAuthorizationFailed)
		wantProduceCode(t, bob, id+1, 0, errcode.ClusterAuthorizationFailed) // alice's next
		wantProduceCode(t, bob, id, 0, errcode.ClusterAuthorizationFailed)   // a repetition, which is only counted
		if got := metricSums(t, s.Server, "oncemq_acl_denials_"); got != "total 3" {
			t.Errorf("metrics = %s, want 3 denials", got)
		}
		const denial = "denial User:bob Produce producer ID belongs to another principal"
		s.wantEvents(denial, denial)
		wantDenials(t, s.Harness, func(d adminapi.Denial) string {
			return fmt.Sprintf("%s %s %d %s", d.Principal, d.Name, d.Count, d.Reason)
		},
			fmt.Sprintf("User:bob %d 2 producer_id", id), fmt.Sprintf("User:bob %d 1 producer_id", id+1))
		wantProduceCode(t, s.logIn(as("alice")), id, 0, errcode.None)
		wantProduceCode(t, bob, 1<<32, 0, errcode.None) // from before authentication was turned on
		if stored := len(s.Node.At("t", 0).Batches); stored != 2 {
			t.Errorf("the partition got %d batches, want 2", stored)
		}
	})
}

// A node that does not know a block yet neither accepts its batches nor rejects them finally.
func TestUnknownProducerIDBlockWaitsForTheMetadata(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		alice, bob, partition := s.logIn(as("alice")), s.logIn(as("bob")), s.Node.At("t", 0)
		id := batch.ProducerID(s.Node.Topics().NextProducerIDBlock()) << 32
		s.setRefresh(func() error { return errors.New("no quorum") })
		wantProduceCode(t, bob, id, 7, errcode.NotLeaderOrFollower)
		wantProduceCode(t, alice, id, 0, errcode.NotLeaderOrFollower)
		catchUp := func() error {
			_, err := s.Node.ProducerIDFor(t.Context(), security.User("alice"))
			return err
		}
		s.setRefresh(catchUp)
		wantProduceCode(t, bob, id, 0, errcode.ClusterAuthorizationFailed)
		if len(partition.Batches) > 0 || len(partition.Expected) > 0 {
			t.Fatalf("the partition got %d batches and expects %v, want nothing", len(partition.Batches), partition.Expected)
		}
		wantProduceCode(t, alice, id, 1, errcode.None)
		if len(partition.Expected) != 1 || partition.Expected[0].First != 0 {
			t.Errorf("the partition expects %v, want the retry of sequence 0", partition.Expected)
		}
		wantProduceCode(t, alice, id+1<<32, 0, errcode.None) // after another catch-up
	})
}

func TestUnissuedProducerIDIsDeniedOnlyUnderEnforce(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		alice, id := s.logIn(as("alice")), batch.ProducerID(s.Node.Topics().NextProducerIDBlock())<<32
		write := acl.ACL{Resource: acl.Topic("t"), Pattern: acl.Literal, Principal: "User:alice", Host: "*", Operation: acl.Write, Permission: acl.Allow}
		for mode, want := range map[acl.Mode]errcode.Code{acl.Off: errcode.None, acl.Audit: errcode.None, acl.Enforce: errcode.ClusterAuthorizationFailed} {
			err := errors.Join(s.Node.Execute(t.Context(), &metadata.CreateACLs{ACLs: []acl.ACL{write}}),
				s.Node.Execute(t.Context(), &metadata.SetACLMode{Mode: mode}))
			if err != nil {
				t.Fatal(err)
			}
			wantProduceCode(t, alice, id, 0, want)
			wantProduceCode(t, alice, id-1, 0, errcode.None)
		}
	})
}

func TestOnlyANamedSuccessorUsesAnotherPrincipalsProducerID(t *testing.T) {
	successor := acl.ACL{
		Resource: acl.Resource{Type: acl.UserType, Name: "User:alice"}, Pattern: acl.Literal,
		Principal: "User:bob", Host: "*", Operation: acl.CreateTokens, Permission: acl.Allow,
	}
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		alice, bob := s.logIn(as("alice")), s.logIn(as("bob"))
		newID := func(c *kafkatest.Client) batch.ProducerID {
			return batch.ProducerID(kafkatest.Ask[*kmsg.InitProducerIDResponse](c, kmsg.NewPtrInitProducerIDRequest()).ProducerID)
		}
		create := func(change func(*acl.ACL)) {
			a := successor
			change(&a)
			s.Node.Apply(&metadata.CreateACLs{ACLs: []acl.ACL{a}})
		}
		id := newID(alice)
		create(func(a *acl.ACL) { a.Name = "User:carol" })
		create(func(a *acl.ACL) { a.Name = acl.Wildcard })
		create(func(a *acl.ACL) { a.Pattern = acl.Prefixed })
		create(func(a *acl.ACL) { a.Principal = acl.Everyone })
		create(func(a *acl.ACL) { a.Host = "192.0.2.99" })
		create(func(a *acl.ACL) { a.Operation = acl.DescribeTokens })
		wantProduceCode(t, bob, id, 0, errcode.ClusterAuthorizationFailed)

		// The denial is fatal, so a node must not base it on metadata that may lack the ACL.
		s.setRefresh(func() error { return errors.New("no quorum") })
		wantProduceCode(t, bob, id, 0, errcode.NotLeaderOrFollower)
		s.setRefresh(func() error {
			create(func(*acl.ACL) {})
			return nil
		})
		wantProduceCode(t, bob, id, 0, errcode.None)
		wantProduceCode(t, alice, newID(bob), 0, errcode.ClusterAuthorizationFailed)

		create(func(a *acl.ACL) { a.Name, a.Permission = acl.Wildcard, acl.Deny })
		wantProduceCode(t, bob, id, 1, errcode.ClusterAuthorizationFailed)
	})
}
