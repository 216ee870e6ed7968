//go:build integration

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/browser"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// wantedPayment has an amount that a JavaScript number would round.
var wantedPayment = fakeregistry.Payment{ID: "wanted", Customer: 7, Amount: 9007199254740993, Note: injected}

// largePayment exceeds a preview.
var largePayment = fakeregistry.Payment{ID: "large", Customer: 10, Amount: 1, Note: strings.Repeat("long ", 10_000)}

var textSchema = fakeregistry.Schema{Text: `"string"`}

// TestConsoleSearch finds a customer's payment among Avro records, reads it, and resolves a conflict.
func TestConsoleSearch(t *testing.T) {
	registry := fakeregistry.Start(t)
	paid := time.Now().Add(-10 * time.Hour).Truncate(time.Second)
	ask(t, question{
		args: []string{"--schema-registry", registry.URL},
		prepare: func(c *console) {
			for _, topic := range []string{"payments", "many"} {
				c.createTopic(topic, 2, 3)
			}
			c.createTopic("bookings", 1, 3, "dedup.by", "header", "dedup.conflict", "dead-letter")
			c.addUser("support", "--operation read --topic payments --topic many --topic bookings", "--operation write --topic bookings")
			c.addUser("reader", "--operation read --topic bookings")
			c.addUser("watcher", "--operation describe --topic payments")
			key := fakeregistry.Frame(registry.Register("key", textSchema), []byte("\x14customer-7"))
			payment := func(id string, customer int64) fakeregistry.Payment {
				return fakeregistry.Payment{ID: id, Customer: customer, Amount: 1250}
			}
			records := []*kgo.Record{
				{Timestamp: paid.Add(-48 * time.Hour), Value: payment("old", 7).Avro()},
				{Timestamp: paid, Key: key, Value: wantedPayment.Avro(), Headers: []kgo.RecordHeader{{Key: "source", Value: []byte(injected)}}},
				{Timestamp: paid.Add(time.Minute), Value: payment("other", 77).Avro()},
				{Timestamp: paid.Add(2 * time.Minute), Value: payment("proto", 9).Protobuf()},
				{Timestamp: paid.Add(3 * time.Minute), Value: largePayment.JSON()},
				{Timestamp: paid.Add(-72 * time.Hour), Partition: 1, Value: fakeregistry.Frame(fakeregistry.UnknownID, []byte("lost"))},
			}
			for _, r := range records {
				r.Topic = "payments"
			}
			c.produce(append(records, numberedRecords("many", 0, 0, 503)...)...)
		},
		steps: func(c *console) {
			c.logIn("support", "topics/payments")
			c.shows("#summary .notice", "The missing values need DESCRIBE on the cluster and DESCRIBE_CONFIGS on the topic.")
			c.checkSearchForm(paid)
			c.checkSearchComparisons()
			c.checkDecodedRecords()
			c.checkAvroConflict()
			c.checkInterruptedSearch()
		},
		others: func(c *console) {
			c.produce(&kgo.Record{Topic: "bookings", Value: []byte("\x02a"), Headers: []kgo.RecordHeader{
				{Key: "__value_schema_id", Value: fakeregistry.GUIDHeader(textSchema)},
				{Key: "idempotency-key", Value: []byte("booking-guid")},
			}})
			c.logIn("reader", "topics/bookings/records?open=0-4")
			guid := fakeregistry.GUID(textSchema)
			c.mentions(".record h3 .badge", fmt.Sprintf("Avro, schema %x-", guid[:4]))
			c.inspectPart("record-guid", ".record")
			c.openConflict("bookings", "booking-mouse")
			c.Click(".resend button", "Send again")
			c.shows("dialog .notice", "This record was already sent again under the default key.")
			c.submit("Send")
			c.mentions("dialog [role=alert]", `needs WRITE on the topic "bookings"`)

			c.logIn("watcher", "topics/payments/search?text=wanted")
			c.shows("#records [role=status] p", `This needs READ on the topic "payments".`)
			c.inspect("search-denied")

			registry.Intercept(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
			c.logIn("support", "topics/bookings")
			c.Click("button", "Produce record")
			c.Click("[name=encode_value]", "")
			c.Fill("dialog [name=value_subject]", "new"+string(browser.Enter))
			c.Await(textsOf("dialog [role=alert]") + `[0]?.endsWith("SCHEMA_REGISTRY_UNAVAILABLE")`) // no "may have taken effect"
		},
	})
}

// outcome waits for the heading of the search's result, which is in a live region.
func (c *console) outcome(want string) {
	c.t.Helper()
	c.shows("#records [role=status] h2", want)
}

// download returns the target of a link as the user support.
func (c *console) download(selector string) string {
	c.t.Helper()
	var href string
	c.Eval(fmt.Sprintf(`document.querySelector(%q).href`, selector), &href)
	request, err := http.NewRequestWithContext(c.ctx, http.MethodGet, href, nil)
	noError(c.t, err)
	request.SetBasicAuth("support", consolePassword)
	response, err := http.DefaultClient.Do(request)
	noError(c.t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	noError(c.t, err)
	return string(body)
}

func (c *console) checkSearchForm(paid time.Time) {
	const enter = string(browser.Enter)
	offsets := column("#records", 1)
	c.Click(".tabs a", "Search")
	c.Fill("[name=field]", " customer.id = 7 ")
	c.Click("[name=range] option", "Last night")
	c.Await(`/^From \(.+\)/.test(document.querySelector("[name=from]").labels[0].innerText) &&
		["from", "to"].map((name) => new Date(document.querySelector("#search form")[name].value).getHours()).join() === "18,8"`)
	c.Click("[name=range] option", "Last 24 hours")
	c.Click("#search button", "Search")
	c.outcome("1 match")
	c.shows(offsets, "1")
	c.Click(".opener", "1")
	c.mentions(".record", "Avro, schema 1")
	c.inspect("search-found")
	if got := c.download(".outcome a[download]"); strings.Count(got, "\n") != 1 || !strings.Contains(got, "9007199254740993") {
		c.t.Errorf("downloaded matches = %s, want the wanted payment", got)
	}

	// The link has the whole search, and fills the form.
	c.Reload()
	c.outcome("1 match")
	c.Await(`(({ field, range }) => field.value === "customer.id=7" && range.value === "times")(document.querySelector("#search form"))`)
	c.setTime("[name=to]", paid)
	c.Click("#search button", "Search")
	c.shows(offsets)
	c.outcome("No match")
	c.inspect("search-none")

	c.visit("topics/payments/search?field=customer.id=7")
	c.outcome("Incomplete: 2 matches")
	c.mentions("#records [role=status]", "1 record could not be examined")
	c.inspect("search-incomplete")
	c.Fill("[name=field2]", "id=old")
	c.Fill("[name=partition]", "0"+enter)
	c.outcome("1 match")
	c.shows(offsets, "0")

	c.visit("topics/payments/search")
	c.shows("#records h2")
	c.Fill("[name=text]", injected)
	c.Fill("[name=key]", "customer-7")
	c.Fill("[name=header]", "source="+injected+enter)
	c.outcome("1 match")
	c.shows(offsets, "1")

	c.visit("topics/payments/search?partition=0&key=customer-7%20")
	c.mentions("#records [role=status]", "The key begins or ends with a space")

	// The oldest record is in the last partition.
	c.visit("topics/payments/search?from=start")
	c.shows(column("#records", 2), "1", "0", "0", "0", "0", "0")
	c.Await(`document.querySelector("th.time").innerText.includes(Intl.DateTimeFormat().resolvedOptions().timeZone)`)
	c.Eval(`document.querySelector("#records table").scrollIntoView()`, nil)
	c.inspectTable("search-all")

	c.visit("topics/payments/search?from=3&to=2")
	c.outcome("Cannot search")
	c.shows(".outcome button")
	c.Fill("[name=to]", "4"+enter)
	c.shows(offsets, "3")
}

func (c *console) checkSearchComparisons() {
	const enter = string(browser.Enter)
	c.visit("topics/payments/search?partition=0&text=WANTED")
	c.outcome("No match")
	c.Click("label", "Ignore case")
	c.Fill("[name=field]", "amount > 9007199254740992"+enter)
	c.outcome("1 match")
	c.Await(`location.hash.includes("ignore_case=true") && location.hash.includes("field=amount%3E9007199254740992")`)
	c.inspectPart("search-comparison", "#search")
	if got := c.download(".outcome a[download]"); strings.Count(got, "\n") != 1 {
		c.t.Errorf("downloaded matches = %s, want the wanted payment", got)
	}

	c.Fill("[name=field]", "amount <= 2026-01-31T15:04:05+01:00"+enter)
	c.outcome("Incomplete: no match")
	c.mentions("#records [role=status]", "1 record could not be examined")
	c.mentions("#records [role=status]", `field "amount" is not a time`)
	c.Fill("[name=field]", "amount>=much"+enter)
	c.mentions("#records [role=status]", "a comparison needs a number")
}

func (c *console) checkDecodedRecords() {
	c.visit("topics/payments/records?partition=0&from=1&open=0-1")
	c.shows(column("#records", 4), `"customer-7"`, "null", "null", "null")
	c.mentions(column("#records", 5), wantedPayment.Decoded())
	c.shows(".record pre", fmt.Sprintf(`{ "id": "wanted", "customer": { "id": 7 }, "amount": 9007199254740993, "note": %q }`, injected), `"customer-7"`)
	c.shows(".record h3 .badge", "Avro, schema 1", "Avro, schema 4")
	c.inspect("record-avro")
	c.Click(".record a", "Hex")
	c.mentions(".record pre", "00000000 00 00 00 00 01 0c 77")
	if got := c.download(".record a[download]"); got != string(wantedPayment.Avro()) {
		c.t.Errorf("downloaded value = %q, want its raw bytes", got)
	}
	c.Click(".record a", "Decoded")

	c.Click(".opener", "3")
	c.shows(".record h3 .badge", "Protobuf, schema 2")
	c.mentions(".record pre", `"id": "proto"`)
	c.Click(".opener", "4")
	c.shows(".record h3 .badge", "JSON Schema, schema 3")
	c.mentions(".record .notice", "Truncated: this is the start of the decoded value.")
	if got := c.download(".record a[download]"); strings.TrimSpace(got) != largePayment.Decoded() {
		c.t.Errorf("downloaded value has %d bytes, want the %d of its JSON", len(got), len(largePayment.Decoded()))
	}

	c.visit("topics/payments/records?partition=1&open=1-0")
	c.mentions(column("#records", 5), "Not decoded")
	c.mentions(".record .notice", "Cannot decode the value:")
	c.mentions(".record pre", "00 00 0f 42 3f 6c 6f 73 74")
	c.inspect("record-undecodable")

	for _, view := range []string{"records?partition=0&from=1&", "search?field=id=wanted&"} {
		c.visit("topics/payments/" + view + "open=0-1")
		c.shows(".record h3 .badge", "Avro, schema 1", "Avro, schema 4")
		c.Click("[name=raw_keys]", "")
		if strings.HasPrefix(view, "search") {
			c.Click("#search button", "Search")
			c.Await(`!location.href.includes("open=")`)
			c.Click(".opener", "1")
		}
		c.shows(".record h3 .badge", "Avro, schema 1")
	}
}

// checkInterruptedSearch puts a gate before the page's search requests. The gate follows a script:
// "pass" lets requests for one match through until one has found it, "fail" is a broken connection,
// and a request after the script's end is held until the page aborts it.
func (c *console) checkInterruptedSearch() {
	c.Eval(`((realFetch) => {
		window.gate = { script: ["pass"], held: 0, open: false };
		AbortSignal.timeout = () => new AbortController().signal; // it would end a held request too
		window.fetch = async (url, options) => {
			if (gate.open || !url.includes("/search?")) return realFetch(url, options);
			const step = gate.script.shift();
			if (step === "fail") throw new TypeError("failed");
			if (step === "pass") {
				const response = await realFetch(url.replace(/limit=\d+/, "limit=1"), options);
				if ((await response.clone().json()).records?.length === 0) gate.script.unshift(step);
				return response;
			}
			gate.held++;
			return new Promise((_, reject) => options.signal.onabort = () => (gate.held--, reject(options.signal.reason)));
		};
	})(fetch)`, nil)
	const search = "topics/many/search?text=record"
	offsets := column("#records", 1)
	c.visit(search)
	c.shows(offsets, "0")
	c.outcome("Searching…")
	c.mentions(".outcome .progress", "1 of 503 offsets")
	c.Await(`gate.held === 1 && document.querySelector(".outcome progress").position > 0`)
	c.inspect("search-running")
	c.Click(".opener", "0")
	c.Click(".outcome button", "Cancel")
	c.mentions("#records [role=status]", "Incomplete: 1 match so far You cancelled the search.")
	c.Await(`gate.held === 0 && gate.script.push("pass", "fail")`)

	c.Click(".outcome button:focus", "Continue")
	c.mentions("#records [role=status]", "Incomplete: 2 matches so far The node cannot be reached.")
	c.shows(".table-note", "Oldest first. Close the record to list 1 more match.")
	c.shows(offsets, "0")
	c.inspect("search-failed")
	c.Click(".opener", "0")
	c.shows(offsets, "0", "1")
	c.shows(".opener:focus", "0")

	c.Click(".outcome button", "Continue")
	c.Await(`gate.held === 1`)
	c.visit("topics/many/partitions")
	c.Await(`gate.held === 0 && (gate.open = true)`)

	c.visit(search)
	c.outcome("Incomplete: 500 matches so far")
	c.Await(`document.querySelectorAll("#records .opener").length === 500`)
	if got := strings.Count(c.download(".outcome a[download]"), "\n"); got != 503 {
		c.t.Errorf("downloaded %d matches, want 503", got)
	}
	c.Click(".outcome button", "Next matches")
	c.outcome("503 matches")
	c.shows(offsets, counting(500, 502)...)
	c.mentions("#records [role=status]", "The list has matches 501 to 503.")
}
