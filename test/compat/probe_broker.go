package compat

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// serveArgs run a broker on the directory data. Every address is explicit, so that a broken default
// or variable cannot make the probe touch another broker on this machine.
func serveArgs(kafka, web string, more ...string) []string {
	return append([]string{
		"serve", "--data", "data", "--listen", kafka, "--http", web, "--set", "disk.reserve.bytes=4096",
		"--set", "offsets.topic.num.partitions=1", "--set", "group.initial.rebalance.delay.ms=0",
	}, more...)
}

// withBroker starts a broker on a data directory, calls probe with its HTTP address, and stops it.
func (p *prober) withBroker(data string, probe func(web string)) {
	var web string
	for _, addr := range []*string{&p.kafka, &web} {
		var err error
		if *addr, err = brokerproc.FreeAddr(); p.failed("serve", err) {
			return
		}
	}
	systemd, err := net.ListenPacket("unixgram", filepath.Join(p.dir, data+".notify"))
	if p.failed("listen on NOTIFY_SOCKET", err) {
		return
	}
	defer systemd.Close()
	defer context.AfterFunc(p.ctx, func() { _ = systemd.Close() })()

	serve := p.command([]string{"NOTIFY_SOCKET=" + data + ".notify"}, serveArgs(p.kafka, web, "--pprof", "--data", data)...)
	var log strings.Builder
	serve.Stderr = &log
	if p.failed("serve", serve.Start()) {
		return
	}
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		_ = serve.Wait()
		_ = systemd.Close()
	}()
	state := make([]byte, 256)
	n, _, err := systemd.ReadFrom(state)
	if err != nil {
		<-exited
		p.failed("serve", fmt.Errorf("no message on NOTIFY_SOCKET: %v:\n%s", serve.ProcessState, &log))
		return
	}
	p.add("environment NOTIFY_SOCKET: receives %s", state[:n])

	probe(web)

	p.failed("stop the broker", serve.Process.Signal(syscall.SIGTERM))
	<-exited
	p.add("run serve (SIGTERM): exit %d", serve.ProcessState.ExitCode())
}

// probeBroker adds the facts that need a broker, apart from those of probeFeatures and
// probeVersion4.
func (p *prober) probeBroker(web string) {
	p.probeClientCommands()
	p.failed("probe the API versions", withNode(p.kafka, p.probeAPIVersions))
	p.failed("probe the settings", withNode(p.kafka, p.probeSettings))
	p.probeRoutes(web)
	p.probeMetrics(web)
	p.probeOperations(web)
	p.record("serve (directory in use)", p.command(nil, serveArgs("127.0.0.1:0", "127.0.0.1:0")...))
	p.record("serve (port in use)", p.command(nil, serveArgs(p.kafka, "127.0.0.1:0")...))
	p.record("check-data (directory in use)", p.command(nil, "check-data", "data"))
}

func (p *prober) probeAPIVersions(conn *rawclient.Client) error {
	versions, err := rawclient.Roundtrip[*kmsg.ApiVersionsResponse](conn, kmsg.NewPtrApiVersionsRequest())
	if err != nil {
		return err
	}
	for _, api := range versions.ApiKeys {
		for v := api.MinVersion; v <= api.MaxVersion; v++ {
			p.add("api %s: version %d", kmsg.NameForKey(api.ApiKey), v)
		}
	}
	return nil
}

// probeSettings adds the settings that DescribeConfigs reports.
func (p *prober) probeSettings(conn *rawclient.Client) error {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version = 4
	req.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1"},
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "corrupt"},
	}
	resp, err := rawclient.Roundtrip[*kmsg.DescribeConfigsResponse](conn, req)
	if err != nil {
		return err
	}
	for _, resource := range resp.Resources {
		scope := strings.ToLower(resource.ResourceType.String())
		for _, c := range resource.Configs {
			p.add("%s-setting %s: type %s", scope, c.Name, c.ConfigType)
			if !c.ReadOnly {
				p.add("%s-setting %s: dynamic", scope, c.Name)
			}
			// Broker values include paths and addresses. probeConfiguration has their defaults.
			if scope == "topic" {
				p.add("%s-setting %s: default %s", scope, c.Name, toJSON(c.Value))
			}
		}
	}
	return nil
}

func (p *prober) get(web, path string) (status int, mediaType, body string) {
	return p.send(web, http.MethodGet, path, "")
}

// send returns the status, media type and body of a response. The status is 0 after an error.
func (p *prober) send(web, method, path, jsonBody string) (status int, mediaType, body string) {
	what := method + " " + path
	req, err := http.NewRequestWithContext(p.ctx, method, "http://"+web+path, strings.NewReader(jsonBody))
	if p.failed(what, err) {
		return 0, "", ""
	}
	req.Close = true
	if jsonBody != "" {
		req.Header.Set("Content-Type", "application/json")
	}

	resp, err := http.DefaultClient.Do(req)
	if p.failed(what, err) {
		return 0, "", ""
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	p.failed(what, err)
	mediaType, _, _ = strings.Cut(resp.Header.Get("Content-Type"), ";")
	return resp.StatusCode, mediaType, string(content)
}

func (p *prober) probeRoutes(web string) {
	for _, path := range []string{
		"/livez", "/readyz", "/metrics", "/debug/pprof/", "/debug/pprof/cmdline", "/debug/pprof/heap",
		"/debug/pprof/profile?seconds=1", "/debug/pprof/symbol", "/debug/pprof/trace?seconds=0.01",
	} {
		status, mediaType, _ := p.get(web, path)
		p.add("route GET %s: %d %s", path, status, mediaType)
	}
}

var (
	// The go_* and process_* metrics belong to the Prometheus library and vary by platform.
	metricType   = regexp.MustCompile(`(?m)^# TYPE ((?:oncemq_|kafka_)\w+) (\w+)$`)
	metricSample = regexp.MustCompile(`(?m)^((?:oncemq_|kafka_)\w+)(?:\{(.*)\})? \S+$`)
	metricLabel  = regexp.MustCompile(`(\w+)="([^"]*)"`)
)

// addMetricNames adds the type and the label names of each metric on a page.
func (p *prober) addMetricNames(page string) {
	for _, m := range metricType.FindAllStringSubmatch(page, -1) {
		p.add("metric %s: type %s", m[1], m[2])
	}
	for _, m := range metricSample.FindAllStringSubmatch(page, -1) {
		var names []string
		for _, label := range metricLabel.FindAllStringSubmatch(m[2], -1) {
			names = append(names, label[1])
		}
		p.add("metric %s: labels {%s}", m[1], strings.Join(names, ","))
	}
}

// probeMetrics adds the type, the label names and the label values of each metric.
func (p *prober) probeMetrics(web string) {
	_, _, page := p.get(web, "/metrics")
	p.addMetricNames(page)
	for _, m := range metricSample.FindAllStringSubmatch(page, -1) {
		metric, labels := m[1], metricLabel.FindAllStringSubmatch(m[2], -1)
		var names, pairs []string
		for _, label := range labels {
			names, pairs = append(names, label[1]), append(pairs, label[0])
		}
		switch {
		case len(labels) == 0, metric == "oncemq_build_info":
		case metric == "oncemq_request_errors_total" && !strings.Contains(m[2], "TOPIC_ALREADY_EXISTS"):
			// Other errors depend on timing and on the requests that the commands choose to send.
		case slices.Contains(names, "le"):
			p.add("metric %s: series {%s}", metric, pairs[slices.Index(names, "le")])
		default:
			p.add("metric %s: series {%s}", metric, m[2])
		}
	}
}
