//go:build soak

package packaging_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// startPrometheus starts a Prometheus that scrapes c and evaluates the alerts, and returns its URL.
func startPrometheus(t *testing.T, c *monitoredCluster) string {
	t.Helper()
	alerts, err := filepath.Abs(alertsFile)
	if err != nil {
		t.Fatal(err)
	}
	dir, address := t.TempDir(), freeAddr(t)
	config := testcert.WriteFile(dir, "prometheus.yaml", fmt.Appendf(nil, `
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [%q]
scrape_configs: [{job_name: oncemq, static_configs: [{targets: [%q, %q, %q]}]}]
`, alerts, c.Broker(1).HTTPAddr(), c.Broker(2).HTTPAddr(), c.Broker(3).HTTPAddr()))
	cmd := exec.CommandContext(t.Context(), "prometheus", "--config.file", config, "--storage.tsdb.path", dir,
		"--web.listen-address", address, "--log.level", "warn")
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	return "http://" + address
}

func TestPrometheusEvaluatesDashboardAndAlerts(t *testing.T) {
	c := startMonitoredCluster(t)
	base := startPrometheus(t, c)
	variables := strings.NewReplacer("$job", "oncemq", "$instance", ".*", "$__rate_interval", "1m", "$__range", "1h")
	hasValues := func(expr string) error {
		var response struct {
			Data struct{ Result []struct{ Value [2]any } }
		}
		body, err := fetch(http.DefaultClient, newGet(t, base+"/api/v1/query?query="+url.QueryEscape(variables.Replace(expr))))
		if err == nil {
			err = json.Unmarshal([]byte(body), &response)
		}
		if err == nil && (len(response.Data.Result) == 0 || response.Data.Result[0].Value[1] == "NaN") {
			err = fmt.Errorf("no value for %s", expr)
		}
		return err
	}
	for _, p := range readDashboard(t).Panels {
		for _, target := range p.Targets {
			await(t, p.Title, func() error {
				c.use(t) // a rate needs events between scrapes
				return hasValues(target.Expr)
			})
		}
	}

	await(t, "evaluate the alerts", func() error {
		body, err := fetch(http.DefaultClient, newGet(t, base+"/api/v1/rules"))
		if err == nil && strings.Count(body, `"health":"ok"`) != len(readAlertRules(t)) {
			err = errors.New(body)
		}
		return err
	})
	await(t, "a healthy cluster has no critical alert", func() error { return hasValues(`absent(ALERTS{severity="critical"})`) })
	c.Stop(3)
	await(t, "alerts after a node has stopped", func() error {
		return errors.Join(hasValues(`ALERTS{alertname="OnceMQNodeDown"}`), hasValues(`ALERTS{alertname="OnceMQPartitionsUnderReplicated"}`))
	})
}

// Partition 0 gets 30 duplicates while its leadership goes from a to b and back, and a reports an old
// value for one more scrape. The topic is then created again, and gets 5.
func TestPrometheusCountsDuplicatesAcrossFailovers(t *testing.T) {
	var expr string
	for _, p := range readDashboard(t).Panels {
		if p.Title == "Records of topics with idempotency keys" {
			expr = strings.NewReplacer("$job", "oncemq", "$__range", "7d").Replace(p.Targets[0].Expr)
		}
	}
	const series = `oncemq_dedup_records_total{job="oncemq", topic="payments", partition="0", outcome="duplicate"`
	file := testcert.WriteFile(t.TempDir(), "test.yaml", fmt.Appendf(nil, `
tests:
  - interval: 1m
    input_series:
      - {series: '%[1]s, topic_id="x", instance="a"}', values: 100 110 110 stale _ 127 130 stale}
      - {series: '%[1]s, topic_id="x", instance="b"}', values: _ _ 115 125 stale}
      - {series: '%[1]s, topic_id="y", instance="b"}', values: _x8 0 5}
    promql_expr_test:
      - {expr: %[2]q, eval_time: 10m, exp_samples: [{labels: '{outcome="duplicate"}', value: 35}]}
`, series, expr))
	if out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

func TestPrometheusNamesTheTopicsThatFillADisk(t *testing.T) {
	alerts, err := filepath.Abs(alertsFile)
	if err != nil {
		t.Fatal(err)
	}
	file := testcert.WriteFile(t.TempDir(), "test.yaml", fmt.Appendf(nil, `
rule_files: [%q]
tests:
  - interval: 1m
    input_series:
      - {series: 'oncemq_disk_full_in_seconds{job="oncemq", instance="a"}', values: 432000x70}
      - {series: 'oncemq_disk_full_in_seconds{job="oncemq", instance="b"}', values: 700000x70}
      - {series: 'oncemq_disk_topic_daily_growth_bytes{job="oncemq", instance="a", topic="payments"}', values: 2147483648x70}
      - {series: 'oncemq_disk_topic_daily_growth_bytes{job="oncemq", instance="a", topic="idle"}', values: 0x70}
      - {series: 'oncemq_disk_topic_daily_growth_bytes{job="oncemq", instance="b", topic="orders"}', values: 1024x70}
    alert_rule_test:
      - {alertname: OnceMQDiskFilling, eval_time: 50m}
      - alertname: OnceMQDiskFilling
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: oncemq, instance: a, severity: warning}
            exp_annotations:
              summary: The disk of a will be full in 5d 0h 0m 0s
              description: Enlarge the disk, or limit the retention of a topic. Topic payments grows by 2GiB a day.
              runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/operate.md#disk-space
`, alerts))
	if out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
