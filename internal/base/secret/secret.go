// Package secret holds passwords, keys and tokens in a type that never prints them. It also removes
// secrets from URLs, and from errors that quote a user's input.
//
// Invariants:
//
//  1. Only Reveal returns a secret's text. No formatting, encoding or error contains any of it.
package secret

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

// Hidden is printed in place of a secret.
const Hidden = "[hidden]"

// FileBytesMax limits a file that holds secrets.
const FileBytesMax = 64 << 10

// Value is a secret. Package fmt, logs and JSON show Hidden. The zero Value is empty.
type Value struct {
	// reveal is a function because fmt prints an unexported field without calling its methods.
	reveal func() string
}

// New returns text as a secret.
func New(text string) Value { return Value{func() string { return text }} }

// Read reads a file that holds one secret, as editors and shells save it. The line ending is not
// part of the secret, but spaces are. Its errors contain nothing of the file.
func Read(r io.Reader) (Value, error) {
	lines, err := ReadLines(r)
	switch {
	case err != nil:
		return Value{}, err
	case len(lines) > 1:
		return Value{}, fmt.Errorf("file has %d lines, expected one", len(lines))
	}
	return lines[0], nil
}

// ReadLines is like Read for a file with at least one secret, each on a line of its own. It skips
// blank lines.
func ReadLines(r io.Reader) ([]Value, error) {
	data, err := textfile.ReadAll(r, FileBytesMax)
	if err == nil {
		data, err = textfile.Decode(data)
	}
	if err != nil {
		return nil, err
	}

	var lines []Value
	for line := range strings.FieldsFuncSeq(string(data), func(c rune) bool { return c == '\n' || c == '\r' }) {
		if strings.TrimSpace(line) != "" {
			lines = append(lines, New(line))
		}
	}
	if len(lines) == 0 {
		return nil, errors.New("file is empty")
	}
	return lines, nil
}

// Reveal returns the secret's text.
func (v Value) Reveal() string {
	if v.reveal == nil {
		return ""
	}
	return v.reveal()
}

// IsEmpty reports whether the secret has no text.
func (v Value) IsEmpty() bool { return v.Reveal() == "" }

// Format implements fmt.Formatter for every verb.
func (Value) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, Hidden) }

// MarshalText implements encoding.TextMarshaler, which JSON and log/slog use.
func (Value) MarshalText() ([]byte, error) { return []byte(Hidden), nil }
