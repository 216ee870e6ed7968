// Command faultbroker is oncemq on a disk with injected faults, for tests. It takes oncemq's
// arguments, and the faults from a faultdisk.Remote. The released binary has no such input.
package main

import (
	"fmt"
	"os"

	"github.com/oncemq/oncemq/internal/cli/command"
	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

func main() {
	value, ok := os.LookupEnv(faultdisk.Variable)
	if !ok {
		os.Exit(command.Main(os.Args[1:]))
	}
	fsys, _, err := faultdisk.Serve(value)
	if err != nil {
		fmt.Fprintln(os.Stderr, "faultbroker:", err)
		os.Exit(1)
	}
	os.Exit(command.MainWithFS(fsys, os.Args[1:]))
}
