package server_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// Some rows of a request are rejected before they are authorized. A client without rights must not
// fill the audit log with them, or have a request that names nothing recorded as a change.
func TestRejectedRowsDoNotFloodTheAuditLog(t *testing.T) {
	const rows, eventsMax = 1000, 101
	unknownIDs, duplicates, unknownTypes := &kmsg.DeleteTopicsRequest{Version: 6}, &kmsg.CreateTopicsRequest{}, &kmsg.AlterConfigsRequest{}
	for i := range rows {
		topic := kmsg.CreateTopicsRequestTopic{Topic: fmt.Sprint("t", i)}
		duplicates.Topics = append(duplicates.Topics, topic, topic)
		unknownIDs.Topics = append(unknownIDs.Topics, kmsg.DeleteTopicsRequestTopic{TopicID: [16]byte{0xff, byte(i), byte(i >> 8)}})
		unknownTypes.Resources = append(unknownTypes.Resources, kmsg.AlterConfigsRequestResource{ResourceName: topic.Topic})
	}
	synctest.Test(t, func(t *testing.T) {
		var events atomic.Int64
		node := fakenode.TwoPartitions()
		h := servertest.Start(t, server.Config{Audit: func(e audit.Event) {
			if e.Kind == audit.Change {
				events.Add(1)
			}
		}}, node)
		defer h.Stop()
		if err := node.Finalize(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		if err := node.Execute(t.Context(), &metadata.SetACLMode{Mode: acl.Enforce}); err != nil {
			t.Fatal(err)
		}
		c := h.Client()
		defer c.Close()
		for _, req := range []kmsg.Request{unknownIDs, duplicates, unknownTypes} {
			elapse(loglimit.Interval) // for a new request.AuditFailuresMax
			kafkatest.Ask[kmsg.Response](c, req)
			synctest.Wait()
			if n := events.Swap(0); n == 0 || n > eventsMax {
				t.Errorf("%T gave %d audit events, want 1 to %d", req, n, eventsMax)
			}
		}
		noPartitions := &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{{Topic: "t"}}}
		for _, req := range []kmsg.Request{noPartitions, &kmsg.CreateTopicsRequest{}, &kmsg.DeleteGroupsRequest{}, &kmsg.AlterUserSCRAMCredentialsRequest{}} {
			kafkatest.Ask[kmsg.Response](c, req)
			synctest.Wait()
			if n := events.Swap(0); n != 0 {
				t.Errorf("%T without rows gave %d audit events, want none", req, n)
			}
		}
	})
}
