//go:build integration

package main

import (
	"context"
	"io"
	"strings"
	"testing"
)

func TestScenariosParseAndMismatchIsDetected(t *testing.T) {
	// nothing listens here
	p := &player{broker: "127.0.0.1:0", responses: make(chan response, 1000)}
	all := commands(scenarios)
	if len(all) < 100 {
		t.Errorf("parsed %d commands, want at least 100", len(all))
	}
	for _, text := range all {
		line, _, _ := strings.Cut(text, "\n")
		if strings.HasPrefix(line, "pass ") {
			continue
		}
		if err := p.command(context.Background(), parse(line)); err != nil {
			t.Errorf("%s: %v", line, err)
		}
	}
	if err := compare(io.Discard, scenarios, strings.Replace(scenarios, "FENCED", "KNOWN", 1)); err == nil {
		t.Error("compare did not detect a different response")
	}
}
