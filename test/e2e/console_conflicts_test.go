//go:build integration

package e2e

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/browser"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// openConflict opens the first conflict of an idempotency key.
func (c *console) openConflict(topic, key string) {
	c.t.Helper()
	c.visit("topics/" + topic + "/conflicts?key=" + key)
	c.shows(column("#conflict-list", 2), key)
	c.Click("#conflict-list .opener", "")
}

// checkDifferences compares each kind of value with its original.
func (c *console) checkDifferences() {
	const notCompared = "Headers and timestamps are not compared"
	padded := func(bytes int, end string) string {
		return `{"pad":"` + strings.Repeat("x", bytes) + `","n":` + end + `}`
	}
	tests := []struct {
		key, original, conflict, verdict string
		changes                          []string
	}{
		{
			"fields", `{"id":9007199254740992,"to":{"tags":[1.0]},"same":1}`, fmt.Sprintf(`{"same":1,"id":9007199254740993,"to":{"tags":[1.00]},%q:%[1]q}`, injected),
			"The values differ in 3 fields.", []string{
				"id Conflict 9007199254740993 Original 9007199254740992",
				"to.tags[0] Conflict 1.00 Original 1.0",
				fmt.Sprintf("[%q] Conflict %[1]q Original absent", injected),
			},
		},
		{"spaces", `{"a":1}`, "{\"a\": \n1}", "differ only in white space", []string{`Text at byte 5 Conflict {"a":␣\n1} Original {"a":nothing1}`}},
		{"order", `{"a":1,"b":1}`, `{"b":1,"a":1}`, "field order", []string{`Text at byte 2 Conflict {"b":1,"a":1} Original {"a":1,"b":1}`}},
		{"text", "café 40", "cafè\u202e 40", "The values differ.", []string{`Text at byte 4 Conflict cafè\u202e 40 Original café 40`}},
		{"binary", "\xff\x01\x02", "\xff\x09\x02", "The values differ.", []string{"Hex at byte 1 Conflict ff 09 02 Original ff 01 02"}},
		{"beyond-preview", padded(20<<10, "1"), padded(20<<10, "2"), "differ in 1 field.", []string{"n Conflict 2 Original 1"}},
		{"beyond-limit", padded(1<<20, "1"), padded(1<<20, "2"), "The first 8 KiB of the values are equal. The rest is truncated and was not compared.", nil},
	}
	c.createTopic("conflicts", 1, 3, "dedup.by", "header", "dedup.header.match", "ignore-case", "dedup.conflict", "dead-letter", "max.message.bytes", "2000000")
	for _, test := range tests {
		c.produce(withHTTPStyleKey("conflicts", test.key, test.original))
		c.produce(withHTTPStyleKey("conflicts", test.key, test.conflict))
		c.openConflict("conflicts", test.key)
		c.mentions(".differences", test.verdict)
		c.shows(".change", test.changes...)
		c.mentions(".differences", "The record keys are equal. "+notCompared)
		if test.key == "fields" || test.key == "spaces" {
			c.inspectPart("differences-"+test.key, ".conflict")
		}
	}

	// The broker names no original that was still in flight.
	c.Eval(`window.realFetch = fetch,
		window.fetch = async (url, options) => {
			const response = await realFetch(url, options);
			return /conflicts\/\d+$/.test(url) ? Response.json({ ...(await response.json()), original: null }) : response;
		}, null`, nil)
	c.openConflict("conflicts", "text")
	c.mentions(".compared", "This record has the key now.")
	c.shows(".change mark", `è\u202e`, "é")
	c.Eval(`window.fetch = realFetch, null`, nil)
	c.Click(".selection a", "Show all keys")
	c.mentions(column("#conflict-list", 2), "fields")

	c.visit("topics/conflicts/records?from=start")
	c.shows(column("#records", 6), "fields", "spaces", "order", "text", "binary", "beyond-preview", "beyond-limit")
	c.inspectPart("records-idempotency-keys", "#records")
	c.checkComparisonLimits()
}

// checkComparisonLimits gives the comparison values that are null, deep, wide or cut.
func (c *console) checkComparisonLimits() {
	var got []string
	c.Eval(`import("./console/lib/difference.js").then(({ compare }) => {
		const side = (text, cut = false) => ({ bytes: text === null ? null : new TextEncoder().encode(text), cut, decoded: null });
		const deep = (n) => side("[".repeat(2000) + n + "]".repeat(2000));
		const wide = (n) => side(JSON.stringify(Array(100000).fill(n)));
		return [
			[side(null), side("")],
			[side(null), side(null)],
			[deep(1), deep(2)],
			[wide(1), wide(2)],
			[side("ab", true), side("abc")],
			[side("abc", true), side("ab")],
			[side('{"a":1,"a":3}'), side('{"a":2,"a":3}')],
			[side("\ufeff1"), side("1")],
		].map(([a, b]) => compare(a, b)).map((d) => [d.kind, d.fields?.length, d.more, d.at].filter(Boolean).join(" "));
	})`, &got)
	if want := "bytes, equal, fields 1, fields 50 true, unknown, bytes 2, bytes 5, bytes"; strings.Join(got, ", ") != want {
		c.t.Errorf("differences = %q, want %s", got, want)
	}
}

// checkResendByKey sends a conflict of a topic whose record key is the idempotency key.
func (c *console) checkResendByKey() {
	c.createTopic("by-key", 1, 3, "dedup.by", "key", "dedup.conflict", "dead-letter")
	for _, record := range [][2]string{{"a", "40"}, {"b", "50"}, {"a", "99"}} {
		c.produce(&kgo.Record{Topic: "by-key", Key: []byte(record[0]), Value: []byte(record[1])})
	}
	c.visit("topics/by-key/keys?key=b")
	c.shows("#lookup .table-note", "This key has no conflicts.")

	c.openConflict("by-key", "a")
	c.Click(".resend button", "Send again")
	c.Await(`document.querySelector("dialog [name=key]:invalid")`)
	c.Fill("dialog [name=key]", "b"+string(browser.Enter))
	c.mentions("dialog [role=alert]", "IDEMPOTENCY_KEY_CONFLICT")

	// The broker wants a conflict from before its window to be forced.
	c.Eval(`window.realFetch = fetch,
		window.fetch = (url, options) => /resend$/.test(url) && !JSON.parse(options.body).force
			? Response.json({ error: { code: "MAY_BE_RESENT", message: "too old" } }, { status: 409 })
			: realFetch(url, options), null`, nil)
	c.Fill("dialog [name=key]", injected+string(browser.Enter))
	c.mentions("dialog [role=alert]", "MAY_BE_RESENT")
	c.Click("dialog label.check", "Force")
	c.submit("Send")
	c.shows("dialog .notice", "Stored in partition 0 at offset 2 under the key "+injected+".")
	c.Eval(`window.fetch = realFetch, null`, nil)
	c.inspect("resend-by-key")
	c.Click("dialog a", "offset 2")
	c.shows("dialog, .record pre", "99")
}

// checkRejectedConflict sends a conflict whose sender got an error, which needs force.
func (c *console) checkRejectedConflict() {
	c.createTopic("rejecting", 1, 3, "dedup.by", "key")
	c.produce(&kgo.Record{Topic: "rejecting", Key: []byte("a"), Value: []byte("40")})
	conflict := &kgo.Record{Topic: "rejecting", Key: []byte("a"), Value: []byte("99")}
	if err := c.client.ProduceSync(c.ctx, conflict).FirstErr(); err == nil {
		c.t.Fatal("the conflict was acknowledged")
	}

	c.openConflict("rejecting", "a")
	c.shows("#conflict-list .badge", "Rejected")
	c.Click(".resend button", "Send again")
	c.Fill("dialog [name=key]", "b"+string(browser.Enter))
	c.mentions("dialog [role=alert]", "CONFLICT_REJECTED")
	c.Click("dialog label.check", "Force")
	c.submit("Send")
	c.shows("dialog .notice.good", "Stored in partition 0 at offset 1 under the key b.")
	c.inspect("resend-rejected")
	c.Click("dialog a", "offset 1")
	c.shows("dialog, .record pre", "99")
}

// checkAvroConflict produces Avro from JSON, causes a conflict, finds it by its key and sends it
// again. The topic bookings has one partition, and each call adds two records.
func (c *console) checkAvroConflict() {
	const enter = string(browser.Enter)
	key, first := "booking-"+c.input, map[string]int{"mouse": 0, "keyboard": 2}[c.input]
	payment := fakeregistry.Payment{ID: c.input, Customer: 7, Amount: 1 << 53, Note: injected}

	c.visit("topics/bookings")
	c.Click("button", "Produce record")
	c.Fill("dialog [name=value]", `{"id": "a", "customer": {"id": 7}, "amount": "much", "note": null}`)
	c.Click("[name=encode_value]", "")
	c.Fill("dialog [name=idempotency]", key+enter)
	c.mentions("dialog [role=alert]", "bookings-value")
	c.Fill("dialog [name=value_subject]", "sample-avro"+enter)
	c.mentions("dialog [role=alert]", "amount")
	c.Fill("dialog [name=value]", payment.Decoded())
	c.submit("Produce")
	c.shows("dialog .result > *", fmt.Sprintf("Stored in partition 0 at offset %d.", first),
		"The value was encoded as Avro with version 1 of sample-avro (schema 1).")
	c.inspect("produce-avro")

	payment.Amount++
	c.Fill("dialog [name=value]", payment.Decoded())
	c.Fill("dialog [name=key]", `{"id": "k"}`)
	c.Click("[name=encode_key]", "")
	c.Fill("dialog [name=key_subject]", "sample-protobuf")
	c.Fill("dialog [name=key_version]", "1")
	c.Fill("dialog [name=key_message]", "shop.Payment"+enter)
	c.mentions("dialog .result", "known with another payload")
	c.mentions("dialog .result", "The key was encoded as Protobuf with version 1 of sample-protobuf (schema 2).")
	c.Press(browser.Escape)

	c.visit("topics/bookings/keys?key=" + key)
	c.Click("#lookup a", "Show its conflicts")
	c.shows(column("#conflict-list", 2), key)
	c.Click("#conflict-list .opener", "")
	c.mentions(".differences", "amount Conflict 9007199254740993 Original 9007199254740992 The record keys differ.")
	c.shows(".compared .badge", "Avro, schema 1", "Avro, schema 1")
	c.inspectPart("differences-avro", ".conflict")

	place := fmt.Sprintf("in partition 0 at offset %d under the key resent-", first+1)
	c.Click(".resend button", "Send again")
	c.submit("Send")
	c.mentions("dialog .notice", "Stored "+place)
	c.inspect("resend")
	c.submit("Send")
	c.mentions("dialog .notice", "Already stored "+place)
	c.Press(browser.Escape)
	c.shows(".resend .notice", fmt.Sprintf("Already sent again: partition 0, offset %d.", first+1))
	c.Await(`document.querySelector(".resend a[href*='oncemq.resent.from']")`)
	c.Click(".resend a", "offset")
	c.mentions(".record pre", `"amount": 9007199254740993`)

	c.visit("topics/bookings/search?header=idempotency-key=" + key)
	c.shows(column("#records", 6), key)
}
