package main

import (
	"slices"
	"strings"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

// deliver takes kcat's exit status as the acknowledgment. With the option "single" it runs kcat once
// for each record, because kcat gives all records of a run the same headers.
func deliver(args []string) (acknowledged []string, err error) {
	ids, single := strings.Split(args[1], ","), slices.Contains(args[2:], "single")
	perRun := len(ids)
	if single {
		perRun = 1
	}

	for some := range slices.Chunk(ids, perRun) {
		cmd := command("-P", "-t", args[0], "-K", ":", "-X", "enable.idempotence=true")
		if single {
			cmd.Args = append(cmd.Args, "-H", dialogue.KeyHeader+"="+some[0])
		}
		var lines strings.Builder
		for _, id := range some {
			lines.WriteString(id + ":" + id + "\n")
		}
		cmd.Stdin = strings.NewReader(lines.String())

		if _, err := run(cmd); err == nil { // run passes on kcat's error messages
			acknowledged = append(acknowledged, some...)
		}
	}
	return acknowledged, nil
}
