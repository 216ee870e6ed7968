//go:build integration

package packaging_test

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

const chartDir = "../../packaging/helm/oncemq"

// securedValues turn on every protection, and everything for monitoring.
const securedValues = `
clusterSecret: {secretName: cluster-key}
tls: {secretName: certificate}
sasl: {mechanisms: [SCRAM-SHA-512]}
admin: {secretName: first-admin}
http: {login: true}
settings: {log.retention.ms: 2592000000, log.segment.bytes: 64MiB, auto.create.topics.enable: false, transactions.enable: true}
extraArgs: ["--rack=$(POD_NAME)"]
external: {enabled: true, domain: kafka.invalid, tlsSecretName: public-certificate, pods: [{}, {advertisedHost: other.invalid, advertisedPort: 443}]}
mirror: {enabled: true, source: {secretName: old}, destination: {secretName: new}, topics: 'orders\..*', acls: true, extraArgs: [--interval=100ms]}
outbox: {enabled: true, database: {secretName: shop-db, caSecretName: shop-db-ca}, client: {secretName: relay}, table: public.events}
monitoring:
  podMonitor: {enabled: true, caSecretName: certificate, loginSecretName: scraper}
  prometheusRule: {enabled: true}
  dashboard: {enabled: true}
`

// chartObject has the fields that the tests read, of all kinds of Kubernetes objects.
type chartObject struct {
	Kind     string
	Metadata struct {
		Name        string
		Annotations map[string]string
	}
	Data map[string]string
	Spec struct {
		Replicas                 int
		ServiceName              string      `yaml:"serviceName"`
		PodManagementPolicy      string      `yaml:"podManagementPolicy"`
		ClusterIP                string      `yaml:"clusterIP"`
		PublishNotReadyAddresses bool        `yaml:"publishNotReadyAddresses"`
		Service                  serviceSpec `yaml:",inline"`
		Template                 yaml.Node
		VolumeClaimTemplates     []struct{ Metadata struct{ Name string } } `yaml:"volumeClaimTemplates"`
		Endpoints                []struct {
			Authorization struct{ Credentials struct{ Name, Key string } }
			BasicAuth     struct{ Password struct{ Name string } } `yaml:"basicAuth"`
		} `yaml:"podMetricsEndpoints"`
		Groups []struct{ Rules []alertRule }
	}
}

// helm runs a command of Helm that needs no Kubernetes, with values in YAML.
func helm(t *testing.T, values string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "helm", append(args, chartDir, "--namespace", "shop", "--values", "-")...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(values), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("helm %s: %w: %s%s", args[0], err, out, &stderr)
	}
	return string(out), err
}

// renderChart returns the objects of the release "pay", by KIND/NAME.
func renderChart(t *testing.T, values string) map[string]chartObject {
	t.Helper()
	out, err := helm(t, values, "template", "pay")
	objects := map[string]chartObject{}
	for decoder := yaml.NewDecoder(strings.NewReader(out)); err == nil; {
		var o chartObject
		if err = decoder.Decode(&o); err == nil {
			objects[o.Kind+"/"+o.Metadata.Name] = o
		}
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	return objects
}

func TestChartPassesLint(t *testing.T) {
	t.Parallel()
	for _, values := range []string{"", securedValues, openExternal("type: NodePort"), plaintextMirror, plaintextOutbox} {
		if _, err := helm(t, values, "lint", "--strict"); err != nil {
			t.Error(err)
		}
	}
}

func TestChartRejectsUnsafeValues(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"replicas: 1":                "at least founders",
		"{replicas: 4, founders: 4}": "founders",
		"{replicas: 2, founders: 1}": "two nodes",
		"{allowAnonymous: true, sasl: {mechanisms: [SCRAM-SHA-512]}}":                "needs clusterSecret",
		"{allowAnonymous: true, admin: {secretName: a}}":                             "needs sasl",
		"sasl: {mechanisms: [OAUTHBEARER]}":                                          "needs sasl",
		"http: {login: true}":                                                        "needs tls",
		"tls: {secretname: a}":                                                       "secretname",
		"mirror: {enabled: true}":                                                    "needs mirror.source",
		"{tls: {secretName: a}, mirror: {enabled: true, source: {secretName: b}}}":   "needs mirror.destination",
		"mirror: {source: {bootstrap: kafka}}":                                       "bootstrap",
		"outbox: {enabled: true}":                                                    "needs outbox.database",
		"{tls: {secretName: a}, outbox: {enabled: true, database: {secretName: b}}}": "needs outbox.client",
		"outbox: {database: {sslMode: verify}}":                                      "sslMode",
		"outbox: {database: {password: a}}":                                          "password",
	} {
		if _, err := helm(t, values, "template", "pay"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error = %v, want one with %q", values, err, want)
		}
	}
}

func TestChartHasTheMonitoringFiles(t *testing.T) {
	t.Parallel()
	objects := renderChart(t, securedValues)
	if objects["ConfigMap/pay-oncemq-dashboard"].Data["oncemq.json"] != ostest.ReadText(t, dashboardFile) {
		t.Errorf("the ConfigMap differs from %s", dashboardFile)
	}
	if login := objects["PodMonitor/pay-oncemq"].Spec.Endpoints[0].BasicAuth.Password.Name; login != "scraper" {
		t.Errorf("the PodMonitor logs in with the Secret %q, want that of loginSecretName", login)
	}
	var rules []alertRule
	for _, g := range objects["PrometheusRule/pay-oncemq"].Spec.Groups {
		rules = slices.Concat(rules, g.Rules)
	}
	if !reflect.DeepEqual(rules, readAlertRules(t)) {
		t.Errorf("the PrometheusRule differs from %s", alertsFile)
	}
}
