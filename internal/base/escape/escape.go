// Package escape makes text safe to print to a terminal.
//
// Group IDs, client IDs, assignments and a broker's error messages can hold any bytes. Printed as
// they are, they could move the cursor, forge a line or reorder the text around them.
//
// Invariants:
//
//  1. Every line that a command prints or a broker logs passes through this package, except the
//     records that consume writes to stdout.
//  2. Escaping JSON does not change its value.
package escape

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Text replaces invalid UTF-8 and every character that is not printable with its Go escape, such as
// \n, \x1b or \u202e. That covers C0 and C1 controls, bidirectional controls and all white space
// but the ASCII space. The result is one line, and Text leaves it unchanged.
func Text(text string) string {
	return replaceUnprintable(text, func(dst []byte, char string) []byte {
		quoted := strconv.Quote(char)
		return append(dst, quoted[1:len(quoted)-1]...)
	})
}

// Name returns name if it is printable, and otherwise a Go string literal, whose quotes tell an
// escape from a backslash in the name.
func Name(name string) string {
	if Text(name) == name {
		return name
	}
	return strconv.Quote(name)
}

// JSON replaces the characters that Text escapes with \u escapes, which leaves the value unchanged.
// encoding/json escapes only the C0 controls. text must be compact JSON, without a final newline.
func JSON(text string) string {
	return replaceUnprintable(text, func(dst []byte, char string) []byte {
		for _, unit := range utf16.Encode([]rune(char)) {
			dst = fmt.Appendf(dst, `\u%04x`, unit)
		}
		return dst
	})
}

// replaceUnprintable replaces each invalid byte and unprintable character with what escape appends.
func replaceUnprintable(text string, escape func(dst []byte, char string) []byte) string {
	var out []byte
	copied := 0
	for i := 0; i < len(text); {
		r, size := utf8.DecodeRuneInString(text[i:])
		if r == utf8.RuneError && size == 1 || !strconv.IsPrint(r) {
			out = escape(append(out, text[copied:i]...), text[i:i+size])
			copied = i + size
		}
		i += size
	}
	if copied == 0 {
		return text
	}
	return string(append(out, text[copied:]...))
}

// Linef formats one line, escapes it with Text and writes it to w with a newline.
func Linef(w io.Writer, format string, args ...any) error {
	_, err := io.WriteString(w, Text(fmt.Sprintf(format, args...))+"\n")
	return err
}

// messageBytesMax limits a line of a message, before escaping. A client can choose names of 32 KiB.
const messageBytesMax = 2000

// Message is Text for a line on stderr. It omits the middle of a line that is too long, because the
// operation is at the start and the cause at the end.
func Message(text string) string {
	if len(text) > messageBytesMax {
		const kept = messageBytesMax / 2
		text = fmt.Sprintf("%s[%d bytes omitted]%s", text[:kept], len(text)-2*kept, text[len(text)-kept:])
	}
	return Text(text)
}

// Error returns the text of err with each line escaped by Message. Only two things start a new
// line: errors.Join, and a newline that directly follows %w in a format. Any other newline may
// come from a client, so it is escaped.
func Error(err error) string {
	lines := errorLines(err)
	for i, line := range lines {
		lines[i] = Message(line)
	}
	return strings.Join(lines, "\n")
}

// errorLines splits the text of err at the newlines that directly follow a wrapped error.
func errorLines(err error) []string {
	var causes []error
	switch wrapper := err.(type) {
	case interface{ Unwrap() error }:
		causes = append(causes, wrapper.Unwrap())
	case interface{ Unwrap() []error }:
		causes = wrapper.Unwrap()
	}
	lines, rest := []string{""}, err.Error()
	for _, cause := range causes {
		if cause == nil {
			continue
		}
		before, after, found := strings.Cut(rest, cause.Error())
		if !found {
			continue
		}
		inner := errorLines(cause)
		lines[len(lines)-1] += before + inner[0]
		lines = append(lines, inner[1:]...)
		if rest, found = strings.CutPrefix(after, "\n"); found {
			lines = append(lines, "")
		}
	}
	lines[len(lines)-1] += rest
	return lines
}
