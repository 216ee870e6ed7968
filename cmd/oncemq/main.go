// This repeats the setting in go.mod, which workspaces and `go install ...@VERSION` ignore.
//go:debug x509negativeserial=1

// Command oncemq is a Kafka-compatible message broker and its command-line client.
package main

import (
	"os"

	"github.com/oncemq/oncemq/internal/cli/command"
)

func main() {
	os.Exit(command.Main(os.Args[1:]))
}
