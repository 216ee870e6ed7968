package main

import (
	"fmt"
	"os"
	"regexp"
	"strings"
)

// runbook has the commands of docs/standby.md, without the program's name. The
// test reads them from the manual, so that it fails if the manual is wrong.
type runbook struct {
	createCopiers, allowCopiers, revokeCopier [][]string
	copy, force, promote                      []string
	swapped                                   *runbook // with prod and standby swapped
}

var siteName = regexp.MustCompile(`\b(prod|standby)\b`)

func readRunbook(path string) (runbook, error) {
	page, err := os.ReadFile(path)
	if err != nil {
		return runbook{}, fmt.Errorf("read the runbook: %w", err)
	}
	text, _, _ := strings.Cut(string(page), "\n## Drill\n")

	book, err := parseRunbook(text)
	if err != nil {
		return runbook{}, fmt.Errorf("%s: %w", path, err)
	}

	other := map[string]string{"prod": "standby", "standby": "prod"}
	swapped, err := parseRunbook(siteName.ReplaceAllStringFunc(text, func(name string) string { return other[name] }))
	book.swapped = &swapped
	return book, err
}

func parseRunbook(text string) (book runbook, err error) {
	all := func(prefix string) (commands [][]string) {
		for line := range strings.Lines(text) {
			if strings.HasPrefix(strings.TrimSpace(line), "oncemq "+prefix) {
				commands = append(commands, strings.Fields(strings.ReplaceAll(line, "'", ""))[1:])
			}
		}
		if len(commands) == 0 {
			err = fmt.Errorf("the runbook lacks the command `oncemq %s`", prefix)
			return [][]string{nil}
		}
		return commands
	}

	book = runbook{
		createCopiers: all("user create"),
		allowCopiers:  all("acl allow"),
		revokeCopier:  all("acl delete User:copier"),
		copy:          all("mirror run")[0],
		force:         all("mirror promote --force")[0],
		promote:       all("mirror promote --from")[0],
	}
	return book, err
}

// with returns a command with further arguments.
func with(command []string, args ...string) []string {
	return append(command[:len(command):len(command)], args...)
}
