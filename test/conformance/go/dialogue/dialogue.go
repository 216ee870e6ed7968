// Package dialogue is how a client program in Go talks with `go run ./test/conformance`, whose documentation says what is asked
// and answered.
package dialogue

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"time"
)

// Command does what one line asks for. What it returns is printed, a line each; a line break in an error becomes a space.
type Command func(args []string) (answer []string, err error)

// ErrUnsupported is what a client cannot do, or cannot tell.
var ErrUnsupported = errors.New("unsupported")

// Serve answers the lines of the input until it ends. The first word of a line is the name of a command.
func Serve(commands map[string]Command) {
	lines, out := bufio.NewScanner(os.Stdin), bufio.NewWriter(os.Stdout)
	for lines.Scan() {
		words := strings.Split(lines.Text(), " ")
		last := "unsupported"
		if command := commands[words[0]]; command != nil {
			answer, err := command(words[1:])
			for _, line := range answer {
				fmt.Fprintln(out, line)
			}
			if last = "ok"; errors.Is(err, ErrUnsupported) {
				last = "unsupported"
			} else if err != nil {
				last = "error " + strings.Join(strings.Fields(err.Error()), " ")
			}
		}
		fmt.Fprintln(out, last)
		if err := out.Flush(); err != nil {
			return // nobody listens any more
		}
	}
}

// Version answers with the version of a module that the program was built with.
func Version(module string) Command {
	return func([]string) ([]string, error) {
		info, _ := debug.ReadBuildInfo()
		for _, m := range info.Deps {
			if m.Path == module {
				return []string{strings.TrimPrefix(m.Version, "v")}, nil
			}
		}
		return nil, fmt.Errorf("built without %s", module)
	}
}

// Number reads a number that the run has written.
func Number(word string) int64 {
	n, err := strconv.ParseInt(word, 10, 64)
	if err != nil {
		panic(err) // the run is wrong, which its own text cannot say better
	}
	return n
}

// Values reads the records of a file, one a line.
func Values(path string) ([]string, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return strings.Split(strings.TrimSuffix(string(content), "\n"), "\n"), nil
}

const (
	// FlushEvery is after how many records a program waits for the answers.
	FlushEvery = 100
	// PollWithin is how long a member of a group waits for records.
	PollWithin = time.Second
	// PollMax is how many records Poll returns at most.
	PollMax = 500
	// SessionTimeout and HeartbeatInterval are those of a member. Usually they are longer, and so is the wait for one that died.
	SessionTimeout, HeartbeatInterval = 6 * time.Second, time.Second
)

// Poll takes what comes from a client that delivers by itself: it waits for the first record, and then only for those at hand.
func Poll[R any](records <-chan R) (some []R) {
	wait := time.After(PollWithin)
	for {
		select {
		case r, ok := <-records:
			if !ok {
				return some
			}
			some = append(some, r)
			if len(some) == PollMax {
				return some
			}
			wait = time.After(PollWithin / 20)
		case <-wait:
			return some
		}
	}
}
