package cli

import (
	"bufio"
	"fmt"
	"io"
	"strings"
	"unicode"

	"golang.org/x/text/width"

	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
)

// columnMax is the width of the widest cell that sets its column's width; a topic name fits. A
// wider cell shifts only its own row, so that one long name does not pad all others to kilobytes.
const columnMax = 256

// table collects rows and prints them as aligned columns. It escapes every cell.
type table struct {
	rows   [][]string
	widths []int
}

func newTable(head ...any) *table {
	t := &table{widths: make([]int, len(head))}
	t.add(head...)
	return t
}

// add appends a row with one cell for each column.
func (t *table) add(cells ...any) {
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = escape.Name(fmt.Sprint(cell))
		if w := displayWidth(row[i]); w <= columnMax {
			t.widths[i] = max(t.widths[i], w)
		}
	}
	t.rows = append(t.rows, row)
}

func (t *table) print(w io.Writer) error {
	const gap = 2
	out := bufio.NewWriter(w) // keeps the first error for Flush
	for _, row := range t.rows {
		last := len(row) - 1
		for i, cell := range row[:last] {
			_, _ = out.WriteString(cell + strings.Repeat(" ", max(t.widths[i]-displayWidth(cell), 0)+gap))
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

// numberOr formats *n, or returns none if n is nil.
func numberOr[Number int | int32 | int64](n *Number, none string) string {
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
