//go:build integration

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/browser"
)

// injected would become an element, and an attribute, if the page parsed a user's text.
const injected = `"><img src=x class=injected>`

// TestConsole uses every view and action of the console, and checks the effects with Kafka clients.
// Its steps share one cluster and one browser, and build on each other. It is not parallel, because
// Chromium would take the CPU from other clusters.
func TestConsole(t *testing.T) {
	c := startConsole(t, "group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3")
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"empty cluster", c.checkEmptyCluster},
		{"keyboard and theme", c.checkKeyboardAndTheme},
		{"create topic", c.checkCreateTopic},
		{"produce", c.checkProduce},
		{"settings", c.checkSettings},
		{"producers and duplicates", c.checkProducersAndDuplicates},
		{"recommended keys", c.checkRecommendedKeys},
		{"key lookup", c.checkKeyLookup},
		{"conflicts", c.checkConflictList},
		{"differences", c.checkDifferences},
		{"resend by key", c.checkResendByKey},
		{"rejected conflict", c.checkRejectedConflict},
		{"keys in partition scope", c.checkPartitionScope},
		{"keys in unusual states", c.checkUnusualKeyStates},
		{"record contents", c.checkRecordContents},
		{"record positions", c.checkRecordPositions},
		{"live tail", c.checkLiveTail},
		{"large record", c.checkLargeRecord},
		{"group members", c.checkGroupMembers},
		{"reset offsets", c.checkResetOffsets},
		{"missed offsets", c.checkMissedOffsets},
		{"share group", c.checkShareGroup},
		{"queue", c.checkQueue},
		{"ordered queue", c.checkOrderedQueue},
		{"transactions", c.checkTransactions},
		{"mirror", c.checkMirror},
		{"disk space", c.checkDiskSpace},
		{"reassignment", c.checkReassignment},
		{"paging", func() { c.checkPaging(120) }},
		{"delete topic", c.checkDeleteTopic},
		{"polling", c.checkPolling},
		{"rates", c.checkRates},
		{"killed nodes", c.checkKilledNodes},
		{"few rights", c.checkFewRights},
		{"errors and requests", c.mustBeClean},
		{"path prefix", c.checkPathPrefix},
	} {
		started := time.Now()
		step.run()
		t.Logf("%s: %v", step.name, time.Since(started).Round(time.Millisecond))
	}
}

func (c *console) checkEmptyCluster() {
	c.shows(".verdict h2", "Healthy")
	c.shows(column("#nodes", 3), c.cluster.Addrs()...)
	c.shows("#topics .command code", "oncemq topic create payments --partitions 6")
	c.shows("aside nav a", "Overview", "Topics", "Groups", "Replicas", "Access", "Settings", "Checklist")
	c.shows("#login")
	c.inspect("overview-empty")
	c.Click("aside a", "Groups")
	c.shows(".empty h3", "No groups to show")
	c.Click("aside a", "Replicas")
	c.shows(".empty h3", "Nothing to move or repair")
	c.inspect("replicas-empty")
	c.visit("topics/missing")
	c.shows(".empty h3", "Not found")
	c.visit("%zz")
	c.shows(".empty h3", "No such page")
}

// checkKeyboardAndTheme starts from a new load, which the chosen theme must survive.
func (c *console) checkKeyboardAndTheme() {
	const dark, light = `getComputedStyle(document.body).backgroundColor === "rgb(14, 18, 25)"`,
		`getComputedStyle(document.body).backgroundColor === "rgb(243, 245, 249)"`
	c.Click("#theme", "Dark theme")
	c.Open(c.url)
	c.Await(dark)

	focused := func(text string) {
		c.t.Helper()
		c.shows(":focus", text)
		c.Await(`getComputedStyle(document.activeElement).outlineStyle === "solid"`)
	}
	c.Press(browser.Tab)
	focused("Skip to content")
	c.Press(browser.Tab, browser.Tab, browser.Tab)
	focused("Topics")
	c.Press(browser.Enter)
	c.shows("h1:focus", "Topics")
	c.Press(browser.Tab, browser.Enter)
	c.Await(`document.activeElement.matches("dialog:modal [name=topic]")`)
	c.Press(browser.Escape)
	focused("Create topic")
	c.inspect("topics-empty")

	c.Click("#theme", "Light theme")
	c.Await(light)
	c.EmulateMedia("prefers-color-scheme", "dark") // the page follows the system again
	c.Await(dark)
	c.EmulateMedia("prefers-color-scheme", "light")
}

func (c *console) checkDiskSpace() {
	c.visit("")
	c.mentions("#disk h2", "Disk space of node")
	c.mentions("#disk", "Growth per day")
	c.Await(`document.querySelectorAll("#disk tbody a").length > 0`)
	c.inspect("disk")
}

// checkReassignment moves a partition so slowly that it stays in progress until the rate is raised.
func (c *console) checkReassignment() {
	setRate := func(rate string) {
		altered, err := c.admin.AlterBrokerConfigs(c.ctx, []kadm.AlterConfig{{Name: "replica.catchup.rate", Value: &rate}})
		noError(c.t, err)
		noError(c.t, altered[0].Err)
	}
	setRate("1048576")
	topics, err := c.admin.ListTopics(c.ctx, "large")
	noError(c.t, err)
	from := topics["large"].Partitions[0].Leader
	to := from%3 + 1
	moved, err := c.admin.AlterPartitionAssignments(c.ctx, kadm.AlterPartitionAssignmentsReq{"large": {0: {to}}})
	noError(c.t, err)
	noError(c.t, moved.Error())

	c.Click("aside a", "Replicas")
	c.shows(column("#affected", 3), fmt.Sprintf("Moving from node %d to node %d", from, to))
	c.Await(`((p) => p?.position > 0 && p.position < 1)(document.querySelector("#affected progress"))`)
	c.inspect("replicas")
	setRate("1073741824")
	c.shows(".empty h3", "Nothing to move or repair")
	c.visit("topics/large/partitions")
	c.shows(column("#partitions", 2), fmt.Sprint("Node ", to))
}

// checkPolling checks that a refresh keeps the user's input, and that a hidden tab sends nothing.
func (c *console) checkPolling() {
	c.visit("")
	c.shows(".verdict h2", "Healthy")
	c.Eval(`getSelection().selectAllChildren(document.querySelector(".verdict h2"))`, nil)
	c.awaitRefresh("stats")
	c.Await(`getSelection().toString() === "Healthy"`)
	c.Click("button", "Create topic")
	c.Fill("[name=topic]", "unfinished")
	c.awaitRefresh("stats")
	c.Await(`document.activeElement.value === "unfinished"`)

	// A refresh that ends after Escape, but before the close event, must not open the dialog again.
	c.Eval(`import("./console/lib/redraw.js").then(({ redraw }) =>
		new MutationObserver(redraw).observe(document.querySelector("dialog"), { attributeFilter: ["open"] }))`, nil)
	c.Press(browser.Escape)
	c.Await(`!document.querySelector("dialog").open && !document.querySelector("dialog form")`)

	// A reload makes each request due at once, so its timer fires before the test's.
	var sent []int
	c.Eval(`import("./console/lib/resources.js").then(async ({ reloadAll }) => {
		const realFetch = fetch, sent = [];
		const count = async (hidden, act) => {
			let n = 0;
			window.fetch = (...args) => (n++, realFetch(...args));
			Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
			act();
			await new Promise((resolve) => setTimeout(resolve, 10));
			sent.push(n);
		};
		await count(true, reloadAll);
		await count(false, () => document.dispatchEvent(new Event("visibilitychange")));
		window.fetch = realFetch;
		delete document.hidden;
		return sent;
	})`, &sent)
	if sent[0] != 0 || sent[1] == 0 {
		c.t.Errorf("requests while hidden and then visible = %v, want none and then some", sent)
	}
}

// checkRates gives the page's history the samples of a node that restarts and then is silent.
func (c *console) checkRates() {
	var got string
	c.Eval(`import("./console/lib/rates.js").then(({ History }) => {
		const history = new History();
		for (const [second, started_ms, n] of [[1, 0, 1000], [3, 0, 1200], [4, 3500, 9000], [5, 3500, 9050], [6], [99, 3500, 9999]]) {
			const buckets = [{ le_ms: 2, count: 0 }, { le_ms: 4, count: n }];
			const node = { node: 1, time_ms: second * 1000, started_ms, stored_records: n, duplicates: [], produce_latency: { count: n, buckets } };
			history.add(second, n ? [node] : []);
		}
		return JSON.stringify([history.values((p) => p.storedRecords), history.values((p) => p.p50)]);
	})`, &got)
	if want := "[[null,100,null,50,null,null],[null,3,null,3,null,null]]"; got != want {
		c.t.Errorf("records per second and median latency = %s, want %s", got, want)
	}
}

// checkKilledNodes kills another node, and then the one that serves the page.
func (c *console) checkKilledNodes() {
	noError(c.t, c.cluster.Node(2).Kill())
	c.mentions(".verdict", "Degraded Node 3 is down.")
	c.mentions("#duplicates", "Node 3 did not respond")
	c.mentions(column("#nodes", 2), "Down")
	c.inspect("overview-degraded")

	c.visit("topics/payments/partitions")
	c.mentions("#banner", "Node 3 is down.")
	c.mentions(column("#partitions", 3), "3 offline")
	c.inspect("partitions-degraded")
	noError(c.t, c.cluster.Node(0).Kill())
	c.mentions("#banner", "Node 1, which serves this page, is unreachable.")
	c.shows(column("#partitions .stale", 1), "0", "1", "2")
	c.inspect("unreachable")

	noError(c.t, c.cluster.Start(0))
	noError(c.t, c.cluster.Start(2))
	c.shows(column("#partitions", 4), "3 of 3", "3 of 3", "3 of 3")
	c.visit("")
	c.shows(".verdict h2", "Healthy")
	c.shows("#banner .notice, .stale")
}

// checkFewRights denies the page's principal the cluster's state and a topic's records.
func (c *console) checkFewRights() {
	for _, command := range []string{
		"acl mode audit",
		"acl allow User:ANONYMOUS --operation all --cluster",
		"acl allow User:ANONYMOUS --operation describe --topic payments",
		"acl deny User:ANONYMOUS --operation describe --cluster",
		"acl mode enforce",
	} {
		mustRun(c.t, c.cluster.Node(0), "", strings.Fields(command)...)
	}
	c.mentions(".notice", "need DESCRIBE on the cluster")
	c.visit("topics")
	c.shows(column("#topics", 1), "payments")
	c.visit("")
	c.shows(column("#topics", 1), "payments")
	c.inspect("overview-denied")
	c.Click("#topics a", "payments")
	c.shows("#records .empty p", `This needs READ on the topic "payments".`)
	c.inspect("records-denied")
	c.visit("topics/payments/keys?key=invoice-1")
	c.shows("#lookup .empty p", `This needs READ on the topic "payments".`)
	c.visit("topics/payments/conflicts")
	c.shows("#conflict-list .empty p", `This needs READ on the topic "payments".`)
	c.Click("button", "Produce record")
	c.submit("Produce")
	c.mentions("dialog [role=alert]", `needs WRITE on the topic "payments"`)
	c.Press(browser.Escape)
}

func (c *console) checkPathPrefix() {
	target, err := url.Parse(c.url)
	noError(c.t, err)
	proxy := httptest.NewServer(http.StripPrefix("/kafka", &httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(target) },
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}))
	defer proxy.Close()
	c.Open("about:blank")
	c.Requests()
	c.url = proxy.URL + "/kafka/"
	c.Open(c.url + "#/topics/payments/partitions")
	c.shows(column("#partitions", 1), "0", "1", "2")
	c.mustBeClean()
	c.Open("about:blank")
}

// numberedRecords returns n records for a partition, whose values count from first.
func numberedRecords(topic string, partition int32, first, n int) (records []*kgo.Record) {
	for i := range n {
		records = append(records, &kgo.Record{Topic: topic, Partition: partition, Value: fmt.Append(nil, "record ", first+i)})
	}
	return records
}

// counting returns the numbers from first to last, upward or downward.
func counting(first, last int) (numbers []string) {
	step := 1
	if last < first {
		step = -1
	}
	for n := first; n != last+step; n += step {
		numbers = append(numbers, fmt.Sprint(n))
	}
	return numbers
}
