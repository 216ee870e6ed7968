package brokerproc

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// Metrics holds the value of each series, by its name and labels as /metrics prints them.
type Metrics map[string]float64

// Metrics reads /metrics.
func (b *Broker) Metrics(ctx context.Context) (Metrics, error) { return ReadMetrics(ctx, b.cfg.HTTP) }

// ReadMetrics reads /metrics from any process, such as a relay, that serves it at HOST:PORT.
func ReadMetrics(ctx context.Context, addr string) (Metrics, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/metrics", nil)
	if err != nil {
		return nil, fmt.Errorf("read metrics: %w", err)
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, fmt.Errorf("read metrics: %w", err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, fmt.Errorf("read metrics: %w", err)
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("read metrics: %s: %s", resp.Status, text)
	}
	metrics := make(Metrics)
	for line := range strings.Lines(string(text)) {
		space := strings.LastIndexByte(line, ' ')
		if space < 0 || line[0] == '#' {
			continue
		}
		if metrics[line[:space]], err = strconv.ParseFloat(strings.TrimSpace(line[space:]), 64); err != nil {
			return nil, fmt.Errorf("read metrics: %w", err)
		}
	}
	return metrics, nil
}

// Sum adds up the series of a metric that have all the given labels, each as NAME="VALUE". found is
// false if there is no such series.
func (m Metrics) Sum(name string, labels ...string) (sum float64, found bool) {
	for series, value := range m {
		seriesName, list, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
		missing := func(label string) bool { return !strings.Contains(","+list, ","+label) }
		if seriesName == name && !slices.ContainsFunc(labels, missing) {
			sum, found = sum+value, true
		}
	}
	return sum, found
}
