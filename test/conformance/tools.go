package main

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

//go:embed tools.txt
var toolsScript string

// toolClasses maps Kafka's shell scripts to their classes in org.apache.kafka.tools.
var toolClasses = map[string]string{
	"kafka-acls":                   "AclCommand",
	"kafka-broker-api-versions":    "BrokerApiVersionsCommand",
	"kafka-cluster":                "ClusterTool",
	"kafka-configs":                "ConfigCommand",
	"kafka-console-consumer":       "consumer.ConsoleConsumer",
	"kafka-console-producer":       "ConsoleProducer",
	"kafka-console-share-consumer": "consumer.ConsoleShareConsumer",
	"kafka-consumer-groups":        "consumer.group.ConsumerGroupCommand",
	"kafka-consumer-perf-test":     "ConsumerPerformance",
	"kafka-delete-records":         "DeleteRecordsCommand",
	"kafka-features":               "FeatureCommand",
	"kafka-get-offsets":            "GetOffsetShell",
	"kafka-groups":                 "GroupsCommand",
	"kafka-leader-election":        "LeaderElectionCommand",
	"kafka-log-dirs":               "LogDirsCommand",
	"kafka-metadata-quorum":        "MetadataQuorumCommand",
	"kafka-producer-perf-test":     "ProducerPerformance",
	"kafka-reassign-partitions":    "reassign.ReassignPartitionsCommand",
	"kafka-share-groups":           "consumer.group.ShareGroupCommand",
	"kafka-topics":                 "TopicCommand",
	"kafka-transactions":           "TransactionsCommand",
	"kafka-verifiable-consumer":    "VerifiableConsumer",
	"kafka-verifiable-producer":    "VerifiableProducer",
}

// stackTrace matches the lines of a Java stack trace.
var stackTrace = regexp.MustCompile(`^(\tat |Caused by: )`)

// toolCall is one command of tools.txt.
type toolCall struct {
	command    string
	eventually bool // repeat the command until its output matches
	input      []string
	output     strings.Builder // a regular expression
}

// parseTools parses tools.txt.
func parseTools(text string) (calls []*toolCall) {
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		if command, ok := strings.CutPrefix(line, "$ "); ok {
			command, eventually := strings.CutPrefix(command, "eventually ")
			calls = append(calls, &toolCall{command: command, eventually: eventually})
			continue
		}
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		call := calls[len(calls)-1]
		if input, ok := strings.CutPrefix(line, "< "); ok {
			call.input = append(call.input, input)
		} else if line == "..." {
			call.output.WriteString(`(?:.*\n)*?`)
		} else {
			call.output.WriteString("(?:" + line + `)\n`)
		}
	}
	return calls
}

// action runs a command of a script, and returns its output.
type action func(ctx context.Context, args []string) (lines []string, err error)

// toolbox runs the tools in one JVM, because starting a JVM takes longer than running a tool.
type toolbox struct {
	*program
	java    []string // the java command with the common options
	broker  string   // HOST:PORT
	input   string   // path
	actions map[string]action
	// captured has what the named groups of earlier outputs have matched.
	captured map[string]string
}

// standaloneTools finish their work in JVM shutdown hooks, and so need their own JVM.
var standaloneTools = []string{"kafka-console-producer", "kafka-verifiable-consumer", "kafka-verifiable-producer"}

// runTools runs every command of a script in the format of tools.txt.
func runTools(ctx context.Context, t *target, script, root, dir, lib string, out io.Writer) error {
	b := toolbox{broker: t.bootstrap, input: filepath.Join(dir, "input"), actions: t.actions, captured: map[string]string{},
		java: []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
			"-Dorg.apache.logging.log4j.level=OFF", "-cp", filepath.Join(lib, "*")}}
	var err error
	if b.program, err = startProgram(ctx, append(b.java, filepath.Join(root, "test", "conformance", "java", "Tools.java")), ""); err != nil {
		return err
	}
	failed := 0
	for _, call := range parseTools(script) {
		begin := time.Now()
		status := "ok"
		err := b.check(ctx, call)
		for err != nil && call.eventually && time.Since(begin) < commandTimeout && ctx.Err() == nil {
			err = b.check(ctx, call)
		}
		if err != nil {
			failed++
			status = "FAILED: " + err.Error()
		}
		fmt.Fprintf(out, "%s: %.1f s, %s\n", call.command, time.Since(begin).Seconds(), status)
	}
	if stderr := b.stop(); failed > 0 {
		return fmt.Errorf("%d commands failed against %s\n%s", failed, t.name, stderr)
	}
	return nil
}

// check runs a command and compares its output with tools.txt.
func (b toolbox) check(ctx context.Context, call *toolCall) error {
	input := strings.Join(call.input, "\n")
	if err := os.WriteFile(b.input, []byte(cmp.Or(b.captured[input], input)), 0o644); err != nil {
		return fmt.Errorf("write the input: %w", err)
	}
	words := strings.Fields(strings.NewReplacer("BROKER", b.broker, "INPUT", b.input).Replace(call.command))
	class, args := "org.apache.kafka.tools."+toolClasses[words[0]], words[1:]
	var lines []string
	var err error
	if act := b.actions[words[0]]; act != nil {
		lines, err = act(ctx, args)
	} else if slices.Contains(standaloneTools, words[0]) {
		lines, err = b.runStandalone(ctx, class, args)
	} else {
		lines, err = b.call(commandTimeout, strings.Join(append([]string{class, b.input}, args...), "\t"))
	}
	var got strings.Builder
	for _, line := range lines {
		if line = strings.TrimPrefix(line, " "); !stackTrace.MatchString(line) {
			fmt.Fprintln(&got, line)
		}
	}
	if err != nil {
		fmt.Fprintln(&got, err)
	}
	want := regexp.MustCompile(`^(?:` + call.output.String() + `)$`)
	match := want.FindStringSubmatch(got.String())
	if match == nil {
		return fmt.Errorf("got output\n%swant:\n%s", got.String(), call.output.String())
	}
	for i, name := range want.SubexpNames() {
		if name != "" {
			b.captured[name] = match[i]
		}
	}
	return nil
}

func (b toolbox) runStandalone(ctx context.Context, class string, args []string) ([]string, error) {
	input, err := os.Open(b.input)
	if err != nil {
		return nil, fmt.Errorf("open the input: %w", err)
	}
	defer input.Close()
	command := slices.Concat(b.java, []string{class}, args)
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stdin = input
	out, err := cmd.CombinedOutput()
	lines := strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' })
	for i, line := range lines {
		lines[i] = sortJSONFields(line)
	}
	return lines, err
}

// sortJSONFields sorts the fields of a JSON object, and leaves other text alone. The verifiable
// tools print their fields in the order of Java's reflection, which differs between runs.
func sortJSONFields(line string) string {
	var object map[string]any
	if json.Unmarshal([]byte(line), &object) != nil {
		return line
	}
	sorted, _ := json.Marshal(object) // cannot fail for decoded JSON
	return string(sorted)
}
