//go:build integration

package e2e

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Every transactional request gets a fatal error that says what to do instead.
func TestTransactionsAreRejected(t *testing.T) {
	t.Parallel()
	rejectsTransactions(t, sharedBroker(t))
}

func TestEveryNodeRejectsTransactions(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	for node := range c.Nodes() {
		rejectsTransactions(t, c.Node(node))
	}
}

// transactionsHint is part of every error message about transactions.
const transactionsHint = "set the cluster setting transactions.enable=true"

func rejectsTransactions(t *testing.T, b *brokerproc.Broker) {
	t.Helper()
	began := time.Now()
	rejectsTransactionalIDs(t, dial(t, b))
	rejectsTransactionalBatches(t, dial(t, b))
	rejectsTransactionAPIs(t, b)

	client := kafkatest.NewFranz(t, kgo.SeedBrokers(b.Addr()), kgo.TransactionalID("payments-1"))
	defer client.Close()
	if _, _, err := client.ProducerID(t.Context()); !errors.Is(err, kerr.UnsupportedVersion) {
		t.Errorf("franz-go with a transactional id: %v", err)
	}
	if took := time.Since(began); took > 10*time.Second {
		// about 50 rejections; one retriable error would take a minute
		tooSlow(t, "all rejections took %v", took)
	}
}

func rejectsTransactionalIDs(t *testing.T, c *rawclient.Client) {
	t.Helper()
	for version := range int16(6) {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.Version = version
		req.TransactionalID = kmsg.StringPtr("payments-1")
		req.TransactionTimeoutMillis = 60_000
		a, err := rawclient.Roundtrip[*kmsg.InitProducerIDResponse](c, req)
		if err != nil {
			t.Fatal(err)
		}
		if a.ErrorCode != codeTransactionalDenied || a.ProducerID != -1 || a.ProducerEpoch != -1 {
			t.Errorf("InitProducerId v%d with a transactional id: %+v, want code 53, id -1, epoch -1", version, a)
		}
	}
	for version := int16(1); version < 7; version++ {
		want, what := int16(codeTransactionalDenied), transactionsHint
		switch { // see docs/reference/apis.md#transactions
		case version > 3:
			want = codeUnsupportedVersion
		case version == 3: // returns a node, which then rejects InitProducerId
			want, what = 0, ""
		}
		if code, text := findCoordinator(t, c, version); code != want || !strings.Contains(text, what) {
			t.Errorf("FindCoordinator v%d of a transaction: code %d text %q", version, code, text)
		}
	}
}

// findCoordinator looks up a transaction coordinator.
func findCoordinator(t *testing.T, c *rawclient.Client, version int16) (code int16, text string) {
	t.Helper()
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorType, req.CoordinatorKey = version, 1, "payments-1"
	req.CoordinatorKeys = []string{"payments-1"}
	a, err := rawclient.Roundtrip[*kmsg.FindCoordinatorResponse](c, req)
	if err != nil {
		t.Fatal(err)
	}
	message := a.ErrorMessage
	code = a.ErrorCode
	if version >= 4 {
		if len(a.Coordinators) != 1 {
			t.Fatalf("FindCoordinator v%d: %d coordinators for one key", version, len(a.Coordinators))
		}
		code, message = a.Coordinators[0].ErrorCode, a.Coordinators[0].ErrorMessage
	}
	if message == nil {
		return code, ""
	}
	return code, *message
}

// At every version with record batches, a transactional ID in the request or the transactional bit
// in a batch causes a rejection.
func rejectsTransactionalBatches(t *testing.T, c *rawclient.Client) {
	t.Helper()
	topic := newTopic(t, c, 1)
	plain := rawclient.Plain([]byte("paid")).Bytes()
	marked := slices.Clone(plain)
	marked[rawclient.FieldAttributes+1] |= rawclient.AttributeTransactional
	rawclient.Seal(marked)
	for version := int16(3); version <= 13; version++ {
		for _, records := range [][]byte{plain, marked} {
			req := rawclient.ProduceRequest(version, topic, 0, records)
			if &records[0] == &plain[0] {
				req.TransactionID = kmsg.StringPtr("payments-1")
			}
			resp, err := rawclient.Roundtrip[*kmsg.ProduceResponse](c, req)
			if err != nil {
				t.Fatal(err)
			}
			a, err := rawclient.ProduceResultOf(resp)
			if err != nil || a.Code != codeTransactionalDenied || version >= 8 && !strings.Contains(a.Text, transactionsHint) {
				t.Errorf("Produce v%d: %+v, %v", version, a, err)
			}
		}
	}
	if _, end, err := c.Offsets(topic, 0); err != nil || end != 0 {
		t.Errorf("end offset = %d, %v, want 0: a transactional batch was stored", end, err)
	}
}

// Transaction-only APIs are not advertised, and a request for one closes the connection.
func rejectsTransactionAPIs(t *testing.T, b *brokerproc.Broker) {
	t.Helper()
	versions, err := rawclient.Roundtrip[*kmsg.ApiVersionsResponse](dial(t, b), kmsg.NewPtrApiVersionsRequest())
	if err != nil {
		t.Fatal(err)
	}
	for _, req := range []kmsg.Request{
		kmsg.NewPtrAddPartitionsToTxnRequest(), kmsg.NewPtrAddOffsetsToTxnRequest(), kmsg.NewPtrEndTxnRequest(), kmsg.NewPtrWriteTxnMarkersRequest(),
		kmsg.NewPtrTxnOffsetCommitRequest(), kmsg.NewPtrDescribeTransactionsRequest(), kmsg.NewPtrListTransactionsRequest(),
	} {
		for _, k := range versions.ApiKeys {
			if k.ApiKey == req.Key() {
				t.Errorf("%T is advertised", req)
			}
		}
		c := dial(t, b)
		if err := c.Send(req); err != nil {
			t.Fatal(err)
		}
		if err := c.AwaitClose(); err != nil {
			t.Errorf("%T: %v", req, err)
		}
	}
}
