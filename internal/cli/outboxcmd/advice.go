package outboxcmd

import (
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/outbox/store"
)

// advice returns the lines that tell an operator what to do. The statements have placeholders
// instead of the rows' names, which an application has chosen, so that they are safe to paste.
func advice(table store.Table, list []topicStatus) (lines []string) {
	const row = "WHERE topic = 'TOPIC' AND idempotency_key = 'KEY' AND outcome <> 'sent';"
	const pending = "outcome = NULL, detail = NULL, done_at = NULL"
	add := func(text, statement string) { lines = append(lines, "", text, "  "+statement) }

	var total store.TopicStatus
	for _, s := range list {
		total.Conflict += s.Conflict
		total.Rejected += s.Rejected
		total.Unknown += s.Unknown
	}

	if total.Conflict > 0 {
		add("conflict: Compare the row with the stored record, whose offset is in `oncemq key get TOPIC KEY`. "+
			"If the row is another payment, give it the new idempotency key from the table above. `oncemq key resend` uses "+
			"the same one, so the payment is stored once even if both are done:",
			fmt.Sprintf("UPDATE %s SET idempotency_key = 'NEW', %s %s", table.Outbox(), pending, row))
	}
	if total.Rejected > 0 {
		add("rejected: Correct the row or the topic's settings, and then send the row again:",
			fmt.Sprintf("UPDATE %s SET %s %s", table.Outbox(), pending, row))
	}
	if total.Unknown > 0 {
		add("unknown: Search the topic with `oncemq consume TOPIC -e --header idempotency-key=KEY`, using the topic's dedup.header "+
			"as the name, and ask the receiver. If neither has the record, send the row again:",
			fmt.Sprintf("UPDATE %s SET first_sent_at = NULL, %s %s", table.Outbox(), pending, row))
		add("If the topic has the record of an unknown row:", fmt.Sprintf("UPDATE %s SET outcome = 'sent', detail = NULL %s", table.Outbox(), row))
	}
	if total.Failed() > 0 {
		add("To dismiss a row without sending it:", fmt.Sprintf("DELETE FROM %s %s", table.Outbox(), row))
	}

	for _, s := range list {
		if s.MissingSince != nil {
			add(fmt.Sprintf("Topic %q may lack rows that were sent since %s and have been deleted. "+
				"Insert those again that neither the topic nor the receiver has, or accept their loss. Then confirm that:", s.Topic, s.MissingSince.UTC().Format(time.RFC3339)),
				fmt.Sprintf("UPDATE %s SET missing_since = NULL WHERE topic = 'TOPIC';", table.Topics()))
		}
	}
	return lines
}
