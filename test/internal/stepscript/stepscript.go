// Package stepscript reads scenarios whose steps have the outcomes of Apache Kafka and OnceMQ.
//
// An unindented line starts a scenario, and lines that start with # are comments. Each indented
// line is a step:
//
//	COMMAND [vVERSION] [ARGUMENT...] -> KAFKA'S OUTCOME [// OnceMQ: ITS OUTCOME, IF IT DIFFERS]
package stepscript

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// The separators of a step's line.
const kafkaMark, onceMQMark = " -> ", " // OnceMQ: "

// Step is one request of a scenario.
type Step struct {
	Line     int // the first is 1
	Scenario string
	Command  string

	kafka     string
	different string // OnceMQ's outcome, or "" if it is Kafka's
}

// Kafka returns the outcome that was recorded for Apache Kafka.
func (st Step) Kafka() string { return st.kafka }

// OnceMQ returns the outcome that OnceMQ must have.
func (st Step) OnceMQ() string { return cmp.Or(st.different, st.kafka) }

// Script is the content of a scenarios.txt.
type Script struct {
	Steps []Step
	lines []string
}

// Parse returns the script in text.
func Parse(text string) Script {
	s, scenario := Script{lines: strings.Split(text, "\n")}, ""
	for i, line := range s.lines {
		if rest, isStep := strings.CutPrefix(line, "\t"); !isStep && line != "" && line[0] != '#' {
			scenario = line
		} else if isStep && !strings.HasPrefix(rest, "#") {
			st := Step{Line: i + 1, Scenario: scenario}
			rest, st.different, _ = strings.Cut(rest, onceMQMark)
			st.Command, st.kafka, _ = strings.Cut(rest, kafkaMark)
			s.Steps = append(s.Steps, st)
		}
	}
	return s
}

// Record returns the script's text with new outcomes of Kafka, one for each step.
func (s Script) Record(outcomes []string) string {
	lines := slices.Clone(s.lines)
	for i, st := range s.Steps {
		line := "\t" + st.Command + kafkaMark + outcomes[i]
		if st.different != "" {
			line += onceMQMark + st.different
		}
		lines[st.Line-1] = line
	}
	return strings.Join(lines, "\n")
}

// Compare returns an error unless each step has had the wanted outcome.
func (s Script) Compare(outcomes []string, want func(Step) string) error {
	var errs []error
	for i, st := range s.Steps {
		if outcomes[i] != want(st) {
			errs = append(errs, fmt.Errorf("scenarios.txt:%d: %s: %s: got %q, want %q", st.Line, st.Scenario, st.Command, outcomes[i], want(st)))
		}
		if st.different == st.kafka {
			errs = append(errs, fmt.Errorf("scenarios.txt:%d: lists what is no difference, or has no outcome", st.Line))
		}
	}
	return errors.Join(errs...)
}

// Arguments are the words of a command after the first: NAME=VALUE, or a flag NAME.
type Arguments map[string]string

// ParseCommand splits a command. The word vN is the argument version=N.
func ParseCommand(command string) (name string, args Arguments) {
	words, args := strings.Fields(command), make(Arguments)
	for _, word := range words[1:] {
		if _, err := strconv.Atoi(word[1:]); err == nil && word[0] == 'v' {
			word = "version=" + word[1:]
		}
		key, value, _ := strings.Cut(word, "=")
		args[key] = value
	}
	return words[0], args
}

// Has reports whether the command has an argument, with or without a value.
func (a Arguments) Has(name string) bool {
	_, ok := a[name]
	return ok
}

// Number returns a numeric argument, or else fallback.
func (a Arguments) Number(name string, fallback int64) int64 {
	if n, err := strconv.ParseInt(a[name], 10, 64); err == nil {
		return n
	}
	return fallback
}
