// Command kcat drives the installed kcat (librdkafka) for test/conformance. kcat has no admin
// requests.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

func main() {
	var m *member
	dialogue.Serve(map[string]dialogue.Command{
		"version": func([]string) ([]string, error) { return version() },
		"produce": produce,
		"send":    send,
		"deliver": deliver,
		"read":    func(args []string) ([]string, error) { return run(reader(args, "-c", args[3])) },
		"drain":   drain,
		"offset":  func(args []string) ([]string, error) { return offset(args[0], args[1], args[2]) },
		// kcat commits automatically, every 5 s and on exit.
		"join": func(args []string) (_ []string, err error) {
			m, err = join(args[0], args[1])
			return nil, err
		},
		"poll":  func([]string) ([]string, error) { return dialogue.Poll(m.lines), nil },
		"leave": func([]string) ([]string, error) { return m.leave() },
		"transact": func(args []string) ([]string, error) {
			return kcat("-P", "-t", args[0], "-X", "transactional.id="+args[1], "-l", os.DevNull)
		},
	})
}

// produce limits the batch size, because kcat cannot flush. By default librdkafka waits up to 10 s
// before it reconnects.
func produce(args []string) ([]string, error) {
	values, err := dialogue.Values(args[3])
	if err != nil {
		return nil, err
	}
	cmd := command("-P", "-E", "-t", args[0], "-p", args[1], "-z", args[2], "-X", "enable.idempotence=true",
		"-X", "batch.num.messages="+strconv.Itoa(dialogue.FlushEvery), "-X", "reconnect.backoff.max.ms=500")
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	go func() {
		defer in.Close()
		for some := range slices.Chunk(values, dialogue.FlushEvery) {
			fmt.Fprintln(in, strings.Join(some, "\n")) // if kcat has exited, run reports why
			dialogue.Pause(args)
		}
	}()
	return run(cmd)
}

// delivered matches a delivery report of kcat -vv.
var delivered = regexp.MustCompile(`Message delivered to partition \d+ \(offset (-?\d+)\)`)

// send sets no header, because kcat gives all records the same ones.
func send(args []string) (offsets []string, err error) {
	out, err := command("-P", "-vvv", "-t", args[0], "-p", args[1], "-z", args[2], "-K", ":",
		"-X", fmt.Sprint("enable.idempotence=", args[4] == "idempotent"), "-X", "linger.ms=60000",
		"-X", fmt.Sprint("batch.num.messages=", dialogue.SendBatch), "-l", args[3]).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, out)
	}
	for _, match := range delivered.FindAllSubmatch(out, -1) {
		offsets = append(offsets, string(match[1]))
	}
	return offsets, nil
}

// reachedEnd matches what kcat -v says at the log end.
var reachedEnd = regexp.MustCompile(`Reached end of topic .* at offset (\d+)`)

func drain(args []string) ([]string, error) {
	cmd := reader(args, "-e", "-v")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()

	end := reachedEnd.FindStringSubmatch(stderr.String())
	if err != nil || end == nil {
		return nil, errors.Join(err, errors.New(stderr.String()))
	}
	return strings.Split(string(out)+end[1], "\n"), nil
}

// reader consumes from the TOPIC PARTITION OFFSET in args. options say when to stop.
func reader(args []string, options ...string) *exec.Cmd {
	if dialogue.Isolation != "" {
		options = append(options, "-X", "isolation.level="+dialogue.Isolation,
			"-X", fmt.Sprint("fetch.wait.max.ms=", dialogue.ShortFetchWait.Milliseconds()))
	}
	return command(append(options, "-C", "-t", args[0], "-p", args[1], "-o", args[2], "-f", `%o %T %s\n`)...)
}

func command(args ...string) *exec.Cmd {
	options := []string{"-q"}
	if dialogue.PropertiesFile != "" {
		options = []string{"-F", dialogue.PropertiesFile} // -q would hide why a login fails
	}
	return exec.Command("kcat", slices.Concat(options, []string{"-b", os.Args[1]}, args)...)
}

func kcat(args ...string) ([]string, error) { return run(command(args...)) }

// run returns kcat's output lines. If it fails, the error includes its message from stderr.
func run(cmd *exec.Cmd) ([]string, error) {
	var stderr strings.Builder
	cmd.Stderr = io.MultiWriter(&stderr, os.Stderr)
	out, err := cmd.Output()
	if err != nil {
		_, text, _ := strings.Cut(stderr.String(), "% ERROR: ") // skip librdkafka's log lines
		err = fmt.Errorf("%w: %s", err, text)
	}
	return strings.Split(strings.TrimSuffix(string(out), "\n"), "\n")[:strings.Count(string(out), "\n")], err
}

// offset runs kcat -Q, which prints "TOPIC [PARTITION] offset OFFSET".
func offset(topic, partition, at string) ([]string, error) {
	if special := map[string]string{"earliest": "-2", "latest": "-1"}[at]; special != "" {
		at = special
	}
	lines, err := kcat("-Q", "-t", topic+":"+partition+":"+at)
	if err != nil {
		return nil, err
	}
	_, offset, found := strings.Cut(lines[0], " offset ")
	if !found {
		return nil, errors.New(lines[0])
	}
	return []string{offset}, nil
}

// version parses "Version 1.7.1 (JSON, ..., librdkafka 2.0.2 builtin.features=...)".
func version() ([]string, error) {
	out, err := exec.Command("kcat", "-V").Output()
	if err != nil {
		return nil, err
	}
	var kcat, librdkafka string
	words := strings.Fields(string(out))
	for i, word := range words[:len(words)-1] {
		switch word {
		case "Version":
			kcat = words[i+1]
		case "librdkafka":
			librdkafka = words[i+1]
		}
	}
	return []string{kcat + " with librdkafka " + librdkafka}, nil
}

// member is a kcat process in a consumer group.
type member struct {
	cmd   *exec.Cmd
	lines chan string
}

func join(group, topic string) (*member, error) {
	m := &member{lines: make(chan string)}
	// Without -E, kcat exits when the broker closes its connections at the end of a SASL session.
	m.cmd = command("-u", "-E", "-X", "auto.offset.reset=earliest",
		"-X", fmt.Sprint("session.timeout.ms=", dialogue.SessionTimeout.Milliseconds()),
		"-X", fmt.Sprint("heartbeat.interval.ms=", dialogue.HeartbeatInterval.Milliseconds()),
		"-f", `%p %o %s\n`, "-G", group, topic)
	m.cmd.Stderr = os.Stderr
	out, err := m.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	go func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			m.lines <- lines.Text()
		}
		close(m.lines)
	}()
	return m, m.cmd.Start()
}

// leave stops the member and returns the records received since the last poll.
func (m *member) leave() (last []string, err error) {
	if err := m.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		return nil, err
	}
	for line := range m.lines {
		last = append(last, line)
	}
	return last, m.cmd.Wait()
}
