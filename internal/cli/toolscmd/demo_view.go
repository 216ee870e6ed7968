package toolscmd

import (
	"strings"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/tools/demo"
)

// demoWidth is the width of the demo's text, in columns.
const demoWidth = 80

// demoColumns are the widths of the table's columns, which one space or more separates. A longer
// cell continues on the next line.
var demoColumns = [...]int{8, 16, 15, 28, 9}

var demoHeader = [len(demoColumns)]string{"ATTEMPT", "BATCH CARRIES", "LEADER EXPECTS", "LEADER DOES", "LOG AFTER"}

// leaderDoesColumn is the column that is colored.
const leaderDoesColumn = 3

// style is the parameter of an ANSI SGR sequence.
type style string

const (
	unstyled style = ""
	bold     style = "1"
	red      style = "31"
	green    style = "32"
	yellow   style = "33"
	cyan     style = "36"
)

// demoView renders the events of a demo as text, in order.
type demoView struct {
	color bool

	hasHeader bool          // the scene's table has begun
	log       []demo.Record // the latest
}

// render returns the lines for e, if any.
func (v *demoView) render(e demo.Event) string {
	switch e.Type {
	case demo.TypeScene:
		v.hasHeader = false
		return v.paragraph(bold, "== ", e.Title) + v.paragraph(unstyled, "", e.Text)
	case demo.TypeCluster:
		v.log = e.Cluster.Log
	case demo.TypeNote:
		return v.paragraph(cyan, "-- ", e.Text)
	case demo.TypeAttempt:
		r := e.Attempt.Row
		cells := [...]string{r.Attempt, r.BatchCarries, r.LeaderExpects, r.LeaderDoes, r.LogAfter}
		return v.header() + v.row(cells, v.styleOf(e.Attempt))
	case demo.TypeResult:
		s := red
		if e.Result.Copies == 1 && e.Result.GuaranteesHeld {
			s = green
		}
		return v.paragraph(s, "=> ", e.Text) + "\n"
	case demo.TypeSummary:
		return v.paragraph(bold, "", e.Text)
	}
	return ""
}

// header returns the table's header once per scene.
func (v *demoView) header() string {
	if v.hasHeader {
		return ""
	}
	v.hasHeader = true
	return "\n" + v.styled(bold, strings.TrimSuffix(v.row(demoHeader, unstyled), "\n")) + "\n"
}

// styleOf marks the attempts that stored a duplicate, and those that prevented one.
func (v *demoView) styleOf(a *demo.Attempt) style {
	switch a.Action {
	case demo.ActionDeduplicated, demo.ActionDropped:
		return green
	case demo.ActionRejected:
		return yellow
	}
	for _, r := range v.log {
		if r.Offset == a.Offset && r.Duplicate {
			return red
		}
	}
	return unstyled
}

func (v *demoView) row(cells [len(demoColumns)]string, leaderDoes style) string {
	var columns [len(demoColumns)][]string
	height := 0
	for i, cell := range cells {
		columns[i] = wrapCell(escape.Message(cell), demoColumns[i])
		height = max(height, len(columns[i]))
	}
	var text strings.Builder
	for n := range height {
		line := ""
		for i, lines := range columns {
			cell, s := "", unstyled
			if n < len(lines) {
				cell = lines[n]
			}
			if i == leaderDoesColumn {
				s = leaderDoes
			}
			line += v.styled(s, cell) + strings.Repeat(" ", max(demoColumns[i]-len(cell), 0)+1)
		}
		text.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	return text.String()
}

// paragraph wraps text. The first line starts with marker, and the others are indented to match.
func (v *demoView) paragraph(s style, marker, text string) string {
	var out strings.Builder
	for _, line := range fill(strings.Fields(escape.Message(text)), demoWidth-len(marker)) {
		out.WriteString(v.styled(s, marker+line) + "\n")
		marker = strings.Repeat(" ", len(marker))
	}
	return out.String()
}

func (v *demoView) styled(s style, text string) string {
	if !v.color || s == unstyled || text == "" {
		return text
	}
	return "\x1b[" + string(s) + "m" + text + "\x1b[0m"
}

// wrapCell breaks text after commas, and between words where a phrase is too long.
func wrapCell(text string, width int) []string {
	var parts []string
	for phrase := range strings.SplitAfterSeq(text, ", ") {
		parts = append(parts, fill(strings.Fields(phrase), width)...)
	}
	return fill(parts, width)
}

// fill joins words into lines of at most width bytes. A longer word gets a line of its own.
func fill(words []string, width int) []string {
	var lines []string
	for _, word := range words {
		if last := len(lines) - 1; last >= 0 && len(lines[last])+1+len(word) <= width {
			lines[last] += " " + word
		} else {
			lines = append(lines, word)
		}
	}
	return lines
}
