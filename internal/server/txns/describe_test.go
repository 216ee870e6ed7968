package txns_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func describeRequest(ids ...string) kmsg.Request {
	return &kmsg.DescribeTransactionsRequest{TransactionalIDs: ids}
}

// described returns the description of one transactional ID as text.
func described(c *kafkatest.Client, id string) string {
	row := kafkatest.Ask[*kmsg.DescribeTransactionsResponse](c, describeRequest(id)).TransactionStates[0]
	text := fmt.Sprintf("%s: code %d, %s, producer %d, epoch %d, timeout %d ms, started at %d",
		row.TransactionalID, row.ErrorCode, row.State, row.ProducerID, row.ProducerEpoch, row.TimeoutMillis, row.StartTimestamp)
	for _, t := range row.Topics {
		text += fmt.Sprint(", ", t.Topic, t.Partitions)
	}
	return text
}

// listed returns the error code of a ListTransactions response and what it lists.
func listed(c *kafkatest.Client, change func(*kmsg.ListTransactionsRequest)) string {
	req := kmsg.NewPtrListTransactionsRequest()
	req.Version = 2
	change(req)
	resp := kafkatest.Ask[*kmsg.ListTransactionsResponse](c, req)
	text := errcode.Code(resp.ErrorCode).Name()
	if len(resp.UnknownStateFilters) > 0 {
		text += fmt.Sprint(", unknown states ", resp.UnknownStateFilters)
	}
	for _, row := range resp.TransactionStates {
		text += fmt.Sprintf(", %s (producer %d, %s)", row.TransactionalID, row.ProducerID, row.TransactionState)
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
		const want = "x: code 0, Ongoing, producer 7, epoch 3, timeout 60000 ms, started at 1234, new[0], t[0 1], u[0]"
		if got := described(c, "x"); got != want {
			t.Errorf("description = %q, want %q", got, want)
		}
		h.Node.RefreshFunc = nil
		wantCodes(t, c, describeRequest("x", "y", "x"), errcode.None, errcode.TransactionalIDNotFound, errcode.None)
	})
}

func TestListTransactionsFilters(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		now := time.Now().UnixMilli()
		h.Transactions.Descriptions = []txn.Description{
			{TransactionalID: "a", Pair: txn.Pair{ID: 1}, State: txn.StateOngoing, Started: now - 100},
			{TransactionalID: "ab", Pair: txn.Pair{ID: 2}, State: txn.StateCompleteAbort, Started: now - 101},
		}
		const a, ab = ", a (producer 1, Ongoing)", ", ab (producer 2, CompleteAbort)"
		type req = kmsg.ListTransactionsRequest
		for name, x := range map[string]struct {
			change func(*req)
			want   string
		}{
			"none":               {unfiltered, "NONE" + a + ab},
			"v0 has no duration": {func(r *req) { r.Version, r.DurationFilterMillis = 0, 5000 }, "NONE" + a + ab},
			"state":              {func(r *req) { r.StateFilters = []string{"Ongoing", "Dead", "odd", "odd"} }, "NONE, unknown states [odd]" + a},
			"only unknown state": {func(r *req) { r.StateFilters = []string{"ongoing"} }, "NONE, unknown states [ongoing]"},
			"many unknown":       {func(r *req) { r.StateFilters = strings.Split("abcdefghijkl", "") }, "NONE, unknown states [a b c d e f g h i j]"},
			"producer IDs":       {func(r *req) { r.ProducerIDFilters = []int64{9, 8, 2} }, "NONE" + ab},
			"duration":           {func(r *req) { r.DurationFilterMillis = 100 }, "NONE" + ab},
			"all must match":     {func(r *req) { r.DurationFilterMillis, r.ProducerIDFilters = 100, []int64{1} }, "NONE"},
			"empty pattern":      {withPattern(""), "NONE" + a + ab},
			"whole ID":           {withPattern("a|b"), "NONE" + a},
			"longer alternative": {withPattern("a|ab"), "NONE" + a + ab},
			"open quotation":     {withPattern(`\Qab`), "NONE" + ab},
			"invalid pattern":    {withPattern("(a"), "INVALID_REGULAR_EXPRESSION"},
			"long pattern":       {withPattern(strings.Repeat("a", 5000)), "INVALID_REGULAR_EXPRESSION"},
			"costly pattern":     {withPattern("(abcdefghijklmnop){1000}"), "INVALID_REGULAR_EXPRESSION"},
		} {
			if got := listed(c, x.change); got != x.want {
				t.Errorf("%s: listing = %q, want %q", name, got, x.want)
			}
		}
	})
}

func TestListingIsNotSilentlyIncomplete(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		wantCodes(t, c, findRequest(), errcode.None)
		h.Node.SetLeader(metadata.TransactionsTopic, 3, -1, 4)
		wantCodes(t, c, kmsg.NewPtrListTransactionsRequest(), errcode.CoordinatorLoadInProgress)
	})
}

func TestResponsesAreBounded(t *testing.T) {
	run(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		h.Transactions.Descriptions = slices.Repeat([]txn.Description{{TransactionalID: strings.Repeat("x", 30_000), State: txn.StateEmpty}}, 2000)
		wantCodes(t, c, kmsg.NewPtrListTransactionsRequest(), errcode.InvalidRequest)

		d := txn.Description{TransactionalID: "x"}
		for i := range 200 {
			d.Participants = append(d.Participants, txn.Participant{Topic: h.Node.AddTopic(fmt.Sprintf("%03d%0246d", i, 0), 1).ID})
		}
		h.Transactions.Descriptions = []txn.Description{d}
		rows := kafkatest.Ask[*kmsg.DescribeTransactionsResponse](c, describeRequest(slices.Repeat([]string{"x"}, 1000)...)).TransactionStates
		if first, last := rows[0], rows[len(rows)-1]; len(first.Topics) != 200 || errcode.Code(last.ErrorCode) != errcode.CoordinatorLoadInProgress || last.TransactionalID != "x" {
			t.Errorf("first row has %d topics, and the last is %+v; want 200 and a retriable error", len(first.Topics), last.ErrorCode)
		}
		wantCodes(t, c, kmsg.NewPtrListTransactionsRequest(), errcode.None) // the turn for large reads is free again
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
		const want = "NONE, x (producer 0, Ongoing); x: code 0, Ongoing, producer 0, epoch 0, timeout 0 ms, started at 0, t[0]"
		if got := listed(c, unfiltered) + "; " + described(c, "x"); got != want {
			t.Errorf("the client sees %q, want %q", got, want)
		}
		wantCodes(t, c, describeRequest("y"), errcode.TransactionalIDNotAllowed)
		h.WantLog("operation denied by ACLs", "DescribeTransactions", "TransactionalId:y")

		// The note that IDs are hidden is the same for every filter that could single one out.
		for name, narrow := range map[string]func(*kmsg.ListTransactionsRequest){
			"pattern":     withPattern("z"),
			"producer ID": func(r *kmsg.ListTransactionsRequest) { r.ProducerIDFilters = []int64{7} },
			"duration":    func(r *kmsg.ListTransactionsRequest) { r.DurationFilterMillis = math.MaxInt64 },
		} {
			req := kmsg.NewPtrListTransactionsRequest()
			req.Version = 2
			narrow(req)
			wire.SetHidden(&req.UnknownTags)
			if resp := kafkatest.Ask[*kmsg.ListTransactionsResponse](c, req); len(resp.TransactionStates) > 0 || !wire.HasHidden(&resp.UnknownTags) {
				t.Errorf("with a %s that matches nothing: %+v, want only the note", name, resp)
			}
		}
	})
}
