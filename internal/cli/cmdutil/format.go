package cmdutil

import (
	"bufio"
	"fmt"
	"io"
	"math"
	"strings"
	"time"
	"unicode"

	"golang.org/x/text/width"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
)

// columnMax is the width of the widest cell that sets its column's width; a topic name fits. A
// wider cell shifts only its own row, so that one long name does not pad all others to kilobytes.
const columnMax = 256

// Table collects rows and prints them as aligned columns. It escapes every cell. Package tabwriter
// would misalign wide characters, such as those of Chinese.
type Table struct {
	rows   [][]string
	widths []int
}

// NewTable returns a table with the given column headings.
func NewTable(head ...any) *Table {
	t := &Table{widths: make([]int, len(head))}
	t.Add(head...)
	return t
}

// Add appends a row with one cell for each column.
func (t *Table) Add(cells ...any) {
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = escape.Name(fmt.Sprint(cell))
		if w := displayWidth(row[i]); w <= columnMax {
			t.widths[i] = max(t.widths[i], w)
		}
	}
	t.rows = append(t.rows, row)
}

// Print writes the table and returns the first write error.
func (t *Table) Print(w io.Writer) error {
	const spacing = 2
	out := bufio.NewWriter(w) // keeps the first error for Flush
	for _, row := range t.rows {
		last := len(row) - 1
		for i, cell := range row[:last] {
			_, _ = out.WriteString(cell + strings.Repeat(" ", max(t.widths[i]-displayWidth(cell), 0)+spacing))
		}
		_, _ = out.WriteString(row[last] + "\n")
	}
	return out.Flush()
}

// displayWidth returns the number of terminal columns that printable text takes.
func displayWidth(text string) (columns int) {
	for _, r := range text {
		if r <= unicode.MaxASCII {
			columns++
			continue
		}
		switch kind := width.LookupRune(r).Kind(); {
		case unicode.In(r, unicode.Mn, unicode.Me): // combines with the previous character
		case kind == width.EastAsianWide || kind == width.EastAsianFullwidth:
			columns += 2
		default:
			columns++
		}
	}
	return columns
}

// NumberOr formats *n, or returns none if n is nil.
func NumberOr[Number int | int32 | int64](n *Number, none string) string {
	if n == nil {
		return none
	}
	return fmt.Sprint(*n)
}

// PrintJSON prints one JSON object per line, without an enclosing array, so that streamed and short
// output have the same format. Characters that are not printable are escaped.
func PrintJSON[T any](w io.Writer, things ...T) error {
	for _, thing := range things {
		text, err := recordjson.MarshalLine(thing)
		if err == nil {
			_, err = io.WriteString(w, escape.JSON(strings.TrimSuffix(string(text), "\n"))+"\n")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// FormatThroughput formats a byte count and its rate, as in "1.5 MB, 750.0 kB/s".
func FormatThroughput(bytes int64, took time.Duration) string {
	return fmt.Sprintf("%s, %s/s", FormatBytes(float64(bytes)), FormatBytes(float64(bytes)/max(took.Seconds(), 0.001)))
}

// FormatProgress returns a status line suffix with the percentage done and the estimated time left.
// It returns "" if total is unknown or nothing is done yet.
func FormatProgress(done, total int64, took time.Duration) string {
	if total <= 0 || done <= 0 {
		return ""
	}
	part := min(float64(done)/float64(total), 1)
	return fmt.Sprintf(", %.0f %%, %.0f s left", math.Floor(100*part), took.Seconds()*(1-part)/part)
}

// FormatBytes formats a byte count in decimal units, as in "20.9 MB".
func FormatBytes(bytes float64) string {
	unit := "bytes"
	for _, larger := range []string{"kB", "MB", "GB", "TB"} {
		if bytes < 1000 {
			break
		}
		bytes, unit = bytes/1000, larger
	}
	if unit == "bytes" {
		return humanize.Count(int64(math.Round(bytes)), "byte")
	}
	return fmt.Sprintf("%.1f %s", bytes, unit)
}

// FormatRecords returns "1 record" or "1,200 records".
func FormatRecords(n int64) string { return humanize.Count(n, "record") }

// FormatPartitions returns "1 partition" or "1200 partitions".
func FormatPartitions(n int) string {
	if n == 1 {
		return "1 partition"
	}
	return fmt.Sprintf("%d partitions", n)
}
