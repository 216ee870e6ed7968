//go:build linux

package main

import (
	"bytes"
	"strings"

	"github.com/oncemq/oncemq/internal/tools/bench"
)

// plot adds a plot to the page.
func (p *page) plot(name string, plot bench.Plot) {
	var image bytes.Buffer
	_ = plot.WriteSVG(&image) // a Buffer does not fail
	path := "images/bench-" + name + ".svg"
	p.images[path] = image.Bytes()
	p.paragraph("![%s](%s)", plot.Title, path)
}

// latencyPlots plots the percentiles of the loads with a fixed rate.
func (p *page) latencyPlots() {
	percentiles := []struct {
		measure string
		at      float64
	}{{p50, 50}, {p90, 90}, {p99, 99}, {p999, 99.9}}
	for _, r := range p.measured(againstKafka) {
		if r.isFlatOut() {
			continue
		}
		plot := bench.LatencyPlot("Produce latency: " + r.title)
		for _, subject := range []string{oncemq, kafka, kafkaFlush, bareWAL} {
			line := bench.Line{Name: subject}
			for _, q := range percentiles {
				line.Points = append(line.Points, bench.XY{X: q.at, Y: p.results[r.name].Values.median(subject, q.measure)})
			}
			plot.Lines = append(plot.Lines, line)
		}
		p.plot(r.name, plot)
	}
}

// scalingPlots plots each cost, with a line for each axis.
func (p *page) scalingPlots() {
	for _, cost := range scalingCosts {
		plot := bench.Plot{
			Title: cost.name + " by the number of partitions, producers and connections",
			X:     bench.Axis{Label: "count", Scale: bench.Logarithmic},
			Y:     bench.Axis{Label: cost.measure, Scale: bench.Logarithmic},
		}
		for _, r := range p.measured(scaling) {
			line := bench.Line{Name: r.name}
			for _, n := range r.points {
				line.Points = append(line.Points, bench.XY{X: float64(n), Y: p.results[r.name].Values.median(withSeparators(n), cost.measure)})
			}
			plot.Lines = append(plot.Lines, line)
		}
		p.plot(strings.ToLower(strings.ReplaceAll(cost.name, " ", "-")), plot)
	}
}
