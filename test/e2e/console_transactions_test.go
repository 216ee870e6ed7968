//go:build integration

package e2e

import (
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// checkTransactions follows the links from a partition that is held back to its transaction.
func (c *console) checkTransactions() {
	altered, err := c.admin.AlterBrokerConfigs(c.ctx, []kadm.AlterConfig{{Name: "transactions.enable", Value: new("true")}})
	noError(c.t, err)
	noError(c.t, altered[0].Err)
	_, err = c.admin.CreateTopic(c.ctx, 1, 3, nil, "ledger")
	noError(c.t, err)
	producer := newFranz(c.t, c.cluster.Node(0), kgo.TransactionalID(injected), kgo.TransactionTimeout(time.Hour), kgo.DefaultProduceTopic("ledger"))
	for _, value := range []string{"committed", "aborted", "open"} {
		noError(c.t, producer.BeginTransaction())
		noError(c.t, producer.ProduceSync(c.ctx, kgo.StringRecord(value)).FirstErr())
		if value != "open" {
			noError(c.t, producer.EndTransaction(c.ctx, value == "committed"))
		}
	}
	c.visit("topics/ledger/records")
	c.Reload() // the page asks only every 30 s whether the cluster has transactions
	c.shows(column("#records", 5), "committed")
	c.Click("label", "Uncommitted records")
	c.shows(column("#records", 5), "open", "aborted", "committed")
	c.inspect("records-uncommitted")

	c.visit("topics/ledger/partitions")
	c.Click("#partitions a", "stable 4")
	c.Click("#producers a", "from offset 4")
	c.shows(column("#transactions", 1), injected)
	c.shows(column("#transactions", 2), "Ongoing")
	c.Click("#transactions .opener", injected)
	c.shows("#transactions .detail a", "ledger")
	c.inspect("transactions")

	noError(c.t, producer.EndTransaction(c.ctx, kgo.TryCommit))
	c.Click("aside a", "Transactions")
	c.shows(column("#transactions", 2), "CompleteCommit")
	c.checkTransactionalWriters()
	_, err = c.admin.DeleteTopic(c.ctx, "ledger") // later steps list the topics
	noError(c.t, err)
}

// checkTransactionalWriters opens both dialogs that turn on keys, after the writer has committed.
func (c *console) checkTransactionalWriters() {
	const warning = "With idempotency keys, the topic rejects transactional producers. "
	c.visit("topics/ledger/keys")
	c.Click("button", "Turn on keys")
	c.mentions("dialog .notice", warning+"This stops "+injected+".")
	c.inspect("keys-stop-writers")
	c.Click("dialog button", "Close")

	c.visit("topics/ledger/settings?search=dedup.by")
	c.Click(`[aria-label="Edit dedup.by"]`, "")
	c.mentions("dialog .notice", warning+"This stops "+injected+".")
	c.Click("dialog button", "Close")

	c.visit("topics/contents/keys")
	c.Click("button", "Turn on keys")
	c.mentions("dialog .notice", warning+"None of its recent producers")
	c.Click("dialog button", "Close")
}
