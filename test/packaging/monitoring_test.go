//go:build integration

package packaging_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.yaml.in/yaml/v4"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security/certfile"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

const (
	alertsFile    = "../../packaging/monitoring/alerts.yaml"
	dashboardFile = "../../packaging/monitoring/dashboard.json"
)

type alertRule struct {
	Alert, Expr         string
	Labels, Annotations map[string]string
}

type dashboard struct {
	Templating struct {
		List []struct{ Name, Type, Query string }
	}
	Panels []struct {
		Type, Title string
		Targets     []struct{ Expr, LegendFormat string }
	}
}

func readAlertRules(t *testing.T) (rules []alertRule) {
	t.Helper()
	var file struct{ Groups []struct{ Rules []alertRule } }
	if err := yaml.Unmarshal([]byte(ostest.ReadText(t, alertsFile)), &file); err != nil || len(file.Groups) == 0 {
		t.Fatalf("%s has no groups: %v", alertsFile, err)
	}
	for _, g := range file.Groups {
		rules = append(rules, g.Rules...)
	}
	return rules
}

func readDashboard(t *testing.T) (d dashboard) {
	t.Helper()
	if err := json.Unmarshal([]byte(ostest.ReadText(t, dashboardFile)), &d); err != nil || len(d.Panels) == 0 {
		t.Fatalf("%s has no panels: %v", dashboardFile, err)
	}
	return d
}

// submatches returns the first group of each match.
func submatches(pattern, text string) (groups []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		groups = append(groups, m[1])
	}
	return groups
}

// fetch returns the body of a response with status 200.
func fetch(client *http.Client, req *http.Request) (string, error) {
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", req.URL, resp.Status, body)
	}
	return string(body), err
}

func newGet(t *testing.T, url string) *http.Request {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	return req
}

func freeAddr(t *testing.T) string {
	t.Helper()
	address, err := brokerproc.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	return address
}

// monitoredCluster is three brokers with the features whose metrics are optional.
type monitoredCluster struct {
	*brokertest.Cluster
	client *kgo.Client
}

func startMonitoredCluster(t *testing.T) *monitoredCluster {
	t.Helper()
	var files certfile.Files
	files.Cert, files.Key = testcert.NewCA().Server().Write(t.TempDir(), "tls")
	cluster := brokertest.Start(t, 3, brokertest.OnDisk, brokertest.HTTP, func(_ int, cfg *broker.Config) {
		cfg.Listeners = []broker.ListenerConfig{{Name: "secure", Listen: "127.0.0.1:0", TLS: files}}
		cfg.AuditLog = filepath.Join(t.TempDir(), "audit")
	})

	client := kafkatest.NewFranz(t, kgo.SeedBrokers(cluster.Addr(1)), kgo.DefaultProduceTopic("payments"), kgo.ProducerLinger(0))

	c := &monitoredCluster{Cluster: cluster, client: client}
	configs := map[string]*string{"dedup.by": new("key"), "dedup.missing": new("reject")}
	if _, err := kadm.NewClient(c.client).CreateTopic(t.Context(), 1, 3, configs, "payments"); err != nil {
		t.Fatal(err)
	}
	c.joinShareGroup(t)
	c.pauseShareGroup(t)
	return c
}

// use causes the series that exist only after their first event: of a stored record, a gap, a
// committed offset and an error.
func (c *monitoredCluster) use(t *testing.T) {
	t.Helper()
	payment := kgo.Record{Topic: "payments", Key: []byte("invoice-1"), Value: []byte("10")}
	kafkatest.ProduceTogether(t, c.Addr(1), new(payment), new(payment))
	if err := c.client.ProduceSync(t.Context(), kgo.StringRecord("no key")).FirstErr(); !errors.Is(err, kerr.InvalidRecord) {
		t.Fatalf("record without a key: error = %v, want INVALID_RECORD", err)
	}
	var offsets kadm.Offsets
	offsets.AddOffset("payments", 0, 0, -1)
	for _, group := range []string{"billing", adminapi.CheckpointGroup} {
		await(t, "commit", func() error { return kadm.NewClient(c.client).CommitAllOffsets(t.Context(), group, offsets) })
	}
}

// joinShareGroup leaves a member in a share group until the test ends.
func (c *monitoredCluster) joinShareGroup(t *testing.T) {
	t.Helper()
	kafkatest.NewFranz(t, kgo.SeedBrokers(c.Addr(1)), kgo.ShareGroup("workers"), kgo.ConsumeTopics("payments"))

	await(t, "share group", func() error {
		if !strings.Contains(c.scrape(t), `oncemq_share_group_lag{group="workers"`) {
			return errors.New("it has not joined the partition")
		}
		return nil
	})
}

// pauseShareGroup adds a share group whose delivery has stopped.
func (c *monitoredCluster) pauseShareGroup(t *testing.T) {
	t.Helper()
	admin := adminclient.New(c.client, adminclient.Timeouts{})
	var start kadm.Offsets
	start.AddOffset("payments", 0, 0, -1)

	await(t, "pause", func() error {
		altered, err := admin.Admin.AlterShareGroupOffsets(t.Context(), "paused", start)
		return errors.Join(err, altered.Error(), admin.AlterGroupConfigs(t.Context(), "paused", map[string]string{"share.paused": "true"}, nil, false))
	})
}

func (c *monitoredCluster) scrape(t *testing.T) string {
	t.Helper()
	var all strings.Builder
	for _, b := range c.Brokers() {
		text, err := fetch(http.DefaultClient, newGet(t, "http://"+b.HTTPAddr()+"/metrics"))
		if err != nil {
			t.Fatal(err)
		}
		all.WriteString(text)
	}
	return all.String()
}

// checkMonitoring returns what the dashboard and the alerts name, and series lacks.
func checkMonitoring(series promSeries, d dashboard, rules []alertRule) (err error) {
	check := func(name, expr string, shown []string) {
		if missing := series.check(expr, shown...); missing != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", name, missing))
		}
	}
	for _, r := range rules {
		check(r.Alert, r.Expr, submatches(`\$labels\.(\w+)`, r.Annotations["summary"]+r.Annotations["description"]))
	}
	for _, v := range d.Templating.List {
		if v.Type == "query" {
			selector := strings.Join(submatches(`^label_values\((.*),`, v.Query), "")
			check("variable "+v.Name, selector, submatches(`(\w+)\)$`, v.Query))
		}
	}
	for _, p := range d.Panels {
		if p.Type != "row" && len(p.Targets) == 0 {
			err = errors.Join(err, fmt.Errorf("%s: no query", p.Title))
		}
		for _, target := range p.Targets {
			check(p.Title, target.Expr, submatches(`\{\{\s*(\w+)`, target.LegendFormat))
		}
	}
	return err
}

func TestDashboardAndAlertsUseExistingMetrics(t *testing.T) {
	c := startMonitoredCluster(t)
	c.use(t)
	clients := scrapeCopier(t, c.Addr(1)) + scrapeRelay(t, c.Addr(1))
	d, rules := readDashboard(t), readAlertRules(t)
	var series promSeries
	await(t, "missing from /metrics", func() error { // nodes compare their clocks in the background
		series = parsePromSeries(c.scrape(t) + clients)
		return checkMonitoring(series, d, rules)
	})

	for _, x := range []struct{ expr, summary, want string }{
		{`rate(oncemq_made_up_total[5m]) > 0`, "", "no metric oncemq_made_up_total"},
		{`oncemq_disk_full unless on (job) oncemq_made_up`, "", "no metric oncemq_made_up"},
		{`oncemq_batches_total{made_up="stored"}`, "", `made_up="stored"`},
		{`oncemq_batches_total{verdict!~"stored|made_up"}`, "", `verdict="made_up"`},
		{`oncemq_batches_total{verdict="stored", cause="in_window"}`, "", `cause="in_window"`},
		{`sum by (job, topic) (oncemq_batches_total)`, "", "label topic"},
		{`oncemq_disk_full`, "{{ $labels.cause }}", "label cause"},
	} {
		rule := alertRule{Expr: x.expr, Annotations: map[string]string{"summary": x.summary}}
		if err := checkMonitoring(series, dashboard{}, []alertRule{rule}); err == nil || !strings.Contains(err.Error(), x.want) {
			t.Errorf("%s: error = %v, want one with %q", x.expr, err, x.want)
		}
	}
}

func TestAlertsLinkToExistingRunbooks(t *testing.T) {
	for _, r := range readAlertRules(t) {
		link := strings.TrimPrefix(r.Annotations["runbook_url"], "https://github.com/oncemq/oncemq/blob/main/")
		file, anchor, _ := strings.Cut(link, "#")
		heading := regexp.MustCompile(`(?mi)^#+ ` + strings.ReplaceAll(regexp.QuoteMeta(anchor), "-", "[- ]") + `$`)
		if !heading.MatchString(ostest.ReadText(t, "../../"+file)) {
			t.Errorf("%s: %s has no heading for #%s", r.Alert, file, anchor)
		}
	}
}
