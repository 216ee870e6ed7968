//go:build integration

package e2e

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/browser"
)

var consoleScreenshots = flag.String("console-screenshots", "", "make the console's tests write screenshots to this `directory`")

const desktopWidth, desktopHeight = 1280, 900

// console is a browser on the console of the first node of a cluster.
type console struct {
	*browser.Browser
	t       *testing.T
	ctx     context.Context
	cluster *brokerproc.Cluster
	url     string
	client  *kgo.Client // produces to the partition that a record names
	admin   *kadm.Client
	// These are set by ask. input is "mouse" or "keyboard", and dir has the files for logging in.
	input, dir string
	// part, unless empty, selects the element to which screenshots scroll.
	part string
}

// startConsole starts three nodes and a browser, and opens the overview.
func startConsole(t *testing.T, settings ...string) *console {
	t.Helper()
	c := newConsole(t, brokerproc.ClusterConfig{Set: settings})
	c.Open(c.url)
	return c
}

// newConsole starts three nodes, a Kafka client with further options, and a browser.
func newConsole(t *testing.T, cfg brokerproc.ClusterConfig, opts ...kgo.Opt) *console {
	t.Helper()
	cfg.Nodes, cfg.Set = 3, append(cfg.Set, noLeaderRebalance)
	cluster := launchCluster(t, cfg)
	client := newFranz(t, cluster.Node(0), append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(60<<20), kgo.ProducerLinger(0),
		kgo.MetadataMinAge(metadataAge))...)
	ctx, cancel := context.WithTimeout(t.Context(), 20*waitTimeout)
	t.Cleanup(cancel)
	c := &console{
		Browser: browser.Start(t), t: t, ctx: ctx, cluster: cluster,
		url: "http://" + cluster.Config(0).HTTP + "/", client: client, admin: kadm.NewClient(client),
	}
	c.Resize(desktopWidth, desktopHeight)
	c.EmulateMedia("prefers-color-scheme", "light")
	_, err := cluster.AwaitReady(ctx)
	noError(t, err)
	for i := range cluster.Nodes() {
		node := newFranz(t, cluster.Node(i), opts...)
		eventually(t, func() (bool, string) {
			resp, err := kmsg.NewPtrDescribeClusterRequest().RequestWith(ctx, node.SeedBrokers()[0])
			return err == nil && len(resp.Brokers) == cluster.Nodes(), fmt.Sprintf("node %d does not see all nodes: %v", i+1, err)
		})
		node.Close()
	}
	return c
}

// visit follows a link to a route, without loading the page again.
func (c *console) visit(route string) {
	c.t.Helper()

	// After a click, the browser can delay hashchange. The page would then never show the clicked
	// route, and would keep the data that it had loaded before.
	c.Eval(`import("./console/lib/redraw.js").then(({ redraw }) => redraw())`, nil)
	c.Eval(fmt.Sprintf(`new Promise((resolve) => { location.hash = %s; setTimeout(resolve); })`, browser.Literal("#/"+route)), nil)
}

// textsOf returns an expression for the texts of the visible elements that match a selector, with
// single spaces for all white space.
func textsOf(selector string) string {
	return fmt.Sprintf(`[...document.querySelectorAll(%s)].filter((e) => e.checkVisibility())
		.map((e) => e.innerText.trim().replace(/\s+/g, " "))`, browser.Literal(selector))
}

// shows waits until the elements that match a selector have exactly these texts.
func (c *console) shows(selector string, want ...string) {
	c.t.Helper()
	c.Await(fmt.Sprintf(`JSON.stringify(%s) === JSON.stringify(%s ?? [])`, textsOf(selector), browser.Literal(want)))
}

// mentions waits until an element that matches a selector contains a text.
func (c *console) mentions(selector, text string) {
	c.t.Helper()
	c.Await(fmt.Sprintf(`%s.some((text) => text.includes(%s))`, textsOf(selector), browser.Literal(text)))
}

// column returns the selector of a column of a card's table. The first is 1.
func column(card string, n int) string {
	return fmt.Sprintf("%s tbody > tr:not(.detail) > td:nth-child(%d)", card, n)
}

// Click waits until nothing is loading, because arriving content would move the target.
func (c *console) Click(selector, text string) {
	c.t.Helper()
	c.Browser.Click("body:not(:has(.loading, [aria-busy])) "+selector, text)
}

// submit clicks the dialog's submit button.
func (c *console) submit(text string) {
	c.t.Helper()
	c.Click("dialog footer button:last-child:not([aria-disabled])", text)
}

// awaitRefresh waits until the page has received and drawn a new response from a route of the API.
func (c *console) awaitRefresh(route string) {
	c.t.Helper()
	c.Eval(`performance.clearResourceTimings()`, nil)
	c.Await(fmt.Sprintf(`performance.getEntriesByType("resource").some((e) => e.name.includes(%q))`, "/v1/"+route))
	c.Eval(`new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)))`, nil)
}

// inspect checks that the current view has no element from a user's text and fits a phone. With
// -console-screenshots, it also writes the view in both themes and at both widths.
func (c *console) inspect(name string) {
	c.t.Helper()
	c.Await(`!document.querySelector(".loading, .injected")`)
	if c.input == "keyboard" {
		c.mustFitPhone()
		c.screenshot(name + "-keyboard")
		return
	}
	c.screenshot(name)
	c.Resize(phoneWidth, desktopHeight)
	c.mustFitPhone()
	c.screenshot(name + "-phone")
	c.Resize(desktopWidth, desktopHeight)
	if *consoleScreenshots != "" {
		c.EmulateMedia("prefers-color-scheme", "dark")
		c.screenshot(name + "-dark")
		c.EmulateMedia("prefers-color-scheme", "light")
	}
}

// inspectPart is inspect for a part of the view that may be below the first screen.
func (c *console) inspectPart(name, selector string) {
	c.t.Helper()
	c.part = selector
	c.inspect(name)
	c.part = ""
}

func (c *console) mustFitPhone() {
	c.t.Helper()
	c.Await(fmt.Sprintf(`innerWidth === %d && [document.documentElement, document.querySelector("dialog")]
		.every((e) => !e || e.scrollWidth <= e.clientWidth)`, phoneWidth))
}

func (c *console) screenshot(name string) {
	c.t.Helper()
	if *consoleScreenshots != "" {
		c.writeImage(filepath.Join(*consoleScreenshots, name+".png"))
	}
}

func (c *console) writeImage(path string) {
	c.t.Helper()
	if c.part != "" {
		c.Eval(fmt.Sprintf(`document.querySelector(%q).scrollIntoView()`, c.part), nil)
	}
	c.Eval(`new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)))`, nil)
	noError(c.t, os.WriteFile(path, c.Screenshot(), 0o644))
}

// mustHaveNoErrors checks that there was no script error and no violation of the Content Security
// Policy. Failed requests are part of the tests.
func (c *console) mustHaveNoErrors() {
	c.t.Helper()
	failedRequest := func(line string) bool { return strings.Contains(line, "Failed to load resource") }
	if errors := slices.DeleteFunc(c.ConsoleErrors(), failedRequest); len(errors) > 0 {
		c.t.Errorf("console errors: %q", errors)
	}
}

// mustBeClean checks that there was no error, and no request outside the console's URL.
func (c *console) mustBeClean() {
	c.t.Helper()
	c.mustHaveNoErrors()
	requests := c.Requests()
	if !slices.Contains(requests, c.url+"v1/stats") {
		c.t.Errorf("requests = %q, want those of the page", requests)
	}
	for _, url := range requests {
		if strings.HasPrefix(url, "http") && !strings.HasPrefix(url, c.url) {
			c.t.Errorf("request to %s, want only %s", url, c.url)
		}
	}
}

// createTopic creates a topic with a Kafka client. settings are names and values.
func (c *console) createTopic(name string, partitions int32, replicas int16, settings ...string) {
	c.t.Helper()
	configs := map[string]*string{}
	for pair := range slices.Chunk(settings, 2) {
		configs[pair[0]] = &pair[1]
	}
	_, err := c.admin.CreateTopic(c.ctx, partitions, replicas, configs, name)
	noError(c.t, err)
}

func (c *console) produce(records ...*kgo.Record) {
	c.t.Helper()
	noError(c.t, c.client.ProduceSync(c.ctx, records...).FirstErr())
}

// awaitSetting waits until a Kafka client sees a topic's setting.
func (c *console) awaitSetting(topic, name, want string) {
	c.t.Helper()
	eventually(c.t, func() (bool, string) {
		described, err := c.admin.DescribeTopicConfigs(c.ctx, topic)
		noError(c.t, err)
		has := func(c kadm.Config) bool { return c.Key == name && c.MaybeValue() == want }
		return slices.ContainsFunc(described[0].Configs, has), fmt.Sprintf("%s of %s is not %s", name, topic, want)
	})
}
