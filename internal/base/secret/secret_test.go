package secret

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestValueIsNeverPrinted(t *testing.T) {
	v := New("hunter2")
	holder := struct{ Exported, unexported Value }{v, v}
	var out bytes.Buffer
	for _, value := range []any{v, &v, holder, &holder, []Value{v}} {
		for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%d"} {
			fmt.Fprintf(&out, verb, value)
		}
		if err := json.NewEncoder(&out).Encode(value); err != nil {
			t.Fatal(err)
		}
		slog.New(slog.NewTextHandler(&out, nil)).Info("", "value", value)
		slog.New(slog.NewJSONHandler(&out, nil)).Info("", "value", value)
	}
	if got := out.String(); strings.Contains(got, "hunter2") || strings.Contains(got, "68756e") || !strings.Contains(got, Hidden) {
		t.Errorf("printed %s", got)
	}
}

func TestRead(t *testing.T) {
	for file, want := range map[string]string{
		"pw":                             "pw",
		"pw\n":                           "pw",
		"\xef\xbb\xbfpw\r\n\r\n":         "pw",
		"\xff\xfep\x00w\x00\r\x00\n\x00": "pw",
		" p w \n":                        " p w ",
	} {
		if v, err := Read(strings.NewReader(file)); err != nil || v.Reveal() != want {
			t.Errorf("Read(%q) = %q, %v; want %q", file, v.Reveal(), err, want)
		}
	}
	for _, file := range []string{"", "\r\n", "hunter2\nother\n", strings.Repeat("hunter2", FileBytesMax)} {
		if _, err := Read(strings.NewReader(file)); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("Read(%.20q) = %v, want an error without the secret", file, err)
		}
	}
}
