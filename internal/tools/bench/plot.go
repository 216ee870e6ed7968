package bench

import (
	"bufio"
	"fmt"
	"html"
	"io"
	"math"
	"strconv"
	"strings"
)

// Plot is a line chart.
type Plot struct {
	Title string
	X, Y  Axis
	Lines []Line
}

// Axis describes an axis of a Plot. Its range follows from the points.
type Axis struct {
	Label string
	Scale Scale
}

// Scale maps values to positions on an axis.
type Scale int

// The scales. A point outside a scale's domain is left out.
const (
	Logarithmic Scale = iota // values above 0
	Percentiles              // values from 0 to below 100; each further nine gets the same room
)

// Line is a named series of points, in the order in which they are connected.
type Line struct {
	Name   string
	Points []XY
}

// XY is a point of a Line.
type XY struct{ X, Y float64 }

// Series is a named latency distribution.
type Series struct {
	Name    string
	Latency Latency
}

// LatencyPlot returns a plot of latency by percentile, with a line for each series.
func LatencyPlot(title string, series ...Series) Plot {
	plot := Plot{Title: title, X: Axis{"percentile", Percentiles}, Y: Axis{"latency in ms", Logarithmic}}
	for _, s := range series {
		line := Line{Name: fmt.Sprintf("%s: p50 %.3f ms, p99 %.3f ms, max %.3f ms", s.Name, s.Latency.P50Ms, s.Latency.P99Ms, s.Latency.MaxMs)}
		for _, p := range s.Latency.Curve {
			line.Points = append(line.Points, XY{p.Percentile, max(p.Ms, 0.001)}) // less than 1 µs is recorded as 0
		}
		plot.Lines = append(plot.Lines, line)
	}
	return plot
}

// position returns where a value lies, in the scale's own unit, and whether it is in the domain.
func (s Scale) position(value float64) (float64, bool) {
	at := math.Log10(value)
	if s == Percentiles {
		at = -math.Log10(1 - value/100)
	}
	return at, value >= 0 && !math.IsInf(at, 0) && !math.IsNaN(at)
}

// tick is a labeled position.
type tick struct {
	at    float64
	label string
}

// ticks returns at least two ascending ticks that enclose the positions from low to high.
func (s Scale) ticks(low, high float64) (ticks []tick) {
	add := func(value float64, decimals int) {
		at, _ := s.position(value)
		ticks = append(ticks, tick{at, strconv.FormatFloat(value, 'f', max(decimals, 0), 64)})
	}
	const rounding = 1e-6
	if low > high { // nothing to enclose
		low, high = 0, 1
	}
	switch s {
	case Logarithmic:
		first := math.Floor(low)
		last := max(math.Ceil(high-rounding), first+1)
		for power := first; power <= last; power++ {
			add(math.Pow(10, power), -int(power))
			if power < last && last-first <= 3 {
				add(2*math.Pow(10, power), -int(power))
				add(5*math.Pow(10, power), -int(power))
			}
		}
	case Percentiles:
		add(0, 0)
		add(50, 0)
		for nines := 1.0; nines <= max(math.Ceil(high-rounding), 2); nines++ {
			add(100-100/math.Pow(10, nines), int(nines)-2)
		}
	}
	return ticks
}

// The layout of a plot, in pixels.
const (
	plotWidth, plotLeft, plotRight = 760, 80, 725
	plotTop, plotBottom            = 50, 350
	legendTop, legendRow           = 410, 20
)

// markedPointsMax is the number of points up to which a line marks each of them.
const markedPointsMax = 12

// lineStyles differ in color and dashes, so that lines can be told apart without color too.
var lineStyles = []struct{ color, dashes string }{
	{"#0072b2", "none"}, {"#d55e00", "8 3"}, {"#009e73", "2 3"}, {"#cc79a7", "8 3 2 3"}, {"#555555", "14 4"},
}

// ruler maps the positions of an axis to pixels.
type ruler struct {
	ticks    []tick
	from, to float64
}

func (r ruler) pixel(at float64) float64 {
	first, last := r.ticks[0].at, r.ticks[len(r.ticks)-1].at
	return r.from + (r.to-r.from)*(at-first)/(last-first)
}

// layOut returns the positions of each line's points, and axes that enclose them.
func (p Plot) layOut() (lines [][]XY, x, y ruler) {
	low, high := XY{math.Inf(1), math.Inf(1)}, XY{math.Inf(-1), math.Inf(-1)}
	lines = make([][]XY, len(p.Lines))
	for i, line := range p.Lines {
		for _, point := range line.Points {
			atX, validX := p.X.Scale.position(point.X)
			atY, validY := p.Y.Scale.position(point.Y)
			if validX && validY {
				lines[i] = append(lines[i], XY{atX, atY})
				low, high = XY{min(low.X, atX), min(low.Y, atY)}, XY{max(high.X, atX), max(high.Y, atY)}
			}
		}
	}
	return lines, ruler{p.X.Scale.ticks(low.X, high.X), plotLeft, plotRight}, ruler{p.Y.Scale.ticks(low.Y, high.Y), plotBottom, plotTop}
}

// WriteSVG writes the plot as a self-contained SVG image.
func (p Plot) WriteSVG(w io.Writer) error {
	out := bufio.NewWriter(w) // keeps the first error for Flush
	element := func(format string, args ...any) { fmt.Fprintf(out, format+"\n", args...) }
	text := func(x, y float64, attributes, content string) {
		element(`<text x="%.1f" y="%.1f" %s>%s</text>`, x, y, attributes, html.EscapeString(content))
	}
	const centered = `text-anchor="middle"`
	element(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" role="img" font-family="sans-serif" font-size="12">`,
		plotWidth, legendTop+legendRow*len(p.Lines))
	element(`<title>%s</title><rect width="100%%" height="100%%" fill="white"/>`, html.EscapeString(p.Title))
	text(plotWidth/2, 28, centered+` font-size="14" font-weight="bold"`, p.Title)
	text((plotLeft+plotRight)/2, plotBottom+36, centered, p.X.Label)
	text(-(plotTop+plotBottom)/2, 18, centered+` transform="rotate(-90)"`, p.Y.Label)

	lines, x, y := p.layOut()
	for _, t := range x.ticks {
		element(`<path d="M%.1f %dV%d" stroke="#ddd"/>`, x.pixel(t.at), plotTop, plotBottom)
		text(x.pixel(t.at), plotBottom+18, centered, t.label)
	}
	for _, t := range y.ticks {
		element(`<path d="M%d %.1fH%d" stroke="#ddd"/>`, plotLeft, y.pixel(t.at), plotRight)
		text(plotLeft-6, y.pixel(t.at)+4, `text-anchor="end"`, t.label)
	}
	for i, line := range lines {
		style, row := lineStyles[i%len(lineStyles)], legendTop+legendRow*i
		stroke := fmt.Sprintf(`fill="none" stroke="%s" stroke-width="2" stroke-dasharray="%s"`, style.color, style.dashes)
		var points []string
		for _, at := range line {
			points = append(points, fmt.Sprintf("%.1f,%.1f", x.pixel(at.X), y.pixel(at.Y)))
			if len(line) <= markedPointsMax {
				element(`<circle cx="%.1f" cy="%.1f" r="3" fill="%s"/>`, x.pixel(at.X), y.pixel(at.Y), style.color)
			}
		}
		element(`<polyline points="%s" %s/>`, strings.Join(points, " "), stroke)
		element(`<path d="M%d %dh36" %s/>`, plotLeft, row-4, stroke)
		text(plotLeft+44, float64(row), `text-anchor="start"`, p.Lines[i].Name)
	}
	element(`</svg>`)
	return out.Flush()
}
