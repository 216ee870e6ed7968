package recordfilter

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

// needle is a text to search for.
type needle struct {
	text []byte
	// escape begins every JSON escape that can stand for a part of text. Data without it needs no
	// second search.
	escape []byte
}

func newNeedle(text string, ignoreCase bool) needle {
	n := needle{text: []byte(text), escape: []byte(`\u00`)}
	if ignoreCase {
		n.text = fold(n.text)
	}
	if ignoreCase || strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' || strings.ContainsRune(`"\/`, r) }) {
		n.escape = n.escape[:1]
	}
	return n
}

// hasText reports whether data contains the text, or begins like JSON and contains it once its
// escapes are resolved. Python, for example, writes "Müller" as "M\u00fcller".
func (m *matcher) hasText(data []byte) bool {
	n := &m.filter.text
	if len(data) < len(n.text) {
		return false
	}
	if m.hasStoredText(data) {
		return true
	}

	if !bytes.Contains(data, n.escape) {
		return false
	}
	data = trimStart(data)
	return (data[0] == '{' || data[0] == '[' || data[0] == '"') && m.searchWindows(data, true)
}

func (m *matcher) hasStoredText(data []byte) bool {
	if m.filter.spec.IgnoreCase {
		return m.searchWindows(data, false)
	}
	text := m.filter.text.text
	for at := 0; at < len(data); at += checkpointBytes {
		part := data[at:min(at+checkpointBytes+len(text), len(data))]
		if !m.work.spend(len(part)) {
			return false
		}
		if bytes.Contains(part, text) {
			return true
		}
	}
	return false
}

// searchWindows looks for the text in one part of data after another, each copied to the window.
func (m *matcher) searchWindows(data []byte, unescape bool) bool {
	w, text := &m.window, m.filter.text.text
	for kept := 0; len(data) > 0; {
		var plain, rest []byte
		if unescape {
			plain, rest = w.unescape(kept, data)
		} else {
			n := copy(w[kept:], data)
			plain, rest = w[:kept+n], data[n:]
		}
		if !m.work.spend(len(data) - len(rest)) {
			return false
		}

		if m.filter.spec.IgnoreCase {
			plain = fold(plain)
		}
		if bytes.Contains(plain, text) {
			return true
		}

		// A match may begin in this part, and its last character here may be cut.
		kept = copy(w[:], plain[max(0, len(plain)-len(text)-utf8.UTFMax):])
		data = rest
	}
	return false
}

// window holds a part of a JSON text with its escapes resolved. It is longer than any condition.
type window [2 * ConditionBytesMax]byte

// unescape resolves the escapes of text into the window, after its first kept bytes. It returns the
// filled part of the window and the part of text that did not fit.
func (w *window) unescape(kept int, text []byte) (plain, rest []byte) {
	n := kept
	for len(text) > 0 && n+utf8.UTFMax <= len(w) {
		if text[0] == '\\' {
			r, size := parseEscape(text)
			n += utf8.EncodeRune(w[n:], r)
			text = text[size:]
			continue
		}
		run := text[:min(len(text), len(w)-n)]
		if at := bytes.IndexByte(run, '\\'); at >= 0 {
			run = run[:at]
		}
		n += copy(w[n:], run)
		text = text[len(run):]
	}
	return w[:n], text
}

// content returns the text of a JSON string that is given without its quotes. A text that is longer
// than any condition may be cut. The result is valid until the window is used again.
func (w *window) content(escaped []byte) []byte {
	if bytes.IndexByte(escaped, '\\') < 0 {
		return escaped
	}
	plain, _ := w.unescape(0, escaped)
	return plain
}

// parseEscape returns the character and the length of the escape that begins text. The backslash of
// an invalid escape stands for itself.
func parseEscape(text []byte) (r rune, size int) {
	if r, size = textfile.UnicodeEscape(text); size > 0 {
		return r, size
	}
	if len(text) > 1 {
		if at := strings.IndexByte(`"\/bfnrt`, text[1]); at >= 0 {
			return rune("\"\\/\b\f\n\r\t"[at]), 2
		}
	}
	return '\\', 1
}
