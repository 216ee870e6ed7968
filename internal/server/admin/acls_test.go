package admin_test

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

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
