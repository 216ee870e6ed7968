//go:build integration

package main

import (
	"regexp"
	"strings"
	"testing"
)

func TestToolsScript(t *testing.T) {
	calls := parseTools(toolsScript + clusterToolsScript + securityToolsScript)
	if len(calls) < 30 {
		t.Errorf("parsed %d commands, want at least 30", len(calls))
	}
	for _, call := range calls {
		if tool, _, _ := strings.Cut(call.command, " "); toolClasses[tool] == "" && clusterActions(nil)[tool] == nil && shareActions("")[tool] == nil {
			t.Errorf("unknown tool %s", tool)
		}
		if _, err := regexp.Compile(call.output.String()); err != nil {
			t.Errorf("%s: %v", call.command, err)
		}
	}
}

func TestParseTools(t *testing.T) {
	call := parseTools("# note\n$ kafka-topics --list\n< in\none\n...\nlast \\d\n")[0]
	if call.command != "kafka-topics --list" || strings.Join(call.input, "|") != "in" {
		t.Errorf("%+v", call)
	}
	for printed, want := range map[string]bool{"one\nlast 1\n": true, "one\ntwo\nthree\nlast 1\n": true, "one\nlast x\n": false, "one\n": false, "one\nlast 1\nmore\n": false} {
		if got := regexp.MustCompile("^(?:" + call.output.String() + ")$").MatchString(printed); got != want {
			t.Errorf("%q: %t, want %t", printed, got, want)
		}
	}
}
