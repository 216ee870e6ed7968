//go:build integration

package e2e

import (
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/browser"
)

func TestConsoleShowsTheChecklist(t *testing.T) {
	const verdict, findings = "#checklist .notice p", "#checklist .findings li > p"
	ask(t, question{
		prepare: func(c *console) {
			c.addUser("operator", "--operation describe,describe-configs --cluster --topic * --group *")
			c.addUser("auditor", "--operation describe --cluster")
			c.addUser("guest")
			c.oncemq("topic", "create", "payments", "--idempotency-keys")
			c.oncemq("topic", "create", "refunds")
			c.oncemq("group", "reset", injected, "--share", "--topic", "payments", "--to", "beginning", "--execute")
			c.oncemq("group", "alter", injected, "--config", "share.delivery.count.limit=5", "--yes")
		},
		steps: func(c *console) {
			c.oncemq("topic", "alter", "payments", "--config", "dedup.missing=store")
			c.logIn("operator", "")
			c.Click("aside a", "Checklist")
			c.shows(verdict, "2 findings. Skipped 1 check.")

			c.Fill("[name=payment_topics]", "payments,refunds"+string(browser.Enter))
			c.shows(findings, "Topic refunds: dedup.by is none", "Topic payments: dedup.missing is store", "Group "+injected+": it has no dead-letter topic")
			c.mentions("#checklist .command", "oncemq topic alter payments --config dedup.missing=reject")
			c.inspect("checklist")

			c.oncemq("topic", "alter", "payments", "--config", "dedup.missing=reject")
			c.Click("#selection button", "Check again")
			c.shows(verdict, "2 findings.")

			c.Fill("[name=skip]", "typo"+string(browser.Enter))
			c.mentions("#checklist .empty", `unknown check "typo"`)
			c.Fill("[name=payment_topics]", "payments")
			c.Fill("[name=exclude_topics]", "refunds")
			c.Fill("[name=skip]", "dead-letters"+string(browser.Enter))
			c.shows("#checklist .notice.good p", "No findings. Skipped 1 check. Skipped 1 topic.")
		},
		others: func(c *console) {
			c.logIn("auditor", "checklist")
			c.mentions("#checklist .notice.warning", "could not be completed")
			c.mentions("#checklist .not-checked", "needs DESCRIBE_CONFIGS on the cluster")
			c.shows("#checklist .badge.good", "OK", "OK")
			c.inspect("checklist-few-rights")

			c.logIn("guest", "checklist")
			c.shows("#checklist .empty p", "This needs DESCRIBE on the cluster.")
		},
	})
}
