package api

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

func transactionRoutes() []route {
	return []route{
		{http.MethodGet, "/v1/transactions", []string{"search", "state", "min_age_ms", "producer_id", "offset", "limit"}, withOwnClient(listTransactions)},
		{http.MethodGet, "/v1/transactions/{transactional_id}", []string{"transactional_id"}, withOwnClient(getTransaction)},
	}
}

// transactionLeaders fails if the cluster has never had transactions.
func (c *call) transactionLeaders() (*adminclient.Leaders, error) {
	err := c.admin().CheckTransactions(c.ctx, c.local())
	if errors.Is(err, adminclient.ErrNoTransactions) {
		err = newError(http.StatusConflict, "TRANSACTIONS_DISABLED", "%v", err)
	}
	leaders := c.admin().Leaders(c.api.cfg.Now)
	leaders.SkipLeaderless = true
	return leaders, err
}

func (c *call) transactionFilter() (f adminclient.TransactionFilter, err error) {
	age, ageErr := c.intParam("min_age_ms", -1, 0, math.MaxInt64/int64(time.Millisecond))
	producer, producerErr := c.intParam("producer_id", -1, 0, math.MaxInt64)
	if age >= 0 {
		f.MinAge = new(time.Duration(age) * time.Millisecond)
	}
	if producer >= 0 {
		f.ProducerIDs = []int64{producer}
	}
	if c.query.Has("state") {
		if f.States, err = adminclient.ParseTransactionStates(strings.Split(c.query.Get("state"), ",")); err != nil {
			err = badRequest("%v", err)
		}
	}
	return f, cmp.Or(err, ageErr, producerErr)
}

// listTransactions gets all selected IDs, but ages only for the page.
func listTransactions(c *call) (any, error) {
	p, pageErr := c.page()
	filter, filterErr := c.transactionFilter()
	if err := cmp.Or(pageErr, filterErr); err != nil {
		return nil, err
	}
	leaders, err := c.transactionLeaders()
	if err != nil {
		return nil, err
	}
	var missing adminclient.Failures
	search := strings.ToLower(c.query.Get("search"))
	all := slices.DeleteFunc(leaders.ListTransactions(c.ctx, filter, &missing), func(t adminclient.ListedTransaction) bool {
		return !strings.Contains(strings.ToLower(t.ID), search)
	})
	rows := paged(p, all)
	ctx, cancel := c.partial()
	defer cancel()
	leaders.AddAges(ctx, rows, &missing)
	return struct {
		Transactions []adminclient.ListedTransaction `json:"transactions"`
		Total        int                             `json:"total"`
		Hidden       bool                            `json:"hidden_transactions,omitempty"`
		Warnings     []string                        `json:"warnings,omitempty"`
	}{rows, len(all), missing.Hidden, warnings(missing.Summary())}, nil
}

func getTransaction(c *call) (any, error) {
	id, err := c.name("transactional_id")
	if err != nil {
		return nil, err
	}
	if id == "" || len(id) > txn.IDBytesMax {
		return nil, badRequest("a transactional ID has 1 to %d bytes", txn.IDBytesMax)
	}
	leaders, err := c.transactionLeaders()
	if err != nil {
		return nil, err
	}
	switch described := leaders.DescribeTransactions(c.ctx, id)[id]; {
	case errors.Is(described.Err, adminclient.ErrNoTransactionalID):
		return nil, newError(http.StatusNotFound, kerr.TransactionalIDNotFound.Message, "transactional ID %.200q does not exist", id)
	case described.Err != nil:
		return nil, fmt.Errorf("describe transactional ID %.200q: %w", id, adminclient.Simplify(described.Err))
	default:
		return described.Value, nil
	}
}
