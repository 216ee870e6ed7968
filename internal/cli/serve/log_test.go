package serve

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"
)

func TestLogsEscapeTextFromClients(t *testing.T) {
	for _, format := range logFormats {
		for _, text := range []string{"\x1b", "\x7f", "\u009b", "\u202e", "\r"} {
			var out bytes.Buffer
			logOptions{format: format}.logger(&out).Info("joined", "group", text, "error", errors.New(text), "topics", []string{text})
			var line struct{ Group string }
			if strings.Contains(out.String(), text) || format == "json" && (json.Unmarshal(out.Bytes(), &line) != nil || line.Group != text) {
				t.Errorf("%s log of %q: %q", format, text, out.String())
			}
		}
	}
}
