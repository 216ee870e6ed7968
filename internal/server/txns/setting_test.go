package txns_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// runDisabled calls f with a server at the latest cluster version that has never had transactions.
func runDisabled(t *testing.T, f func(*testing.T, *servertest.Harness, *kafkatest.Client)) {
	node := fakenode.New()
	node.SetTransactions(false)
	servertest.Run(t, request.Config{}, node, f)
}

var transactionKeys = []int16{24, 25, 26, 28, 65, 66}

func findRequest() *kmsg.FindCoordinatorRequest {
	return &kmsg.FindCoordinatorRequest{Version: 2, CoordinatorType: 1, CoordinatorKey: "x"}
}

// offered returns what ApiVersions says about transactions.
func offered(c *kafkatest.Client) string {
	resp := kafkatest.Ask[*kmsg.ApiVersionsResponse](c, &kmsg.ApiVersionsRequest{Version: 4, ClientSoftwareName: "a", ClientSoftwareVersion: "1"})
	text := fmt.Sprint("epoch ", resp.FinalizedFeaturesEpoch)
	for _, k := range resp.ApiKeys {
		if slices.Contains(transactionKeys, k.ApiKey) {
			text += fmt.Sprintf(", %s v%d-%d", kmsg.NameForKey(k.ApiKey), k.MinVersion, k.MaxVersion)
		}
	}
	for _, f := range resp.SupportedFeatures {
		if f.Name == "transaction.version" {
			text += fmt.Sprintf(", feature supported %d-%d", f.MinVersion, f.MaxVersion)
		}
	}
	for _, f := range resp.FinalizedFeatures {
		if f.Name == "transaction.version" {
			text += fmt.Sprintf(", feature finalized %d-%d", f.MinVersionLevel, f.MaxVersionLevel)
		}
	}
	return text
}

// The APIs stay after the setting is turned off, so that open transactions can end.
func TestApiVersionsFollowTheSetting(t *testing.T) {
	runDisabled(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		with := fmt.Sprint("epoch ", metadata.VersionMin+1,
			", AddPartitionsToTxn v0-3, AddOffsetsToTxn v0-4, EndTxn v0-5, TxnOffsetCommit v0-6",
			", DescribeTransactions v0-0, ListTransactions v0-2, feature supported 2-2, feature finalized 2-2")
		check := func(when, want string, level int16) {
			if got := offered(c); got != want {
				t.Errorf("%s: ApiVersions has %q, want %q", when, got, want)
			}
			for l, code := range map[int16]errcode.Code{level: errcode.None, 2 - level: errcode.InvalidUpdateVersion} {
				updates := []kmsg.UpdateFeaturesRequestFeatureUpdate{{Feature: "transaction.version", MaxVersionLevel: l}}
				wantCodes(t, c, &kmsg.UpdateFeaturesRequest{Version: 2, FeatureUpdates: updates}, code)
			}
		}
		check("never on", fmt.Sprint("epoch ", metadata.VersionMin), 0)
		h.Node.SetTransactions(true)
		check("on", with, 2)
		wantCodes(t, c, findRequest(), errcode.None)
		h.Node.SetTransactions(false)
		check("off again", with, 2)
		wantCodes(t, c, findRequest(), errcode.None)
		wantCodes(t, c, endRequest(5, "x"), errcode.None)
	})
}

func TestAPIsAreUnknownWithoutTransactions(t *testing.T) {
	for _, key := range transactionKeys {
		runDisabled(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			c.Send(kmsg.RequestForKey(key))
			c.WantClosed()
			synctest.Wait()
			h.WantLog("connection closed", "transactions.enable")
		})
	}
}

// A node rejects a transactional ID for good only if it knows that the setting is still off.
func TestRejectionNeedsConfirmedMetadata(t *testing.T) {
	for _, req := range []kmsg.Request{findRequest(), initRequest(5, "x")} {
		runDisabled(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			wantCodes(t, c, req, errcode.TransactionalIDNotAllowed)
			h.Node.RefreshFunc = func() error { return errNoMajority }
			wantCodes(t, c, req, errcode.CoordinatorNotAvailable)
			if wantRequests(t, h); len(h.Node.Created) > 0 {
				t.Errorf("created %+v without transactions", h.Node.Created)
			}
			h.Node.RefreshFunc = func() error { h.Node.SetTransactions(true); return nil }
			wantCodes(t, c, req, errcode.None)
		})
	}
}

// The same holds for the coordinator's rejection after the setting was turned off.
func TestCoordinatorRejectionNeedsConfirmedMetadata(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		wantCodes(t, c, findRequest(), errcode.None)
		h.Transactions.Err = txn.ErrDisabled
		for _, req := range producerRequests(3, "x") {
			h.Node.SetTransactions(false)
			h.Node.RefreshFunc = nil
			wantCodes(t, c, req, errcode.TransactionalIDNotAllowed)
			h.Node.RefreshFunc = func() error { return errNoMajority }
			wantCodes(t, c, req, errcode.CoordinatorLoadInProgress)
			h.Node.RefreshFunc = func() error { h.Node.SetTransactions(true); return nil }
			wantCodes(t, c, req, errcode.CoordinatorLoadInProgress)
		}
	})
}

// A client that was not offered EndTxn would fail in its first transaction.
func TestConnectionWithOutdatedVersionsIsClosed(t *testing.T) {
	runDisabled(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		askedAgain := h.Client()
		defer askedAgain.Close()
		offered(c)
		offered(askedAgain)
		wantCodes(t, c, initRequest(5, "x"), errcode.TransactionalIDNotAllowed)
		h.Node.SetTransactions(true)
		wantCodes(t, c, kmsg.NewPtrInitProducerIDRequest(), errcode.None)
		c.Send(initRequest(5, "x"))
		c.WantClosed()
		wantRequests(t, h)
		synctest.Wait()
		h.WantLog("connection closed", "transactions were enabled")

		offered(askedAgain)
		wantCodes(t, askedAgain, initRequest(5, "x"), errcode.None)
	})
}

func TestFindCoordinatorNamesTheLeaderOfThePartition(t *testing.T) {
	node := fakenode.New()
	node.AddBroker(8, "")
	node.SetTransactions(true)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		h.Node.CreateErr = metadata.ErrInvalidReplication
		wantCodes(t, c, findRequest(), errcode.CoordinatorNotAvailable)
		h.WantLog("failed to create the transaction state topic")
		h.Node.CreateErr = nil
		wantCodes(t, c, findRequest(), errcode.None)

		h.Node.SetLeader(metadata.TransactionsTopic, 'a'%5, 8, 4)
		h.Node.SetLeader(metadata.TransactionsTopic, 'b'%5, -1, 4)
		req := &kmsg.FindCoordinatorRequest{Version: 6, CoordinatorType: 1, CoordinatorKeys: []string{"a", "b", "c"}}
		var got []string
		for _, row := range kafkatest.Ask[*kmsg.FindCoordinatorResponse](c, req).Coordinators {
			got = append(got, fmt.Sprintf("%s: node %d, code %d", row.Key, row.NodeID, row.ErrorCode))
		}
		if want := []string{"a: node 8, code 0", "b: node -1, code 15", "c: node 7, code 0"}; !slices.Equal(got, want) {
			t.Errorf("coordinators = %q, want %q", got, want)
		}
	})
}
