package bench

import (
	"bytes"
	"encoding/xml"
	"math"
	"strings"
	"testing"
)

func TestPlot(t *testing.T) {
	const title = `<a & "b">`
	line := func(points ...XY) []Line { return []Line{{title, points}} }
	for _, c := range []struct {
		plot Plot
		// points has the line's x,y pairs in pixels. labels has the ticks of the x axis, and then
		// those of the y axis.
		points, labels string
	}{
		{
			LatencyPlot(title, Series{title, Latency{Curve: []Point{{0, 0.1}, {90, 1}, {99, 10}}}}),
			"80.0,350.0 402.5,200.0 725.0,50.0", "0 50 90 99 0.1 0.2 0.5 1 2 5 10",
		},
		{LatencyPlot(title, Series{Name: title}), "", "0 50 90 99 1 2 5 10"},
		{
			Plot{title, Axis{Scale: Logarithmic}, Axis{Scale: Logarithmic}, line(XY{1, 1}, XY{0, 1}, XY{10, math.NaN()}, XY{10_000, 10})},
			"80.0,350.0 725.0,50.0", "1 10 100 1000 10000 1 2 5 10",
		},
		{Plot{title, Axis{Scale: Logarithmic}, Axis{Scale: Logarithmic}, line(XY{1, 1})}, "80.0,350.0", "1 2 5 10 1 2 5 10"},
	} {
		var out bytes.Buffer
		var svg struct {
			Title string   `xml:"title"`
			Texts []string `xml:"text"`
			Line  struct {
				Points string `xml:"points,attr"`
			} `xml:"polyline"`
		}
		if err := c.plot.WriteSVG(&out); err != nil {
			t.Fatal(err)
		}
		if err := xml.Unmarshal(out.Bytes(), &svg); err != nil {
			t.Fatalf("%v:\n%s", err, &out)
		}
		legend := len(svg.Texts) - 1
		if svg.Title != title || !strings.HasPrefix(svg.Texts[legend], title) || svg.Line.Points != c.points || !strings.Contains(strings.Join(svg.Texts, " "), c.labels) {
			t.Errorf("plot = %+v, want points %q and labels %q", svg, c.points, c.labels)
		}
	}
}
