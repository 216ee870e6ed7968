package main

import (
	"context"
	"io"
	"strings"
	"testing"
)

// Each command of the stories is one that a player knows, and an answer that is another one is noticed.
func TestScenariosParseAndMismatchIsDetected(t *testing.T) {
	p := &player{broker: "127.0.0.1:0", responses: make(chan response, 1000)} // nobody listens there
	all := commands(scenarios)
	if len(all) < 100 {
		t.Errorf("%d commands", len(all))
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
		t.Error("another answer is not noticed")
	}
}
