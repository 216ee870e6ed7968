package server_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// wantConfigured gives n new groups a config in one request, and checks how many of them get it.
func (g *guarded) wantConfigured(prefix string, n, want int) {
	g.t.Helper()
	req := &kmsg.IncrementalAlterConfigsRequest{}
	for i := range n {
		req.Resources = append(req.Resources, kmsg.IncrementalAlterConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig,
			ResourceName: fmt.Sprint(prefix, i),
			Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "consumer.session.timeout.ms", Value: new("50000")}},
		})
	}

	got := 0
	for _, row := range kafkatest.Ask[*kmsg.IncrementalAlterConfigsResponse](g.c, req).Resources {
		switch code := errcode.Code(row.ErrorCode); {
		case code == errcode.None:
			got++
		case code != errcode.InvalidConfig || !strings.Contains(*row.ErrorMessage, "unused groups"):
			g.t.Fatalf("%s: %s: %s, want INVALID_CONFIG with the remedy", row.ResourceName, code.Name(), *row.ErrorMessage)
		}
	}
	if got != want {
		g.t.Errorf("%d of %d groups with the prefix %q have configs, want %d", got, n, prefix, want)
	}
}

func TestSmallHoldersExceedTheLimitOfGroupConfigs(t *testing.T) {
	runGuarded(t, acl.Enforce, func(_ *testing.T, g *guarded) {
		rightsOn := func(prefix string) []acl.ACL {
			rights := allowing(acl.AlterConfigs, acl.Group(prefix))
			rights[0].Pattern = acl.Prefixed
			return rights
		}
		for i := range 9995 {
			g.change(&metadata.AlterGroup{Group: fmt.Sprint("load-old-", i), Change: metadata.Change{Set: metadata.Settings{"a": "b"}}})
		}

		g.change(&metadata.CreateACLs{ACLs: rightsOn("load-")})
		g.wantConfigured("load-", 700, 5)
		g.WantLog("groups with configs", "largest_holder=load* held=9995")
		g.wantConfigured("load-", 5, 5) // these have configs already

		g.change(&metadata.DeleteACLs{ACLs: rightsOn("load-")})
		g.change(&metadata.CreateACLs{ACLs: rightsOn("payments-")})
		g.wantConfigured("payments-", 600, 600)

		g.change(&metadata.SetACLMode{Mode: acl.Off})
		g.wantConfigured("any-", 30, 0)

		g.change(&metadata.SetACLMode{Mode: acl.Enforce})
		g.wantConfigured("payments-new-", 30, 25)
	})
}
