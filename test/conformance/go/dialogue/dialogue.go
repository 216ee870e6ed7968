// Package dialogue implements the line protocol between a Go client program and test/conformance,
// whose package comment defines the commands.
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

// Command handles one command. Each returned string is printed as a line. Line breaks in an error
// become spaces.
type Command func(args []string) (result []string, err error)

// ErrUnsupported means that the client lacks a feature or cannot report an outcome.
var ErrUnsupported = errors.New("unsupported")

// Serve handles commands from stdin until EOF. The first word of a line selects the command.
func Serve(commands map[string]Command) {
	lines, out := bufio.NewScanner(os.Stdin), bufio.NewWriter(os.Stdout)
	for lines.Scan() {
		words := strings.Split(lines.Text(), " ")
		last := "unsupported"
		if command := commands[words[0]]; command != nil {
			result, err := command(words[1:])
			for _, line := range result {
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
			return // the test has closed the pipe
		}
	}
}

// Version returns a Command that reports the version of a module in this program's build.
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

// Number parses a numeric command argument.
func Number(word string) int64 {
	n, err := strconv.ParseInt(word, 10, 64)
	if err != nil {
		panic(err) // a bug in test/conformance
	}
	return n
}

// Millis parses a command argument in milliseconds.
func Millis(word string) time.Duration { return time.Duration(Number(word)) * time.Millisecond }

// Values reads a file with one record per line.
func Values(path string) ([]string, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return strings.Split(strings.TrimSuffix(string(content), "\n"), "\n"), nil
}

// Pair is a record of the send command.
type Pair struct{ Key, Value []byte }

// Pairs reads a file of KEY:VALUE lines.
func Pairs(path string) (pairs []Pair, err error) {
	lines, err := Values(path)
	for _, line := range lines {
		key, value, _ := strings.Cut(line, ":")
		pairs = append(pairs, Pair{[]byte(key), []byte(value)})
	}
	return pairs, err
}

// Brokers returns the program's bootstrap servers.
func Brokers() []string { return strings.Split(os.Args[1], ",") }

// Isolation is the isolation level of read and drain. If it is set, their fetches wait for at most
// ShortFetchWait.
var Isolation = os.Getenv("READ_ISOLATION")

// ReadsCommitted reports whether Isolation is read_committed.
func ReadsCommitted() bool { return Isolation == "read_committed" }

// Pause waits for the optional PAUSE argument of the produce command with these arguments.
func Pause(args []string) {
	if len(args) > 4 {
		<-time.After(Millis(args[4]))
	}
}

const (
	// FlushEvery is the number of records after which a producer waits for acknowledgments.
	FlushEvery = 100
	// SendBatch is the number of records in each batch of the send command.
	SendBatch = 4
	// KeyHeader is the header in which the send command repeats a record's key.
	KeyHeader = "idempotency-key"
	// ShortFetchWait is described at Isolation.
	ShortFetchWait = 25 * time.Millisecond
	// PollTimeout is how long a poll waits for records.
	PollTimeout = time.Second
	// MaxPollRecords limits the records that Poll returns.
	MaxPollRecords = 500
	// SessionTimeout is shorter than the default, so that a crashed member is detected sooner.
	SessionTimeout = 6 * time.Second
	// HeartbeatInterval is shortened to match SessionTimeout.
	HeartbeatInterval = time.Second
)

// Poll reads from a client that pushes records. It waits for the first record and then takes only
// those that follow immediately.
func Poll[R any](records <-chan R) (some []R) {
	wait := time.After(PollTimeout)
	for {
		select {
		case r, ok := <-records:
			if !ok {
				return some
			}
			some = append(some, r)
			if len(some) == MaxPollRecords {
				return some
			}
			wait = time.After(PollTimeout / 20)
		case <-wait:
			return some
		}
	}
}
