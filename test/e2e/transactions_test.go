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
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// A client that wants transactions is told at once that there are none and what to do, whatever it asks first.
func TestTransactionsAreRefusedAtOnce(t *testing.T) { refusesTransactions(t, sharedBroker(t)) }

// whatToDo is in every text about transactions.
const whatToDo = "no transactions: remove transactional.id"

func refusesTransactions(t *testing.T, b *brokerproc.Broker) {
	t.Helper()
	begun := time.Now()
	refusesTransactionalIDs(t, dial(t, b))
	refusesTransactionalBatches(t, dial(t, b))
	refusesTransactionAPIs(t, b)

	client, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()), kgo.TransactionalID("payments-1"))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, _, err := client.ProducerID(t.Context()); !errors.Is(err, kerr.UnsupportedVersion) {
		t.Errorf("franz-go with a transactional id: %v", err)
	}
	if took := time.Since(begun); took > 10*time.Second { // some 50 refusals; one that is retriable takes a minute
		t.Errorf("all refusals together took %v", took)
	}
}

func refusesTransactionalIDs(t *testing.T, c *rawclient.Client) {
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
		want, what := int16(codeTransactionalDenied), whatToDo
		switch { // see docs/compatibility.md
		case version > 3:
			want = codeUnsupportedVersion
		case version == 3: // a node is named, which refuses InitProducerId
			want, what = 0, ""
		}
		if code, text := findCoordinator(t, c, version); code != want || !strings.Contains(text, what) {
			t.Errorf("FindCoordinator v%d of a transaction: code %d text %q", version, code, text)
		}
	}
}

// findCoordinator asks for the coordinator of transactions.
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

// Batches of a transaction are refused by the request's transactional id and by their own bit, at each version that has batches.
func refusesTransactionalBatches(t *testing.T, c *rawclient.Client) {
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
			answer, err := rawclient.Roundtrip[*kmsg.ProduceResponse](c, req)
			if err != nil {
				t.Fatal(err)
			}
			a, err := rawclient.ProduceResultOf(answer)
			if err != nil || a.Code != codeTransactionalDenied || version >= 8 && !strings.Contains(a.Text, whatToDo) {
				t.Errorf("Produce v%d: %+v, %v", version, a, err)
			}
		}
	}
	if _, end, err := c.Offsets(topic, 0); err != nil || end != 0 {
		t.Errorf("something of a transaction is stored: the log ends at %d, %v", end, err)
	}
}

// What only transactions need is not advertised, and whoever asks for it all the same finds the connection closed.
func refusesTransactionAPIs(t *testing.T, b *brokerproc.Broker) {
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
