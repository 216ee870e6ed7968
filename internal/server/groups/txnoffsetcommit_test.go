package groups_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func runWithTransactions(t *testing.T, f func(*testing.T, *servertest.Harness, *kafkatest.Client)) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		enable := metadata.Change{Set: metadata.Settings{"transactions.enable": "true"}}
		if err := errors.Join(h.Node.Finalize(t.Context(), nil), h.Node.AlterNodes(t.Context(), metadata.AllNodes, enable)); err != nil {
			t.Fatal(err)
		}
		f(t, h, c)
	})
}

// txnCommit returns a non-member's request with offset 7 for partitions of the topic "t".
func txnCommit(version int16, group string, partitions ...int32) *kmsg.TxnOffsetCommitRequest {
	topic := kmsg.TxnOffsetCommitRequestTopic{Topic: "t", TopicID: kafkatest.TopicID("t")}
	for _, p := range partitions {
		topic.Partitions = append(topic.Partitions, kmsg.TxnOffsetCommitRequestTopicPartition{Partition: p, Offset: 7, Metadata: new("m")})
	}
	return &kmsg.TxnOffsetCommitRequest{
		Version: version, TransactionalID: "x", Group: group, ProducerID: 2, ProducerEpoch: 3, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{topic},
	}
}

func wantTxnCodes(c *kafkatest.Client, req *kmsg.TxnOffsetCommitRequest, want ...int16) {
	c.T.Helper()
	var got []int16
	for _, topic := range kafkatest.Ask[*kmsg.TxnOffsetCommitResponse](c, req).Topics {
		for _, p := range topic.Partitions {
			got = append(got, p.ErrorCode)
		}
	}
	if !slices.Equal(got, want) {
		c.T.Errorf("v%d: codes = %v, want %v", req.Version, got, want)
	}
}

// participantOf returns a group's partition of __consumer_offsets.
func participantOf(h *servertest.Harness, group string) txn.Participant {
	topic, _ := h.Node.Topics().ByName(metadata.OffsetsTopic)
	return txn.Participant{Topic: topic.ID, Partition: coordination.PartitionOf(group, len(topic.Partitions))}
}

func commitTransaction(t *testing.T, h *servertest.Harness, group string) {
	t.Helper()
	marker := txn.Marker{ProducerID: 2, Number: fakenode.TransactionNumber, Commit: true}
	if err := h.Coordinator.WriteMarker(t.Context(), participantOf(h, group).Partition, marker); err != nil {
		t.Fatal(err)
	}
}

// A retried request of an old client arrives after all, during the next transaction.
func TestDelayedTxnOffsetCommitDoesNotRewindTheGroup(t *testing.T) {
	runWithTransactions(t, func(t *testing.T, h *servertest.Harness, abandoned *kafkatest.Client) {
		abandoned.WantOpen()
		live := h.Client()
		defer live.Close()
		delayed, next := txnCommit(3, "g", 1), txnCommit(3, "g", 1)
		next.Topics[0].Partitions[0].Offset = 20

		wantTxnCodes(live, next, 0)
		abandoned.Send(delayed)
		abandoned.WantClosed()
		synctest.Wait()
		h.WantLog("connection closed", "may have abandoned")
		commitTransaction(t, h, "g")

		if got := offsetsOf(live, 8, "g", ""); got != `t/1: offset 20, metadata "m"` {
			t.Errorf("offsets = %s, want offset 20", got)
		}
	})
}

func TestTxnOffsetCommitEveryVersion(t *testing.T) {
	runWithTransactions(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := range int16(7) {
			group, unknown := fmt.Sprint("group ", v), map[bool]int16{false: int16(errcode.UnknownTopicOrPartition), true: int16(errcode.UnknownTopicID)}[v == 6]
			req := txnCommit(v, group, -1, 1, 2)
			req.Topics = append(req.Topics, kmsg.TxnOffsetCommitRequestTopic{Topic: "nowhere", TopicID: [16]byte{99}, Partitions: req.Topics[0].Partitions[1:2]})
			wantTxnCodes(c, req, 3, 0, 3, unknown)
			want := txn.Join{Writer: txn.Writer{TransactionalID: "x", Add: v >= 5}, Pair: txn.Pair{ID: 2, Epoch: 3}, Participant: participantOf(h, group)}
			if got := h.Node.Joins; len(got) != int(v)+1 || got[v] != want {
				t.Errorf("v%d: joins = %+v, want one more: %+v", v, got, want)
			}
			if got := offsetsOf(c, 8, group, ""); got != noOffsets {
				t.Errorf("v%d: offsets before the marker = %s, want none", v, got)
			}
			commitTransaction(t, h, group)
			if got := offsetsOf(c, 8, group, ""); got != `t/1: offset 7, metadata "m"` {
				t.Errorf("v%d: offsets after the marker = %s", v, got)
			}
		}
	})
}

func TestTxnOffsetCommitErrors(t *testing.T) {
	runWithTransactions(t, func(_ *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for err, code := range map[error]int16{
			txn.ErrFenced: 47, txn.ErrInvalidState: 48, txn.ErrProducerID: 49, txn.ErrDisabled: 53,
			txn.ErrMarkersPending: 14, txn.ErrFull: 14, coordination.ErrNotCoordinator: 14, raftgroup.ErrStopped: 14,
		} {
			h.Node.JoinErr = err
			wantTxnCodes(c, txnCommit(6, "g", 0, 1), code, code)
		}
		h.Node.JoinErr = nil
		wantTxnCodes(c, txnCommit(6, "", 0), int16(errcode.InvalidGroupID))

		kafkatest.RoundTrip(c, &kmsg.ConsumerGroupHeartbeatRequest{
			Version: 1, Group: "g", MemberID: "a", RebalanceTimeoutMillis: 1000,
			SubscribedTopicNames: []string{"t"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
		})
		for _, x := range []struct {
			group         string
			version, code int16
		}{{"g", 5, 22}, {"g", 6, 113}, {"unknown", 5, 22}, {"unknown", 6, 69}} {
			req := txnCommit(x.version, x.group, 0)
			req.MemberID, req.Generation = "a", 1
			wantTxnCodes(c, req, x.code)
		}
	})
}

func TestTxnOffsetCommitNeedsThreeRights(t *testing.T) {
	runWithTransactions(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		change := func(command metadata.Command) {
			if err := h.Node.Execute(t.Context(), command); err != nil {
				t.Fatal(err)
			}
		}
		change(&metadata.SetACLMode{Mode: acl.Enforce})
		for _, missing := range []struct {
			op       acl.Operation
			resource acl.Resource
			code     int16
		}{{acl.Write, acl.TransactionalID("x"), 53}, {acl.Read, acl.Group("g"), 30}, {acl.Read, acl.Topic("t"), 29}} {
			wantTxnCodes(c, txnCommit(5, "g", 0), missing.code)
			wantTxnCodes(c, txnCommit(6, "g", 0), missing.code)
			h.WantLog("denied by ACLs", missing.resource.String())
			change(&metadata.CreateACLs{ACLs: []acl.ACL{{
				Resource: missing.resource, Pattern: acl.Literal, Principal: acl.Everyone, Host: "*", Operation: missing.op, Permission: acl.Allow,
			}}})
		}
		if len(h.Node.Joins) > 0 {
			t.Errorf("denied requests made the joins %+v", h.Node.Joins)
		}
		wantTxnCodes(c, txnCommit(6, "g", 0), 0)
	})
}

// stableOffsets is offsetsOf with require_stable, for partitions of "t".
func stableOffsets(c *kafkatest.Client, version int16, partitions ...int32) string {
	req := offsetFetch(version, "g", "t", partitions...)
	req.RequireStable = true
	return fetchOffsets(c, req)
}

func TestRequireStable(t *testing.T) {
	runWithTransactions(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		want := func(want string) {
			t.Helper()
			for v := int16(7); v <= 10; v++ {
				if named, all := stableOffsets(c, v, 0, 1), stableOffsets(c, v); named != want || all != want {
					t.Errorf("v%d: named offsets = %s, all = %s; want %s", v, named, all, want)
				}
			}
		}
		kafkatest.Commit(c, 8, "g", 5, 0)
		wantTxnCodes(c, txnCommit(5, "g", 1), 0)
		want(`t/0: offset 5, metadata "note"; t/1: offset -1, UNSTABLE_OFFSET_COMMIT`)
		wantTxnCodes(c, txnCommit(5, "g", 0), 0)
		want("t/0: offset -1, UNSTABLE_OFFSET_COMMIT; t/1: offset -1, UNSTABLE_OFFSET_COMMIT")
		if got := offsetsOf(c, 7, "g", ""); got != `t/0: offset 5, metadata "note"` {
			t.Errorf("without require_stable: offsets = %s", got)
		}
		commitTransaction(t, h, "g")
		want(`t/0: offset 7, metadata "m"; t/1: offset 7, metadata "m"`)

		wantTxnCodes(c, txnCommit(5, "g", 0), 0)
		kafkatest.RoundTrip(c, kafkatest.DeleteTopics(5, "t"))
		if got := stableOffsets(c, 8, 0); got != "t/0: offset -1" {
			t.Errorf("pending offset of a deleted topic = %s, want none", got)
		}
	})
}
