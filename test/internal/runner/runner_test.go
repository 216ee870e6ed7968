//go:build integration

package runner

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"
)

func TestReport(t *testing.T) {
	broken := errors.New("broken")
	for _, c := range []struct {
		err    error
		status int
		text   string
	}{
		{nil, 0, ""},
		{broken, 1, "name: broken\n"},
		{Exit(2, broken), 2, "name: broken\n"},
		{fmt.Errorf("run: %w", Exit(2, broken)), 2, "name: run: broken\n"},
		{Exit(3, nil), 3, ""},
		{Exit(0, nil), 0, ""},
	} {
		var out strings.Builder
		if status := report(&out, "name", c.err); status != c.status || out.String() != c.text {
			t.Errorf("%v: status %d, output %q, want %d and %q", c.err, status, out.String(), c.status, c.text)
		}
	}
}

func TestParse(t *testing.T) {
	for args, ok := range map[string]bool{
		"": true, "-n 1": true, "-n x": false, "-n 1x": false, "-n 1 y": false, "-n 0": false, "-n 10": false,
		"-f 0.5": true, "-f NaN": false, "-d 1h": true, "-d 1ms": false, "-d 5": false,
		"-c b": true, "-c c": false, "-l b,a": true, "-l none": true, "-l a,": false,
	} {
		flags := flag.NewFlagSet("name", flag.ContinueOnError)
		flags.SetOutput(io.Discard)
		Between(flags, new(int), "n", 1, 1, 9, "")
		Between(flags, new(float64), "f", 0, 0, 1, "")
		AtLeast(flags, new(time.Duration), "d", time.Second, time.Second, "")
		OneOf(flags, new(string), "c", "a", []string{"a", "b"}, "")
		SomeOf(flags, new([]string), "l", nil, []string{"a", "b"}, "")

		if err := Parse(flags, strings.Fields(args)); (err == nil) != ok {
			t.Errorf("%q: %v", args, err)
		}
	}
}
