//go:build integration

package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/browser"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// checkRecordContents shows markup, hidden characters, binary data and JSON that a parser would
// change.
func (c *console) checkRecordContents() {
	c.createTopic("contents", 1, 3)
	c.produce(
		&kgo.Record{Topic: "contents", Key: []byte(injected), Value: []byte(injected + "\u202egnp.exe"),
			Headers: []kgo.RecordHeader{{Key: injected, Value: []byte(injected)}, {Key: "trace", Value: []byte{0xff, 1}}}},
		&kgo.Record{Topic: "contents", Key: []byte("a\x00b"), Value: []byte{0xff, 0, 'A'}},
		&kgo.Record{Topic: "contents", Key: []byte("deleted")},
		&kgo.Record{Topic: "contents", Value: []byte(`{"id":12345678901234567890,"2":1.10,"1":[{},"a,\":"]}`)},
	)
	c.visit("topics/contents")
	c.shows(column("#records", 4), "null", "deleted", `a\u0000b`, injected)

	c.Click(".opener", "3")
	c.Await(`document.querySelector(".record pre")?.textContent === ` + browser.Literal(
		"{\n  \"id\": 12345678901234567890,\n  \"2\": 1.10,\n  \"1\": [\n    {},\n    \"a,\\\":\"\n  ]\n}"))
	c.inspect("record-json")
	c.Click(".opener", "2")
	c.mentions(".record", "Null.")
	c.Click(".opener", "1")
	c.shows(".record pre", "00000000 ff 00 41 ..A")
	c.Click(".opener", "0")
	c.shows(".record pre", injected+`\u202egnp.exe`)
	c.shows(".headers > *", injected, injected, "trace", "hex ff 01")
	c.inspect("record-markup")
	c.Click(".record a", "Hex")
	c.mentions(".record pre", "00000000 22 3e 3c 69")
	c.Click(".record a", "Link to this record")
	c.Await(`location.hash === "#/topics/contents/records?partition=0&from=0&open=0-0"`)

	c.produce(&kgo.Record{Topic: "contents", Value: fakeregistry.Payment{ID: "p-1"}.Avro()})
	c.visit("topics/contents/records?open=0-4")
	c.mentions(".record .notice", "with schema 1 of a schema registry. To decode it, start the nodes with --schema-registry URL.")
	c.mentions(".record pre", "00000000 00 00 00 00 01")
	c.shows(column("#records", 5)+" .badge", "Needs a schema registry")
	c.inspect("record-without-registry")

	var exact []any
	c.Eval(`import("./console/lib/json.js").then((m) => m.parseExact('[9007199254740993, "9007199254740993 x", 7]'))`, &exact)
	if got, want := fmt.Sprint(exact), "[9007199254740993 9007199254740993 x 7]"; got != want {
		c.t.Errorf("parsed response = %s, want %s", got, want)
	}
}

// ordersStart is the timestamp of the first record of the topic orders. They are a second apart.
var ordersStart = time.Now().Add(-30 * time.Minute).Truncate(time.Second)

func (c *console) checkRecordPositions() {
	c.createTopic("orders", 2, 3)
	records := numberedRecords("orders", 0, 0, 120)
	for i, r := range records {
		r.Timestamp = ordersStart.Add(time.Duration(i) * time.Second)
	}
	c.produce(records...)
	offsets := column("#records", 1)

	c.visit("topics/orders")
	c.shows(offsets, counting(119, 70)...)
	c.Fill("[name=partition]", "0"+string(browser.Enter))
	c.Click(".pager a", "Older")
	c.shows(offsets, counting(69, 20)...)
	c.Click("[name=mode] option", "Oldest")
	c.shows(offsets, counting(0, 49)...)
	c.Click(".pager a", "Newer")
	c.shows(offsets, counting(50, 99)...)
	c.Click("[name=mode] option", "Offset")
	c.Fill("[name=offset]", "117"+string(browser.Enter))
	c.shows(offsets, counting(117, 119)...)
	c.Click("[name=mode] option", "Time")
	c.shows(offsets, counting(0, 49)...)
	c.setTime("[name=time]", ordersStart.Add(115*time.Second))
	c.shows(offsets, counting(115, 119)...)
	c.inspect("records-by-time")
}

// setTime sets a time field as its picker does, because typing depends on the browser's locale.
func (c *console) setTime(selector string, t time.Time) {
	c.t.Helper()
	c.Eval(fmt.Sprintf(`((e, ms) => {
		e.valueAsNumber = ms - new Date(ms).getTimezoneOffset() * 60000;
		for (const type of ["input", "change"]) e.dispatchEvent(new Event(type, { bubbles: true }));
	})(document.querySelector(%q), %d)`, selector, t.UnixMilli()), nil)
}

// checkLiveTail sends a few records, and then more than the page keeps.
func (c *console) checkLiveTail() {
	offsets := column("#records", 1)
	c.Click("button", "Live tail")
	c.shows(offsets, counting(119, 70)...)
	c.produce(numberedRecords("orders", 0, 120, 2)...)
	c.shows(offsets, counting(121, 72)...)
	c.inspect("live-tail")

	c.Click(".opener", "121")
	c.shows("#records header .badge", "Paused while a record is open")
	c.produce(numberedRecords("orders", 0, 122, 178)...)
	c.Click(".opener", "121")
	c.shows(offsets, counting(299, 250)...)
}

// checkLargeRecord puts 50 MB behind smaller batches, which let a later move show progress.
func (c *console) checkLargeRecord() {
	c.createTopic("large", 1, 1, "max.message.bytes", "60000000")
	const small = 40
	for range small {
		c.produce(&kgo.Record{Topic: "large", Value: make([]byte, 500_000)})
	}
	value := bytes.Repeat([]byte("0123456789"), 5_000_000)
	c.produce(&kgo.Record{Topic: "large", Value: value})
	c.visit(fmt.Sprintf("topics/large/records?from=%d&open=0-%[1]d", small))
	c.mentions(".record .notice", "Truncated: this is the first 8 KiB of 47.7 MiB.")
	c.inspect("record-large")

	var href string
	c.Eval(`document.querySelector(".record a[download]").href`, &href)
	response, err := http.Get(href)
	noError(c.t, err)
	defer response.Body.Close()
	if got, err := io.ReadAll(response.Body); err != nil || !bytes.Equal(got, value) {
		c.t.Errorf("download has %d bytes (%v), want the value's %d", len(got), err, len(value))
	}
}
