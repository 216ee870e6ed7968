package main

import (
	"slices"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

// deliver takes kcat's exit status as the acknowledgment. With idempotency keys it runs kcat once for
// each record, because kcat gives all records of a run the same headers.
func deliver(args []string) (acknowledged []string, err error) {
	d := dialogue.ParseDelivery(args)
	perRun := len(d.IDs)
	if d.Has("idempotency-key") {
		perRun = 1
	}

	for some := range slices.Chunk(d.IDs, perRun) {
		cmd := command("-P", "-t", d.Topic, "-K", ":", "-X", "enable.idempotence=true")
		if d.Has("idempotency-key") {
			cmd.Args = append(cmd.Args, "-H", dialogue.KeyHeader+"="+some[0])
		}
		if d.Has("together") {
			// The exit status describes all records only if they are one batch, however slowly kcat reads them.
			cmd.Args = append(cmd.Args, "-X", "linger.ms=60000", "-X", "batch.num.messages="+strconv.Itoa(len(some)))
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
