//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/testutil/escapetest"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

// advised returns the last group of a pattern in the output of `status`, with its placeholders
// replaced. Those come in pairs of name and value.
func (s *shop) advised(status, pattern string, placeholders ...string) string {
	s.t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(status)
	if match == nil {
		s.t.Fatalf("want %s in:\n%s", pattern, status)
	}
	return strings.NewReplacer(placeholders...).Replace(match[len(match)-1])
}

var newKey = regexp.MustCompile(`resent-[0-9a-f]+`)

// runAdvisedSQL gives psql the statement below the line that begins with a text. It must change one
// row.
func (s *shop) runAdvisedSQL(status, text, topic, key string) {
	s.t.Helper()
	s.save("advice.sql", s.advised(status, "(?m)^"+text+".*\n(.*)", "TOPIC", topic, "KEY", key, "NEW", newKey.FindString(status)))
	if out := s.expect(0, "cat advice.sql"+intoPsql); out != "UPDATE 1\n" && out != "DELETE 1\n" {
		s.t.Fatalf("the advice %q gave %q, want one changed row", text, out)
	}
}

func TestOutboxStatusAdviceResolvesFailedRows(t *testing.T) {
	t.Parallel()
	s := openShop(plainWorkstation(t, sharedBroker(t).Addr()), pgtest.Database(t))
	s.createNamedOutbox(`Shop.out "box" \`)
	const command = `oncemq outbox status --table "$TABLE"`
	topic := freshName()
	s.expect(0, "oncemq topic create -p 1 --idempotency-keys --config max.message.bytes=2000 "+topic)

	relay := s.startRelay(`--table "$TABLE"`)
	s.pay(topic, "taken", "stored")
	s.awaitRows("taken=sent stored=sent")
	s.exec(`DELETE FROM @outbox`)
	s.exec(`INSERT INTO @outbox (topic, idempotency_key, key, value, first_sent_at) VALUES
		($1, 'taken', 'customer', 'other', NULL), ($1, 'large', 'customer', repeat('x', 3000), NULL),
		($1, 'lost', 'customer', 'lost', now() - interval '1 year'), ($1, 'stored', 'customer', 'stored', now() - interval '1 year')`, topic)
	s.awaitRows("taken=conflict large=rejected lost=unknown stored=unknown")

	relay.awaitLog("rows need an operator")
	series := func(name, outcome string) string { return fmt.Sprintf(`%s{outcome=%q,topic=%q}`, name, outcome, topic) }
	relay.awaitMetrics(map[string]float64{
		series("failed_rows", "conflict"): 1, series("failed_rows", "rejected"): 1, series("failed_rows", "unknown"): 2,
		series("rows_total", "conflict"): 1, series("rows_total", "rejected"): 1, series("rows_total", "unknown"): 2,
		series("rows_total", "sent"): 2,
	})
	s.expect(exitFailure, command+" --json", `"conflict":1,"rejected":1,"unknown":2,`, `"healthy":false,"problems":["4 rows failed"]`,
		`{"idempotency_key":"large","outcome":"rejected","detail":"the row is larger than the topic's max.message.bytes=2000"}`)
	status := s.expect(exitFailure, command, "4 rows failed", "the outbox has a problem in 1 topic")

	s.expect(0, s.advised(status, "(?m)^conflict: .*?`(.*?)`", "TOPIC", topic, "KEY", "taken"), "OFFSET", "\n0          0  ")

	// An operator follows this remedy and that of `key conflicts`, and the payment is stored once.
	position := s.advised(s.expect(0, "oncemq key conflicts --json "+topic), `"position":(\d+)`)
	resent := newKey.FindString(s.expect(0, "oncemq key resend --force --json "+topic+" "+position))
	s.expect(exitFailure, command+" --json", `"new_idempotency_key":"`+resent+`"`)
	s.runAdvisedSQL(status, "conflict: ", topic, "taken")
	s.awaitRows(resent + "=sent large=rejected lost=unknown stored=unknown")

	s.exec(`UPDATE @outbox SET value = 'small' WHERE idempotency_key = 'large'`)
	s.runAdvisedSQL(status, "rejected: ", topic, "large")
	s.awaitRows(resent + "=sent large=sent lost=unknown stored=unknown")

	for key, want := range map[string]string{"stored": "stored\n", "lost": ""} {
		search := s.advised(status, "(?m)^unknown: .*?`(oncemq consume .*?)`", "TOPIC", topic, "KEY", key)
		if got := s.expect(0, search+" 2>/dev/null"); got != want {
			t.Errorf("%s printed %q, want %q", search, got, want)
		}
	}
	s.runAdvisedSQL(status, "unknown: ", topic, "lost")
	s.runAdvisedSQL(status, "If the topic has", topic, "stored")
	s.awaitRows(resent + "=sent large=sent lost=sent stored=sent")

	s.exec(`UPDATE @outbox SET outcome = 'unknown' WHERE idempotency_key = 'stored'`)
	s.runAdvisedSQL(status, "To dismiss", topic, "stored")
	s.awaitRows(resent + "=sent large=sent lost=sent")

	s.expect(0, command, "ok")
	s.wantRecords(topic, "taken stored other small lost")
}

func TestOutboxStatusAdviceResolvesTopicFaults(t *testing.T) {
	t.Parallel()
	s := newShop(t, sharedBroker(t).Addr())
	missing, plain, scoped := freshName(), freshName(), freshName()
	s.expect(0, "oncemq topic create -p 1 "+plain)
	s.expect(0, "oncemq topic create -p 1 --config dedup.by=header --config dedup.scope=partition "+scoped)
	s.pay(missing, "a")
	s.pay(plain, "b")
	s.pay(scoped, "c")

	relay := s.startRelay("")
	var remedies []string
	for _, topic := range []string{missing, plain, scoped} {
		remedies = append(remedies, s.awaitOutput("oncemq outbox status", "(?m)^"+topic+" .*`(oncemq topic .*)`"))
	}
	fault := fmt.Sprintf("topic_fault{topic=%q}", missing)
	pending := fmt.Sprintf("pending_rows{topic=%q}", missing)
	relay.awaitMetrics(map[string]float64{fault: 1, pending: 1, fmt.Sprintf(`rows_total{outcome="sent",topic=%q}`, missing): 0})
	s.wantRows("a=new b=new c=new")

	s.expect(0, strings.Join(remedies, " && "))
	s.awaitRows("a=sent b=sent c=sent")
	relay.awaitMetrics(map[string]float64{fault: 0, pending: 0})
}

func TestOutboxStatusFailsForOverdueRows(t *testing.T) {
	t.Parallel()
	s := newShop(t, sharedBroker(t).Addr())
	s.expect(0, "oncemq outbox status", "The outbox has no rows to send.")
	if out := s.expect(0, "oncemq outbox status --json"); out != "" {
		t.Errorf("JSON of an empty outbox = %q, want no line", out)
	}

	topic := freshName()
	s.pay(topic, "a", "b")
	s.exec(`UPDATE @outbox SET created_at = now() - interval '1 hour' WHERE idempotency_key = 'a'`)
	s.expect(exitFailure, "oncemq outbox status", "a row is overdue; no relay serves the topic", " 1h")

	relay := s.startRelay("")
	scrape := relay.awaitMetrics(map[string]float64{"database_up": 1, fmt.Sprintf("pending_rows{topic=%q}", topic): 2})
	if age, _ := scrape.Sum("oncemq_outbox_oldest_pending_age_seconds"); age < 3600 || age > 7200 {
		t.Errorf("age of the oldest row = %v s, want about an hour", age)
	}

	s.expect(exitFailure, "oncemq outbox status --json", `"pending":2,"oldest_pending_ms":3`, `"problems":["a row is overdue","the topic does not exist`)
	s.expect(exitFailure, "oncemq outbox status --max-age 2h --json", `"healthy":false,"problems":["the topic does not exist`)

	s.expect(0, "oncemq topic create -p 1 --idempotency-keys "+topic)
	s.awaitRows("a=sent b=sent")
	s.expect(0, "oncemq outbox status --json", `"pending":0,"oldest_pending_ms":0,`, `"healthy":true`, fmt.Sprintf(":%d:", relay.pid()))

	// A relay that stops gives up its leases, and nobody would notice a loss in the topic.
	relay.stop()
	if out := s.expect(exitFailure, "oncemq outbox status --json", "no relay serves the topic"); strings.Contains(out, `"relay"`) {
		t.Errorf("status after the relay has stopped = %s, want no relay", out)
	}
}

func TestOutboxNamesInRowsStayText(t *testing.T) {
	t.Parallel()
	s := newShop(t, sharedBroker(t).Addr())
	hostile := strings.ToValidUTF8(escapetest.Hostile, "") // PostgreSQL rejects the rest
	topic := freshName()
	s.expect(0, "oncemq topic create -p 1 --idempotency-keys --config max.message.bytes=2000 "+topic)

	s.pay(hostile, "a")
	s.pay(escape.Name(hostile), "b") // must not get the same label
	s.pay("", "c")
	s.exec(`INSERT INTO @outbox (topic, idempotency_key, key, value) VALUES ($1, $2, $2, repeat('x', 3000))`, topic, hostile)
	s.pay(topic, "d")

	relay := s.startRelay("")
	s.awaitRows("a=new b=new c=new " + hostile + "=rejected d=sent")
	eventually(t, func() (bool, string) {
		faults, _ := relay.awaitMetrics(nil).Sum("oncemq_outbox_topic_fault")
		return faults == 3, fmt.Sprintf("%v topics have a fault, want 3", faults)
	})

	for series := range relay.awaitMetrics(nil) {
		if escape.Text(series) != series {
			t.Errorf("unescaped series %q", series)
		}
	}
	relay.awaitLog("first_idempotency_key")
	escapetest.CheckEscaped(t, "log", relay.log())
	escapetest.CheckEscaped(t, "status", s.expect(exitFailure, "oncemq outbox status"))

	lines := s.expect(exitFailure, "oncemq outbox status --json 2>/dev/null")
	escapetest.CheckEscaped(t, "status --json", lines)
	var names []string
	for line := range strings.Lines(lines) {
		var status struct{ Topic string }
		noError(t, json.Unmarshal([]byte(line), &status))
		names = append(names, status.Topic)
	}
	if !slices.Contains(names, hostile) {
		t.Errorf("topics in JSON = %q, want %q among them", names, hostile)
	}
}
