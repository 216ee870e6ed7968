//go:build integration

package packaging_test

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// These cover the PromQL that the dashboard and the alerts use. What they misread counts as an
// unknown metric, and `make test-monitoring` checks the syntax with Prometheus itself.
var (
	promRange    = regexp.MustCompile(`\[[^\]]*\]`)
	promGrouping = regexp.MustCompile(`\b(?:by|without|on|ignoring|group_left|group_right)\s*\(([^)]*)\)`)
	promSelector = regexp.MustCompile(`\b([a-zA-Z_]\w*)\s*(\{[^}]*\}|\()?`)
	promMatcher  = regexp.MustCompile(`(\w+)\s*(=~|!~|!=|=)\s*"([^"]*)"`)
	promName     = regexp.MustCompile(`\w+`)
	promKeywords = []string{"and", "or", "unless", "offset", "bool"}
)

// promSeries holds the labels of each series of a scrape, by metric name.
type promSeries map[string][]map[string]string

// parsePromSeries parses the text format, and adds what Prometheus adds to a scrape.
func parsePromSeries(text string) promSeries {
	all := promSeries{}
	for line := range strings.Lines("up 1\n" + text) {
		if line[0] == '#' {
			continue
		}
		labels := map[string]string{"job": "", "instance": ""}
		for _, m := range promMatcher.FindAllStringSubmatch(line, -1) {
			labels[m[1]] = m[3]
		}
		name := promName.FindString(line)
		all[name] = append(all[name], labels)
	}
	return all
}

// check returns an error unless the metrics, labels and label values of an expression exist, and
// its metrics have the labels shown.
func (all promSeries) check(expr string, shown ...string) error {
	for _, m := range promGrouping.FindAllStringSubmatch(expr, -1) {
		shown = slices.Concat(shown, promName.FindAllString(m[1], -1))
	}
	var selected []map[string]string
	bare := promRange.ReplaceAllString(promGrouping.ReplaceAllString(expr, ""), "")
	for _, m := range promSelector.FindAllStringSubmatch(bare, -1) {
		if m[2] == "(" || slices.Contains(promKeywords, m[1]) {
			continue
		}
		series, err := all.selectSeries(m[1], m[2])
		if err != nil {
			return err
		}
		selected = append(selected, series...)
	}
	if len(selected) == 0 {
		return errors.New("no metric is selected")
	}
	for _, label := range shown {
		if !slices.ContainsFunc(selected, func(labels map[string]string) bool { _, ok := labels[label]; return ok }) {
			return fmt.Errorf("no selected series has the label %s", label)
		}
	}
	return nil
}

// selectSeries returns the series of a selector. A regular expression must be a list of values,
// each of which exists.
func (all promSeries) selectSeries(metric, matchers string) ([]map[string]string, error) {
	series := slices.Clone(all[metric])
	if len(series) == 0 {
		return nil, fmt.Errorf("no metric %s", metric)
	}
	for _, m := range promMatcher.FindAllStringSubmatch(matchers, -1) {
		label, negated, values := m[1], m[2][0] == '!', strings.Split(m[3], "|")
		if label == "job" || label == "instance" {
			continue
		}
		for _, value := range values {
			if !slices.ContainsFunc(series, func(labels map[string]string) bool { return labels[label] == value }) {
				return nil, fmt.Errorf("no series of %s has %s=%q", metric, label, value)
			}
		}
		series = slices.DeleteFunc(series, func(labels map[string]string) bool { return slices.Contains(values, labels[label]) == negated })
	}
	return series, nil
}
