package main

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// shareActions has the command `share-member GROUP [TOPIC]` for tools.txt, because no tool leaves a
// member behind. The member joins the share group with a topic, and leaves it without one.
func shareActions(broker string) map[string]action {
	return map[string]action{"share-member": func(_ context.Context, args []string) ([]string, error) {
		req := &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: args[0], MemberID: "c2hhcmUtZ3JvdXAtdXNlcg", MemberEpoch: -1}
		if len(args) > 1 {
			req.MemberEpoch = 0
			req.SubscribedTopicNames = args[1:]
		}

		conn, err := rawclient.Dial(broker, rawclient.Options{ClientID: "worker", Timeout: commandTimeout})
		if err != nil {
			return nil, err
		}
		defer conn.Close()

		resp, err := rawclient.Roundtrip[*kmsg.ShareGroupHeartbeatResponse](conn, req)
		if err != nil {
			return nil, err
		}
		return nil, kerr.ErrorForCode(resp.ErrorCode)
	}}
}
