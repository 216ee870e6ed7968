package admin_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestACLAPIsReturnSecurityDisabled(t *testing.T) {
	servertest.Run(t, request.Config{}, fakenode.New(), func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		for v := range int16(4) {
			var codes []int16
			add := func(code int16, message *string) {
				if codes = append(codes, code); message == nil {
					t.Errorf("v%d: result %d has no message", v, len(codes))
				}
			}
			described := kafkatest.Ask[*kmsg.DescribeACLsResponse](c, &kmsg.DescribeACLsRequest{Version: v})
			add(described.ErrorCode, described.ErrorMessage)
			create := &kmsg.CreateACLsRequest{Version: v, Creations: make([]kmsg.CreateACLsRequestCreation, 2)}
			for _, r := range kafkatest.Ask[*kmsg.CreateACLsResponse](c, create).Results {
				add(r.ErrorCode, r.ErrorMessage)
			}
			remove := &kmsg.DeleteACLsRequest{Version: v, Filters: make([]kmsg.DeleteACLsRequestFilter, 3)}
			for _, r := range kafkatest.Ask[*kmsg.DeleteACLsResponse](c, remove).Results {
				add(r.ErrorCode, r.ErrorMessage)
			}
			if want := slices.Repeat([]int16{kerr.SecurityDisabled.Code}, 1+2+3); !slices.Equal(codes, want) {
				t.Errorf("v%d: codes = %v, want %v", v, codes, want)
			}
		}
	})
}

// aclNode returns a cluster that serves the ACL APIs, and does not enforce ACLs.
func aclNode(t *testing.T) *fakenode.Node {
	node := fakenode.New()
	if err := errors.Join(node.Finalize(t.Context(), nil), node.Execute(t.Context(), &metadata.SetACLMode{Mode: acl.Off})); err != nil {
		t.Fatal(err)
	}
	return node
}

func creation(name string, permission kmsg.ACLPermissionType) kmsg.CreateACLsRequestCreation {
	return kmsg.CreateACLsRequestCreation{
		ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: name, ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Principal: "User:a", Host: "*", Operation: kmsg.ACLOperationRead, PermissionType: permission,
	}
}

// anyACL is the filter that matches all ACLs, or all literal ones in v0.
var anyACL = kmsg.DeleteACLsRequestFilter{ResourceType: 1, ResourcePatternType: 1, Operation: 1, PermissionType: 1}

func TestACLsAreCreatedDescribedAndDeleted(t *testing.T) {
	servertest.Run(t, request.Config{}, aclNode(t), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		const n = 2*metadata.ACLsPerCommandMax + 2
		for v := range int16(4) {
			create := &kmsg.CreateACLsRequest{Version: v, Creations: []kmsg.CreateACLsRequestCreation{creation("", 3), creation("t0", 3)}}
			for i := range n {
				create.Creations = append(create.Creations, creation(fmt.Sprint("t", i/2), kmsg.ACLPermissionType(2+i%2)))
			}
			for i, r := range kafkatest.Ask[*kmsg.CreateACLsResponse](c, create).Results {
				if want := map[int]int16{0: kerr.InvalidRequest.Code}[i]; r.ErrorCode != want {
					t.Fatalf("v%d: creation %d: code = %d, want %d", v, i, r.ErrorCode, want)
				}
			}
			describe := &kmsg.DescribeACLsRequest{Version: v, ResourceType: 1, ResourcePatternType: 1, Operation: 1, PermissionType: 1}
			if found := kafkatest.Ask[*kmsg.DescribeACLsResponse](c, describe).Resources; len(found) != n/2 || len(found[0].ACLs) != 2 {
				t.Errorf("v%d: %d resources, want %d with two ACLs each", v, len(found), n/2)
			}
			one := anyACL
			one.ResourceName = new("t7")
			var got []string
			for _, r := range kafkatest.Ask[*kmsg.DeleteACLsResponse](c, &kmsg.DeleteACLsRequest{Version: v, Filters: []kmsg.DeleteACLsRequestFilter{one, {}, anyACL}}).Results {
				got = append(got, fmt.Sprint(r.ErrorCode, ":", len(r.MatchingACLs)))
			}
			if want := []string{"0:2", "42:0", fmt.Sprint("0:", n)}; !slices.Equal(got, want) || h.Node.Topics().ACLs().Len() != 0 {
				t.Errorf("v%d: codes and matches = %v, want %v and no ACL left", v, got, want)
			}
		}
	})
}
