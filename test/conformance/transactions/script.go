package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// The separators of a step's line: COMMAND -> KAFKA'S OUTCOME // OnceMQ: ITS OUTCOME.
const kafkaMark, onceMQMark = " -> ", " // OnceMQ: "

// step is one request of a scenario.
type step struct {
	line      int // in script.lines
	scenario  string
	command   string
	kafka     string
	different string // OnceMQ's outcome, or "" if it is Kafka's
}

// script is the content of scenarios.txt.
type script struct {
	lines []string
	steps []step
}

func parseScript(text string) script {
	s, scenario := script{lines: strings.Split(text, "\n")}, ""
	for i, line := range s.lines {
		if rest, isStep := strings.CutPrefix(line, "\t"); !isStep && line != "" && line[0] != '#' {
			scenario = line
		} else if isStep && !strings.HasPrefix(rest, "#") {
			st := step{line: i, scenario: scenario}
			rest, st.different, _ = strings.Cut(rest, onceMQMark)
			st.command, st.kafka, _ = strings.Cut(rest, kafkaMark)
			s.steps = append(s.steps, st)
		}
	}
	return s
}

// record returns the script with new outcomes of Kafka, one for each step.
func (s script) record(outcomes []string) string {
	lines := append([]string(nil), s.lines...)
	for i, st := range s.steps {
		lines[st.line] = "\t" + st.command + kafkaMark + outcomes[i]
		if st.different != "" {
			lines[st.line] += onceMQMark + st.different
		}
	}
	return strings.Join(lines, "\n")
}

// compare returns an error unless each step has had the wanted outcome.
func (s script) compare(outcomes []string, want func(step) string) error {
	var errs []error
	for i, st := range s.steps {
		if outcomes[i] != want(st) {
			errs = append(errs, fmt.Errorf("scenarios.txt:%d: %s: %s: got %q, want %q", st.line+1, st.scenario, st.command, outcomes[i], want(st)))
		}
		if st.different == st.kafka {
			errs = append(errs, fmt.Errorf("scenarios.txt:%d: lists what is no difference, or has no outcome", st.line+1))
		}
	}
	return errors.Join(errs...)
}

// arguments are the words of a command after the first: NAME=VALUE, or a flag NAME.
type arguments map[string]string

// parseCommand splits a command. The word vN is the argument version=N.
func parseCommand(command string) (name string, args arguments) {
	words, args := strings.Fields(command), make(arguments)
	for _, word := range words[1:] {
		if _, err := strconv.Atoi(word[1:]); err == nil && word[0] == 'v' {
			word = "version=" + word[1:]
		}
		key, value, _ := strings.Cut(word, "=")
		args[key] = value
	}
	return words[0], args
}

func (a arguments) has(name string) bool {
	_, ok := a[name]
	return ok
}

// number returns a numeric argument, or else fallback.
func (a arguments) number(name string, fallback int64) int64 {
	if n, err := strconv.ParseInt(a[name], 10, 64); err == nil {
		return n
	}
	return fallback
}
