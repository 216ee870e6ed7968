package main

import (
	"regexp"
	"strings"
	"testing"
)

func TestReadTests(t *testing.T) {
	const events = `{"Action":"run","Test":"A"}
{"Action":"output","Test":"A","Output":"a\n"}
{"Action":"pass","Test":"A"}
{"Action":"output","Test":"B","Output":"b\n"}
{"Action":"fail","Test":"B"}
{"Action":"output","Test":"C","Output":"c\n"}
{"Action":"skip","Test":"C"}
{"Action":"output","Test":"D","Output":"d\n"}
{"Action":"skip","Test":"D"}
{"Action":"output","Output":"ok\n"}
{"Action":"pass"}
`
	if passed, wrong := readTests(strings.NewReader(events), regexp.MustCompile("^D$")); passed != 1 || wrong != "b\nc\n" {
		t.Errorf("readTests = %d, %q, want 1 and the output of B and C", passed, wrong)
	}
}
