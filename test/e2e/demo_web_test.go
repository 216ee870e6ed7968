//go:build integration

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/browser"
)

var screenshot = flag.String("screenshot", "", "make TestDemoPage write the README's picture to this `file`")

// phoneWidth is the narrowest screen that the page must fit, in CSS pixels.
const phoneWidth = 360

// pageEvent holds the fields of a line of `oncemq demo --json` that the page must show.
type pageEvent struct {
	Type, Title, Text string
	Cluster           struct {
		Nodes []struct {
			ID          int
			Role, State string
			LogEnd      int `json:"log_end"`
		}
		HighWatermark int `json:"high_watermark"`
		Log           []struct {
			Offset          int
			Invoice, Amount string
			Duplicate       bool
		}
	}
	Attempt struct{ Row map[string]string }
	Result  struct {
		Copies int
		Amount string
	}
}

func indexOfType(events []pageEvent, eventType string) int {
	return slices.IndexFunc(events, func(e pageEvent) bool { return e.Type == eventType })
}

func lastCluster(events []pageEvent) (last pageEvent) {
	for _, e := range events {
		if e.Type == "cluster" {
			last = e
		}
	}
	return last
}

// records returns the text of each record of a cluster event below the offset end.
func (e pageEvent) records(end int) (texts []string) {
	for _, r := range e.Cluster.Log {
		if mark := map[bool]string{true: "duplicate"}[r.Duplicate]; r.Offset < end {
			texts = append(texts, fmt.Sprintln(r.Offset, mark, r.Invoice, r.Amount))
		}
	}
	return texts
}

// webDemo is a running `oncemq demo --web --json`.
type webDemo struct {
	*command
	url     string
	tempDir string
}

func startWebDemo(t *testing.T, args ...string) webDemo {
	t.Helper()
	d := webDemo{command: &command{t: t}, tempDir: t.TempDir()}
	binary := oncemq(t)
	ctx, cancel := context.WithTimeout(t.Context(), 10*waitTimeout)
	t.Cleanup(cancel)
	d.cmd = exec.CommandContext(ctx, binary, append([]string{"demo", "--web", "--json"}, args...)...)
	d.cmd.Env = append(os.Environ(), "TMPDIR="+d.tempDir)
	stdout, err := d.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	stderr, err := d.cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	d.stdout, d.stderr = bufio.NewReader(stdout), bufio.NewReader(stderr)
	if err := d.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.cmd.Wait() })
	line, _ := d.stderr.ReadString('\n')
	if d.url = regexp.MustCompile(`http://127\.0\.0\.1:\d+/`).FindString(line); d.url == "" {
		t.Fatalf("first line of stderr = %q, want a loopback URL", line)
	}
	return d
}

// events reads stdout up to the summary.
func (d webDemo) events() (events []pageEvent) {
	d.t.Helper()
	for lines := json.NewDecoder(d.stdout); len(events) == 0 || events[len(events)-1].Type != "summary"; {
		var e pageEvent
		if err := lines.Decode(&e); err != nil {
			d.t.Fatalf("read event %d: %v", len(events), err)
		}
		events = append(events, e)
	}
	return events
}

// stop interrupts the command, which must leave no file behind. Its exit code must be 0 if the run
// had ended, and must otherwise report the interruption.
func (d webDemo) stop() {
	d.t.Helper()
	d.interrupt()
	code := exitInterrupted
	if stderr, _ := io.ReadAll(d.stderr); bytes.Contains(stderr, []byte("The page stays at "+d.url)) {
		code = 0
	}
	d.mustExit(code)
	if left, err := os.ReadDir(d.tempDir); err != nil || len(left) > 0 {
		d.t.Errorf("temporary directory holds %v (%v), want nothing", left, err)
	}
}

// demoPage is the page in a browser.
type demoPage struct {
	*browser.Browser
	t *testing.T
}

// open loads the page and waits for the run's status. With reduced motion the page starts paused,
// so the test decides which step it shows.
func (p demoPage) open(url, status string) {
	p.t.Helper()
	p.EmulateMedia("prefers-reduced-motion", "reduce")
	p.Open(url)
	p.Await(fmt.Sprintf(`document.getElementById("run").textContent === %q`, status))
}

func (p demoPage) repeat(key browser.Key, times int) {
	p.t.Helper()
	p.Press(slices.Repeat([]browser.Key{key}, times)...)
}

// seek moves the slider, which renders the page once instead of once per step.
func (p demoPage) seek(step int) {
	p.t.Helper()
	p.Eval(fmt.Sprintf(`Object.assign(document.getElementById("step"), {value: %d})
		.dispatchEvent(new Event("input"))`, step), nil)
}

// mustShow compares the text of the elements that match selector, ignoring the kind of white space.
func (p demoPage) mustShow(selector string, want ...string) {
	p.t.Helper()
	got := p.Texts(selector)
	same := func(a, b string) bool { return slices.Equal(strings.Fields(a), strings.Fields(b)) }
	if !slices.EqualFunc(got, want, same) {
		p.t.Fatalf("%s shows\n%q, want\n%q", selector, got, want)
	}
}

func (p demoPage) mustHold(condition string) {
	p.t.Helper()
	var holds bool
	if p.Eval(condition, &holds); !holds {
		p.t.Fatalf("false in the page: %s", condition)
	}
}

// mustShowScene checks the table and the brokers against the events of a scene so far.
func (p demoPage) mustShowScene(events []pageEvent) {
	p.t.Helper()
	var cells []string
	for _, e := range events {
		if row := e.Attempt.Row; e.Type == "attempt" {
			cells = append(cells, row["attempt"], row["batch_carries"], row["leader_expects"], row["leader_does"], row["log_after"])
		}
	}
	p.mustShow("#title", events[0].Title)
	p.mustShow("#attempts td", cells...)

	var want []string
	last := lastCluster(events)
	for _, node := range last.Cluster.Nodes {
		want = append(want, fmt.Sprint("Node ", node.ID))
		want = append(want, map[string][]string{"up": {node.Role}, "slow": {node.Role, "slow"}, "down": {"down"}}[node.State]...)
		want = append(want, last.records(node.LogEnd)...)
		if node.Role == "leader" {
			want = append(want, fmt.Sprint("high watermark ", last.Cluster.HighWatermark))
		}
	}
	p.mustShow(".broker :is(h3, .badge, .stored, .watermark)", want...)
}

// TestDemoPage compares the page with the run, and operates it by keyboard. Its checks share one
// run and one browser. It is not parallel, because Chromium would take the CPU from other clusters.
func TestDemoPage(t *testing.T) {
	demo := startWebDemo(t, "--all")
	p := demoPage{browser.Start(t), t}
	var scenes [][]pageEvent
	for _, e := range demo.events() {
		if e.Type == "scene" {
			scenes = append(scenes, nil)
		}
		scenes[len(scenes)-1] = append(scenes[len(scenes)-1], e)
	}

	p.Resize(phoneWidth, 740)
	p.checkScenes(demo.url, scenes)
	p.Resize(1024, 600)
	p.checkControls(demo.url, scenes[0])
	p.checkMessageMoves(demo.url, scenes[0])
	if errors := p.ConsoleErrors(); len(errors) > 0 {
		t.Errorf("console errors: %q", errors)
	}
	requests := p.Requests()
	foreign := func(url string) bool { return strings.HasPrefix(url, "http") && !strings.HasPrefix(url, demo.url) }
	if !slices.Contains(requests, demo.url+"events") || slices.ContainsFunc(requests, foreign) {
		t.Errorf("requests = %q, want the events, and nothing outside %s", requests, demo.url)
	}
	p.checkFailures(demo.url)
	demo.stop()

	if *screenshot != "" {
		short := startWebDemo(t)
		defer short.stop()
		p.Resize(1280, 1390)
		p.open(short.url, "Run complete")
		p.Press(browser.End)
		if err := os.WriteFile(*screenshot, p.Screenshot(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// checkScenes compares the middle and the end of each scene with its events.
func (p demoPage) checkScenes(url string, scenes [][]pageEvent) {
	p.open(url, "Run complete")
	for i, events := range scenes {
		p.Press(browser.Key(strconv.Itoa(i + 1)))
		var first int
		p.Eval(`document.getElementById("step").valueAsNumber`, &first)
		end := indexOfType(events, "result") + 1
		for _, n := range []int{end / 2, end} {
			p.seek(first + n - 2) // the first step has two events: the scene and its brokers
			p.mustShowScene(events[:n])
			p.mustHold(fmt.Sprint("document.documentElement.scrollWidth <= ", phoneWidth))
		}
		result := events[end-1]
		p.mustShow("[aria-live]", result.Text)
		noun := map[bool]string{true: "charge", false: "charges"}[result.Result.Copies == 1]
		p.mustShow(".result:last-child .charges", fmt.Sprintln(result.Result.Copies, noun, "of", result.Result.Amount))
	}
	p.Press(browser.End)
	p.mustShow(".charges", "3 charges of 40.00", "1 charge of 40.00", "4 charges of 40.00", "1 charge of 40.00")
	p.mustShowScene(scenes[3])
	p.mustShow(".added", "leads partition 1: 0 records")
	var records []string
	for _, events := range scenes[:4] {
		last := lastCluster(events)
		records = append(records, last.records(last.Cluster.HighWatermark)...)
	}
	p.mustShow(".result .record", records...)
	p.mustShow(".counted .amount", slices.Repeat([]string{"40.00"}, 3+1+4+1)...)
}

// checkControls reaches each control with Tab, and operates it.
func (p demoPage) checkControls(url string, events []pageEvent) {
	p.open(url, "Run complete")
	mustBeAt := func(step int) { p.mustHold(fmt.Sprintf(`document.getElementById("step").value == %d`, step)) }
	tabTo := func(id string, tabs int) {
		p.repeat(browser.Tab, tabs)
		p.mustHold(fmt.Sprintf(`document.activeElement.matches(%q) &&
			getComputedStyle(document.activeElement).outlineStyle === "solid"`, id))
	}
	p.mustShow("#play", "Play")
	p.Press(browser.Left)
	mustBeAt(1)

	tabTo("#scenes :nth-child(2)", 2)
	p.Press(browser.Enter)
	p.mustHold(`document.activeElement.ariaCurrent === "true"`)
	p.Press(browser.Home, browser.Right, browser.Right)
	tabTo("#back", len(p.Texts("#scenes button")))
	p.Press(browser.Space)
	mustBeAt(2)
	tabTo("#forward", 1)
	p.Press(browser.Enter, browser.Enter)
	mustBeAt(4)
	tabTo("#restart", 1)
	p.Press(browser.Enter)
	mustBeAt(1)
	tabTo("#step", 1)
	p.Press(browser.Right)
	mustBeAt(2)

	p.Press(browser.End, browser.Space) // after the last step, Play starts again
	p.mustShow("#play", "Pause")
	p.Await(`document.getElementById("step").value > 1`)
	p.Press(browser.Space)
	p.mustShow("#play", "Play")
	p.Press(browser.Home)
	p.mustShowScene(events[:2])
}

// checkMessageMoves follows the first request from its producer to the leader, and to its timeout.
func (p demoPage) checkMessageMoves(url string, events []pageEvent) {
	p.open(url, "Run complete")
	request := indexOfType(events, "request")
	p.repeat(browser.Right, request-1)
	p.mustShow(".packet", "1")
	p.mustHold(`document.getAnimations().length === 0`)

	// Stopping the page's animation clock makes the check independent of the machine's speed.
	p.EmulateMedia("prefers-reduced-motion", "no-preference")
	p.FreezeAnimations()
	p.Press(browser.Left, browser.Right)
	const touches = `((a, b) => Math.max(a.left - b.right, b.left - a.right, a.top - b.bottom, b.top - a.bottom) < 10)(
		...[".packet", %q].map((s) => document.querySelector(s).getBoundingClientRect()))`
	p.mustHold(fmt.Sprintf(touches+" && !"+touches, ".producer", ".broker.leader"))
	p.Eval(`document.querySelector(".packet").getAnimations()[0].finish()`, nil)
	p.mustHold(fmt.Sprintf(touches+" && !"+touches, ".broker.leader", ".producer"))

	p.Press(browser.Right) // the follower that is not slow copies the batch
	p.mustShow(".packet.replication", "+3")
	p.repeat(browser.Right, indexOfType(events, "response")-request-1)
	p.mustShow(".label.timed_out", "timed out attempt 1")

	p.Open(url) // without reduced motion, the page plays by itself
	p.Await(`document.getElementById("step").value > 1`)
}

// checkFailures serves the binary's page with a made-up stream, which has markup in every text.
func (p demoPage) checkFailures(demoURL string) {
	const markup = `<img src=x class=injected>`
	const request = `"request":{"number":1,"producer":"@","node":1,"payments":[]}`
	var stream string
	for _, event := range []string{
		`"type":"scene","title":"@"`,
		`"type":"cluster","cluster":{"topic":"@","nodes":[{"id":1,"role":"leader","state":"up","log_end":1}],` +
			`"log":[{"offset":0,"invoice":"@","amount":"@"}]}`,
		`"type":"request",` + request,
		`"type":"response","response":{"outcome":"rejected"},` + request,
		`"type":"attempt","attempt":{"row":{"attempt":"@"}},` + request,
		`"type":"result","result":{"invoice":"@","amount":"@","copies":2,"guarantees_held":false}`,
	} {
		stream += `data: {"text":"@",` + event + "}\n\n"
	}
	target, err := url.Parse(demoURL)
	if err != nil {
		p.t.Fatal(err)
	}
	for _, c := range []struct{ ending, status, failure string }{
		{"event: end\ndata: {\"error\":\"@\"}\n\n", "Run failed", "The run failed: " + markup},
		{"", "Disconnected", "The server stopped responding before the run ended. See its terminal."},
	} {
		mux := http.NewServeMux()
		mux.Handle("/", httputil.NewSingleHostReverseProxy(target))
		mux.HandleFunc("/events", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprint(w, strings.ReplaceAll(stream+c.ending, "@", markup))
		})
		server := httptest.NewServer(mux)
		p.t.Cleanup(server.Close)

		p.open(server.URL, c.status)
		p.Press(browser.End)
		p.mustShow("[role=alert]", c.failure)
		p.mustShow("#title, #description, #narration, .invoice, .amount, td:first-child", slices.Repeat([]string{markup}, 6)...)
		p.mustShow(".broken", "The brokers broke a guarantee.")
		p.mustHold(`document.querySelector(".injected") === null`)
	}
}

func TestDemoWebInterruptedWithOpenStream(t *testing.T) {
	t.Parallel()
	demo := startWebDemo(t, "--all")
	response, err := http.Get(demo.url + "events")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if _, err := bufio.NewReader(response.Body).ReadString('\n'); err != nil {
		t.Fatalf("read the first event: %v", err)
	}
	demo.stop()
}

func TestDemoWebRejectsBadAddresses(t *testing.T) {
	t.Parallel()
	busy := httptest.NewServer(http.NotFoundHandler())
	defer busy.Close()
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"--web-listen", "127.0.0.1:0"}, exitUsage, "--web-listen requires --web"},
		{[]string{"--web", "--web-listen", "8080"}, exitUsage, "--web-listen: "},
		{[]string{"--web", "--web-listen", ""}, exitUsage, "--web-listen: "},
		{[]string{"--web", "--web-listen", busy.Listener.Addr().String()}, exitFailure, "address already in use"},
	} {
		binary := oncemq(t)
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		cmd := exec.CommandContext(ctx, binary, append([]string{"demo"}, c.args...)...)
		output, _ := cmd.CombinedOutput()
		cancel()
		if code := cmd.ProcessState.ExitCode(); code != c.code || !strings.Contains(string(output), c.want) {
			t.Errorf("demo %q: code %d, output %q; want code %d and %q", c.args, code, output, c.code, c.want)
		}
	}
}
