package txns_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func describeRequest(ids ...string) kmsg.Request {
	return &kmsg.DescribeTransactionsRequest{TransactionalIDs: ids}
}

// described returns the description of one transactional ID as text.
func described(c *kafkatest.Client, id string) string {
	row := kafkatest.Ask[*kmsg.DescribeTransactionsResponse](c, describeRequest(id)).TransactionStates[0]
	text := fmt.Sprintf("%s %d %s %d/%d %d %d", row.TransactionalID, row.ErrorCode, row.State, row.ProducerID, row.ProducerEpoch, row.TimeoutMillis, row.StartTimestamp)
	for _, t := range row.Topics {
		text += fmt.Sprint(" ", t.Topic, t.Partitions)
	}
	return text
}

// listed returns a ListTransactions response as text.
func listed(c *kafkatest.Client, change func(*kmsg.ListTransactionsRequest)) string {
	req := kmsg.NewPtrListTransactionsRequest()
	req.Version = 2
	change(req)
	resp := kafkatest.Ask[*kmsg.ListTransactionsResponse](c, req)
	text := fmt.Sprint(resp.ErrorCode, resp.UnknownStateFilters)
	for _, row := range resp.TransactionStates {
		text += fmt.Sprintf(" %s:%d:%s", row.TransactionalID, row.ProducerID, row.TransactionState)
	}
	return text
}

func unfiltered(*kmsg.ListTransactionsRequest) {}

func withPattern(pattern string) func(*kmsg.ListTransactionsRequest) {
	return func(r *kmsg.ListTransactionsRequest) { r.TransactionalIDPattern = &pattern }
}

func TestDescribeTransactions(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		h.Transactions.Descriptions = []txn.Description{{
			TransactionalID: "x", Pair: sent, State: txn.StateOngoing, Timeout: time.Minute, Started: 1234,
			Participants: []txn.Participant{participant("u", 0), participant("t", 1), participant("deleted", 0), participant("new", 0), participant("t", 0)},
		}}
		h.Node.RefreshFunc = func() error { h.Node.AddTopic("new", 1); return nil }
		if got, want := described(c, "x"), "x 0 Ongoing 7/3 60000 1234 new[0] t[0 1] u[0]"; got != want {
			t.Errorf("description = %q, want %q", got, want)
		}
		h.Node.RefreshFunc = nil
		wantCodes(t, c, describeRequest("x", "y", "x"), 0, 105, 0)
	})
}

func TestListTransactionsFilters(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		now := time.Now().UnixMilli()
		h.Transactions.Descriptions = []txn.Description{
			{TransactionalID: "a", Pair: txn.Pair{ID: 1}, State: txn.StateOngoing, Started: now - 100},
			{TransactionalID: "ab", Pair: txn.Pair{ID: 2}, State: txn.StateCompleteAbort, Started: now - 101},
		}
		const a, ab = " a:1:Ongoing", " ab:2:CompleteAbort"
		type req = kmsg.ListTransactionsRequest
		for name, x := range map[string]struct {
			change func(*req)
			want   string
		}{
			"none":               {unfiltered, "0 []" + a + ab},
			"v0 has no duration": {func(r *req) { r.Version, r.DurationFilterMillis = 0, 5000 }, "0 []" + a + ab},
			"state":              {func(r *req) { r.StateFilters = []string{"Ongoing", "Dead", "odd", "odd"} }, "0 [odd]" + a},
			"only unknown state": {func(r *req) { r.StateFilters = []string{"ongoing"} }, "0 [ongoing]"},
			"many unknown":       {func(r *req) { r.StateFilters = strings.Split("abcdefghijkl", "") }, "0 [a b c d e f g h i j]"},
			"producer IDs":       {func(r *req) { r.ProducerIDFilters = []int64{9, 8, 2} }, "0 []" + ab},
			"duration":           {func(r *req) { r.DurationFilterMillis = 100 }, "0 []" + ab},
			"all must match":     {func(r *req) { r.DurationFilterMillis, r.ProducerIDFilters = 100, []int64{1} }, "0 []"},
			"empty pattern":      {withPattern(""), "0 []" + a + ab},
			"whole ID":           {withPattern("a|b"), "0 []" + a},
			"longer alternative": {withPattern("a|ab"), "0 []" + a + ab},
			"open quotation":     {withPattern(`\Qab`), "0 []" + ab},
			"invalid pattern":    {withPattern("(a"), "128 []"},
			"long pattern":       {withPattern(strings.Repeat("a", 5000)), "128 []"},
			"costly pattern":     {withPattern("(abcdefghijklmnop){1000}"), "128 []"},
		} {
			if got := listed(c, x.change); got != x.want {
				t.Errorf("%s: listing = %q, want %q", name, got, x.want)
			}
		}
	})
}

func TestListingIsNotSilentlyIncomplete(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		wantCodes(t, c, findRequest(), 0)
		h.Node.SetLeader(metadata.TransactionsTopic, 3, -1, 4)
		wantCodes(t, c, kmsg.NewPtrListTransactionsRequest(), 14)
	})
}

func TestResponsesAreBounded(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		h.Transactions.Descriptions = slices.Repeat([]txn.Description{{TransactionalID: strings.Repeat("x", 30_000), State: txn.StateEmpty}}, 2000)
		wantCodes(t, c, kmsg.NewPtrListTransactionsRequest(), 42)

		d := txn.Description{TransactionalID: "x"}
		for i := range 200 {
			d.Participants = append(d.Participants, txn.Participant{Topic: h.Node.AddTopic(fmt.Sprintf("%03d%0246d", i, 0), 1).ID})
		}
		h.Transactions.Descriptions = []txn.Description{d}
		rows := kafkatest.Ask[*kmsg.DescribeTransactionsResponse](c, describeRequest(slices.Repeat([]string{"x"}, 1000)...)).TransactionStates
		if first, last := rows[0], rows[len(rows)-1]; len(first.Topics) != 200 || last.ErrorCode != 14 || last.TransactionalID != "x" {
			t.Errorf("first row has %d topics, and the last is %+v; want 200 and a retriable error", len(first.Topics), last.ErrorCode)
		}
		wantCodes(t, c, kmsg.NewPtrListTransactionsRequest(), 0) // the turn for large reads is free again
	})
}

func TestClientSeesOnlyWhatItMayDescribe(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		var acls []acl.ACL
		for _, r := range []acl.Resource{acl.TransactionalID("x"), acl.Topic("t")} {
			acls = append(acls, acl.ACL{Resource: r, Pattern: acl.Literal, Principal: acl.Everyone, Host: "*", Operation: acl.Write, Permission: acl.Allow})
		}
		h.Node.Mu.Lock()
		h.Node.Apply(&metadata.SetACLMode{Mode: acl.Enforce})
		h.Node.Apply(&metadata.CreateACLs{ACLs: acls})
		h.Node.Mu.Unlock()
		d := txn.Description{TransactionalID: "x", State: txn.StateOngoing, Participants: []txn.Participant{participant("t", 0), participant("u", 0)}}
		h.Transactions.Descriptions = []txn.Description{d, {TransactionalID: "y", State: txn.StateOngoing}}
		if got, want := listed(c, unfiltered)+"; "+described(c, "x"), "0 [] x:0:Ongoing; x 0 Ongoing 0/0 0 0 t[0]"; got != want {
			t.Errorf("the client sees %q, want %q", got, want)
		}
		wantCodes(t, c, describeRequest("y"), 53)
		h.WantLog("operation denied by ACLs", "DescribeTransactions", "TransactionalId:y")
	})
}
