package txns_test

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

var (
	errNoMajority = errors.New("no majority")
	// sent is the pair in all requests.
	sent = txn.Pair{ID: 7, Epoch: 3}
)

// run calls f with a server that has transactions, and the topics t (two partitions) and u (one).
func run(t *testing.T, f func(*testing.T, *servertest.Harness, *kafkatest.Client)) {
	node := fakenode.New()
	node.AddTopic("t", 2)
	node.AddTopic("u", 1)
	node.SetTransactions(true)
	servertest.Run(t, request.Config{}, node, f)
}

func initRequest(version int16, id string) *kmsg.InitProducerIDRequest {
	return &kmsg.InitProducerIDRequest{Version: version, TransactionalID: &id, TransactionTimeoutMillis: 1500, ProducerID: 7, ProducerEpoch: 3}
}

// addRequest takes partitions as TOPIC/INDEX.
func addRequest(version int16, id string, partitions ...string) *kmsg.AddPartitionsToTxnRequest {
	req := &kmsg.AddPartitionsToTxnRequest{Version: version, TransactionalID: id, ProducerID: 7, ProducerEpoch: 3}
	for _, p := range partitions {
		topic, index := "", int32(0)
		fmt.Sscan(strings.Replace(p, "/", " ", 1), &topic, &index)
		if len(req.Topics) == 0 || req.Topics[len(req.Topics)-1].Topic != topic {
			req.Topics = append(req.Topics, kmsg.AddPartitionsToTxnRequestTopic{Topic: topic})
		}
		last := &req.Topics[len(req.Topics)-1]
		last.Partitions = append(last.Partitions, index)
	}
	return req
}

func addOffsetsRequest(version int16, id string) *kmsg.AddOffsetsToTxnRequest {
	return &kmsg.AddOffsetsToTxnRequest{Version: version, TransactionalID: id, ProducerID: 7, ProducerEpoch: 3, Group: "g"}
}

func endRequest(version int16, id string) *kmsg.EndTxnRequest {
	return &kmsg.EndTxnRequest{Version: version, TransactionalID: id, ProducerID: 7, ProducerEpoch: 3, Commit: true}
}

// producerRequests returns a request of each API that changes a transactional ID.
func producerRequests(version int16, id string) []kmsg.Request {
	return []kmsg.Request{initRequest(version, id), addRequest(version, id, "t/0"), addOffsetsRequest(version, id), endRequest(version, id)}
}

// wantCodes sends a request, and checks the error codes of its response.
func wantCodes(t *testing.T, c *kafkatest.Client, req kmsg.Request, want ...errcode.Code) {
	t.Helper()
	var got []errcode.Code
	switch resp := kafkatest.RoundTrip(c, req).(type) {
	case *kmsg.AddPartitionsToTxnResponse:
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				got = append(got, errcode.Code(p.ErrorCode))
			}
		}
	case *kmsg.DescribeTransactionsResponse:
		for _, row := range resp.TransactionStates {
			got = append(got, errcode.Code(row.ErrorCode))
		}
	default:
		got = append(got, errcode.Code(reflect.ValueOf(resp).Elem().FieldByName("ErrorCode").Int()))
	}
	if !slices.Equal(got, want) {
		t.Errorf("%.200s: codes = %v, want %v", fmt.Sprintf("%T%+v", req, req), got, want)
	}
}

// wantRequests checks and forgets what has reached the coordinator.
func wantRequests(t *testing.T, h *servertest.Harness, want ...any) {
	t.Helper()
	if got := h.Transactions.Requests; !reflect.DeepEqual(got, want) {
		t.Errorf("the coordinator got %+v, want %+v", got, want)
	}
	h.Transactions.Requests = nil
}

func participant(topic string, index int32) txn.Participant {
	return txn.Participant{Topic: kafkatest.TopicID(topic), Partition: index}
}

func added(participants ...txn.Participant) txn.Add {
	return txn.Add{TransactionalID: "x", Pair: sent, Participants: participants, Connection: 1}
}

func TestInitProducerID(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		h.Transactions.Pair = txn.Pair{ID: 8, Epoch: 4}
		for v := range int16(6) {
			resp := kafkatest.Ask[*kmsg.InitProducerIDResponse](c, initRequest(v, "x"))
			if resp.ErrorCode != 0 || resp.ProducerID != 8 || resp.ProducerEpoch != 4 || h.Transactions.Principal != security.Anonymous {
				t.Errorf("v%d: %+v for principal %q", v, resp, h.Transactions.Principal)
			}
			want := txn.Init{TransactionalID: "x", Pair: sent, Timeout: 1500 * time.Millisecond, Connection: 1}
			if v < 3 {
				want.Pair = txn.NoPair
			}
			wantRequests(t, h, want)
		}
		half := initRequest(5, "x")
		half.ProducerEpoch = -1
		wantCodes(t, c, half, errcode.InvalidRequest)
		wantRequests(t, h)

		h.Transactions.Err = txn.ErrTimeout
		if resp := kafkatest.Ask[*kmsg.InitProducerIDResponse](c, initRequest(5, "x")); resp.ProducerID != -1 || resp.ProducerEpoch != -1 {
			t.Errorf("rejection = %+v, want no pair", resp)
		}
		if h.Node.Refreshes != 0 {
			t.Errorf("the metadata was confirmed %d times, want never", h.Node.Refreshes)
		}
	})
}

func TestAddPartitionsAddsAllOrNone(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		kafkatest.FindCoordinator(c, 4, "g")
		for v := range int16(4) {
			wantCodes(t, c, addRequest(v, "x", "t/1", "t/0", "u/0"), errcode.None, errcode.None, errcode.None)
			wantRequests(t, h, added(participant("t", 1), participant("t", 0), participant("u", 0)))
			wantCodes(t, c, addRequest(v, "x", "t/0", "missing/0"), errcode.OperationNotAttempted, errcode.UnknownTopicOrPartition)
			wantCodes(t, c, addRequest(v, "x", "t/2", "t/1", "t/-1"), errcode.UnknownTopicOrPartition, errcode.OperationNotAttempted, errcode.UnknownTopicOrPartition)
			wantCodes(t, c, addRequest(v, "x", metadata.OffsetsTopic+"/0", "t/0"), errcode.TopicAuthorizationFailed, errcode.OperationNotAttempted)
			wantCodes(t, c, addRequest(v, "x"))
			wantRequests(t, h)
		}
	})
}

func TestAddPartitionsOnStaleMetadata(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		h.Node.RefreshFunc = func() error { return errNoMajority }
		wantCodes(t, c, addRequest(3, "x", "t/0", "new/0"), errcode.CoordinatorLoadInProgress, errcode.CoordinatorLoadInProgress)
		wantCodes(t, c, addRequest(3, "x", "u/1"), errcode.CoordinatorLoadInProgress)
		// Without a lease, t may have been deleted and created again.
		h.Node.LeaseExpired.Store(true)
		wantCodes(t, c, addRequest(3, "x", "t/0"), errcode.CoordinatorLoadInProgress)
		wantCodes(t, c, addOffsetsRequest(3, "x"), errcode.CoordinatorLoadInProgress)
		wantRequests(t, h)

		h.Node.LeaseExpired.Store(false)
		h.Node.RefreshFunc = func() error { h.Node.AddTopic("new", 1); return nil }
		wantCodes(t, c, addRequest(3, "x", "new/0"), errcode.None)
		u, _ := h.Node.Topics().ByName("u")
		h.Node.RefreshFunc = func() error { return h.Node.AddPartitions(t.Context(), u, 2, [][]int32{{fakenode.ID}}, false) }
		wantCodes(t, c, addRequest(3, "x", "u/1"), errcode.None)
		wantRequests(t, h, added(participant("new", 0)), added(participant("u", 1)))
	})
}

func TestAddOffsetsAddsThePartitionOfTheGroup(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		h.Node.CreateErr = metadata.ErrInvalidReplication
		wantCodes(t, c, addOffsetsRequest(4, "x"), errcode.CoordinatorNotAvailable)
		h.Node.CreateErr = nil
		for v := range int16(5) {
			wantCodes(t, c, addOffsetsRequest(v, "x"), errcode.None)
			wantRequests(t, h, added(participant(metadata.OffsetsTopic, 'g'%5)))
		}
	})
}

func TestEndTxnRaisesTheEpochFromV5(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		h.Transactions.Pair = txn.Pair{ID: 8, Epoch: 4}
		for v := range int16(6) {
			req := endRequest(v, "x")
			req.Commit = v%2 == 1
			resp := kafkatest.Ask[*kmsg.EndTxnResponse](c, req)
			if resp.ErrorCode != 0 || v == 5 && (resp.ProducerID != 8 || resp.ProducerEpoch != 4) {
				t.Errorf("v%d: %+v", v, resp)
			}
			wantRequests(t, h, txn.End{TransactionalID: "x", Pair: sent, Commit: req.Commit, RaiseEpoch: v == 5, Connection: 1})
		}
	})
}

func TestEndTxnClosesAnAbandonedConnection(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		c.WantOpen()
		second := h.Client()
		defer second.Close()
		h.Transactions.Err = fmt.Errorf("end: %w", txn.ErrAbandonedConnection)
		second.Send(endRequest(3, "x"))
		second.WantClosed()
		wantRequests(t, h, txn.End{TransactionalID: "x", Pair: sent, Commit: true, Connection: 2})
		synctest.Wait()
		h.WantLog("connection closed", "may have abandoned")
	})
}

func TestEveryProducerRequestClosesAnAbandonedConnection(t *testing.T) {
	run(t, func(_ *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
		h.Transactions.Err = txn.ErrAbandonedConnection
		for _, req := range producerRequests(3, "x") {
			c := h.Client()
			c.Send(req)
			c.WantClosed()
			c.Close()
			synctest.Wait()
			h.WantLog("connection closed", "may have abandoned")
		}
	})
}

func TestEmptyTransactionalIDIsInvalid(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, req := range append(producerRequests(3, ""), describeRequest("")) {
			wantCodes(t, c, req, errcode.InvalidRequest)
		}
		wantRequests(t, h)
	})
}

// Only the errors of package txn are fatal.
func TestCoordinatorErrors(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for err, code := range map[error]errcode.Code{
			txn.ErrProducerID:              errcode.InvalidProducerIDMapping,
			txn.ErrInvalidState:            errcode.InvalidTxnState,
			txn.ErrTimeout:                 errcode.InvalidTransactionTimeout,
			txn.ErrTooManyParticipants:     errcode.InvalidTxnState,
			txn.ErrMarkersPending:          errcode.CoordinatorLoadInProgress,
			txn.ErrFull:                    errcode.CoordinatorNotAvailable,
			coordination.ErrLoading:        errcode.CoordinatorLoadInProgress,
			coordination.ErrNotCoordinator: errcode.NotCoordinator,
			coordination.ErrDiskFull:       errcode.CoordinatorNotAvailable,
			raftgroup.ErrStopped:           errcode.CoordinatorNotAvailable,
			raftgroup.ErrLeadershipLost:    errcode.CoordinatorNotAvailable,
			errNoMajority:                  errcode.CoordinatorNotAvailable,
		} {
			h.Transactions.Err = fmt.Errorf("wrapped: %w", err)
			for _, req := range append(producerRequests(3, "x"), describeRequest("x"), kmsg.NewPtrListTransactionsRequest()) {
				wantCodes(t, c, req, code)
			}
		}
	})
}

func TestFencedCodeDependsOnTheVersion(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		h.Transactions.Err = txn.ErrFenced
		const badEpoch, fenced = errcode.InvalidProducerEpoch, errcode.ProducerFenced
		for v, codes := range map[int16][]errcode.Code{
			// InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn, EndTxn
			1: {badEpoch, badEpoch, badEpoch, badEpoch},
			2: {badEpoch, fenced, fenced, fenced},
			3: {badEpoch, fenced, fenced, fenced},
		} {
			for i, req := range producerRequests(v, "x") {
				wantCodes(t, c, req, codes[i])
			}
		}
		wantCodes(t, c, initRequest(4, "x"), errcode.ProducerFenced)
	})
}

func TestStalledCoordinatorGivesARetriableError(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		h.Transactions.Stalled = true
		for _, req := range append(producerRequests(3, "x"), describeRequest("x"), kmsg.NewPtrListTransactionsRequest()) {
			start := time.Now()
			wantCodes(t, c, req, errcode.CoordinatorNotAvailable)
			if waited := time.Since(start); waited >= 30*time.Second {
				t.Errorf("%T waited for %v, longer than clients do", req, waited)
			}
		}
	})
}
