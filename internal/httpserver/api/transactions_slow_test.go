//go:build integration || race

package api_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/server/request"
)

// The steps share a cluster of their own, because the first needs one without transactions.
func TestTransactions(t *testing.T) {
	t.Parallel()
	c, ctx := startCluster(t), testContext(t)
	t.Cleanup(c.close)
	has := func(path, want string) {
		t.Helper()
		if got := c.do(t, "GET", path, ""); !strings.Contains(string(got.body), want) {
			t.Errorf("GET %s = %d %s, want %s", path, got.status, got.body, want)
		}
	}
	has("/v1/session", `"transactions":false`)
	c.do(t, "GET", "/v1/transactions", "").wantError(t, http.StatusConflict, "TRANSACTIONS_DISABLED")
	c.enableTransactions(t)
	has("/v1/session", `"transactions":true`)
	has("/v1/transactions", `{"transactions":[],"total":0}`)

	_, err := c.admin.CreateTopic(ctx, 1, 3, nil, "t")
	must(t, err)
	options := func(id string) []kgo.Opt { return []kgo.Opt{kgo.TransactionalID(id), kgo.DefaultProduceTopic("t")} }
	a, b := c.client(t, options("a")...), c.client(t, options("..")...)
	write := func(producer *kgo.Client, value string) {
		must(t, producer.BeginTransaction())
		must(t, producer.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr())
	}
	for _, value := range []string{"aborted0", "committed2", "committed4"} { // each with its offset
		write(a, value)
		must(t, a.EndTransaction(ctx, kgo.TransactionEndTry(strings.HasPrefix(value, "committed"))))
	}
	write(a, "aborted6")
	write(b, "open7")
	must(t, a.EndTransaction(ctx, kgo.TryAbort))
	eventually(t, func() bool {
		return strings.Contains(string(c.do(t, "GET", "/v1/transactions?search=A", "").body), "CompleteAbort")
	})

	t.Run("records", func(t *testing.T) { checkTransactionalRecords(t, c) })
	t.Run("search", func(t *testing.T) { checkTransactionalSearch(t, c) })
	has("/v1/topics/t", `"end_offset":9,"last_stable_offset":7`)
	has("/v1/topics/t/producers", `"transaction_start_offset":7`)
	has("/v1/transactions/-?transactional_id=..", `"topics":[{"topic":"t","partitions":[0]}]`)
	c.do(t, "GET", "/v1/transactions/absent", "").wantError(t, http.StatusNotFound, "TRANSACTIONAL_ID_NOT_FOUND")
	c.do(t, "GET", "/v1/transactions?state=open", "").wantError(t, http.StatusBadRequest, "INVALID_REQUEST")
	id, _, err := b.ProducerID(ctx)
	must(t, err)
	for query, want := range map[string]string{
		"": ".. a", "offset=1": "a", "min_age_ms=0": "..", "min_age_ms=3600000": "", "state=completeabort,empty": "a",
		"state=CompleteAbort&min_age_ms=0": "", fmt.Sprint("producer_id=", id): "..",
	} {
		var list struct {
			Transactions []adminclient.ListedTransaction
		}
		c.do(t, "GET", "/v1/transactions?"+query, "").want(t, http.StatusOK, &list)
		var ids []string
		for _, listed := range list.Transactions {
			if ids = append(ids, listed.ID); (listed.Age != nil) != (listed.ID == "..") {
				t.Errorf("?%s: %+v, want an age only for the open transaction", query, listed)
			}
		}
		if got := strings.Join(ids, " "); got != want {
			t.Errorf("?%s lists %q, want %q", query, got, want)
		}
	}

	c = c.withDial(t, func(ctx context.Context, s *request.Session, address string) (net.Conn, error) {
		if address != request.NodeAddress(1) {
			return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		}
		return c.nodes[0].Dial(ctx, s, address)
	})
	has("/v1/transactions", `"warnings":["list the transactions of node `)
}

// checkTransactionalRecords reads a log in which an aborted record precedes the last stable offset.
func checkTransactionalRecords(t *testing.T, c *cluster) {
	const all = "&isolation_level=read_uncommitted"
	var page struct {
		Records []struct{ Value string }
		More    bool
	}
	for query, want := range map[string]string{
		"from=start": "[{committed2} {committed4}]", "from=-1": "[{committed4}]", "from=5": "[]", "from=8": "[]", "from=end": "[]",
		"from=start" + all: "[{aborted0} {committed2} {committed4} {aborted6} {open7}]", "from=-1" + all: "[{open7}]", "from=8" + all: "[]",
	} {
		c.do(t, "GET", "/v1/topics/t/records?"+query, "").want(t, http.StatusOK, &page)
		if got := fmt.Sprint(page.Records); got != want || page.More {
			t.Errorf("?%s: %s, more = %v; want %s and no more", query, got, page.More, want)
		}
	}
	for path, want := range map[string]int{
		"0/value": 404, "1/value": 404, "2/value": 200, "7/value": 404, "0/value?" + all: 200, "1/value?" + all: 404, "7/value?" + all: 200,
		"2/value?isolation_level=serializable": 400,
	} {
		if got := c.do(t, "GET", "/v1/topics/t/partitions/0/records/"+path, ""); got.status != want {
			t.Errorf("%s: status %d, want %d", path, got.status, want)
		}
	}
}
