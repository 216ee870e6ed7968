package escape

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
)

var escapes = map[string]string{
	"":                     "",
	`plain "é" 日本 \ �`:     `plain "é" 日本 \ �`,
	"a\x1b[2Jb":            `a\x1b[2Jb`,
	"\x00\a\t\n\r\x7f":     `\x00\a\t\n\r\x7f`,
	"\u009b31m\u0085":      `\u009b31m\u0085`,
	"\x9b\xff\xe6\x97":     `\x9b\xff\xe6\x97`,
	"\u202eabc\u2066":      `\u202eabc\u2066`,
	"\u2028\u200b\u00a0":   `\u2028\u200b\u00a0`,
	"hidden tag\U000e0041": `hidden tag\U000e0041`,
}

func TestTextAndName(t *testing.T) {
	for text, want := range escapes {
		if got := Text(text); got != want || Text(got) != got {
			t.Errorf("Text(%q) = %q, want %q", text, got, want)
		}
		if text != want {
			want = strconv.Quote(text)
		}
		if got := Name(text); got != want {
			t.Errorf("Name(%q) = %q, want %q", text, got, want)
		}
	}
}

func TestJSONIsPrintableAndKeepsTheValue(t *testing.T) {
	for text := range escapes {
		text = strings.ToValidUTF8(text, "")
		encoded, err := json.Marshal(text)
		if err != nil {
			t.Fatal(err)
		}
		escaped, decoded := JSON(string(encoded)), ""
		if err := json.Unmarshal([]byte(escaped), &decoded); err != nil || decoded != text || Text(escaped) != escaped {
			t.Errorf("JSON(%q) = %q, which decodes to %q, %v", encoded, escaped, decoded, err)
		}
	}
}

func TestErrorKeepsOnlyItsOwnNewlines(t *testing.T) {
	cause := errors.New("bad\nname")
	for want, err := range map[string]error{
		`bad\nname`:                         cause,
		`group a\nb: bad\nname`:             fmt.Errorf("group %s: %w", "a\nb", cause),
		`bad\nname` + "\n" + `\x1b`:         errors.Join(cause, errors.New("\x1b")),
		`x: bad\nname` + "\n" + `see a\nb`:  fmt.Errorf("x: %w\nsee %s", cause, "a\nb"),
		`x: bad\nname` + "\n" + `bad\nname`: fmt.Errorf("x: %w", errors.Join(cause, cause)),
	} {
		if got := Error(err); got != want {
			t.Errorf("Error(%q) = %q, want %q", err, got, want)
		}
	}
}

func TestLongMessageKeepsBothEnds(t *testing.T) {
	got := Message("group " + strings.Repeat("x", 30_000) + ": timed out")
	if want := "group " + strings.Repeat("x", 994) + "[28017 bytes omitted]" + strings.Repeat("x", 989) + ": timed out"; got != want {
		t.Errorf("Message() = %q, want %q", got, want)
	}
}
