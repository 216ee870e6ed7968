package compat

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Probe runs an oncemq binary and returns its surface as sorted facts, one per line: commands,
// flags, environment variables, config keys, settings, exit codes, JSON fields, HTTP routes,
// metrics and Kafka API versions. A binary is compatible with a release if it has all of that
// release's facts. Facts contain no prose, which may change.
//
// Recorded facts are compared as text, so extend the probe, but do not change the form of a fact or
// a command line that it runs. release is a directory under testdata, from which the probe takes
// a cluster's data directory for the offline commands. With an error, Probe returns the facts that
// it has found.
func Probe(ctx context.Context, binary, release string) ([]string, error) {
	dir, err := os.MkdirTemp("", "compat")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if err := Unpack(filepath.Join(release, "three-nodes-clean.tar.gz"), dir); err != nil {
		return nil, err
	}
	p := &prober{ctx: ctx, binary: binary, dir: dir, facts: map[string]bool{}}
	p.probeConfiguration(p.probeHelp("")["serve"])
	p.withBroker("data", p.probeBroker)
	p.withBroker("features", p.probeFeatures)
	p.withBroker("queues", p.probeVersion4)
	p.withBroker("retries", p.probeVersion5)
	p.probeOfflineCommands()
	return slices.Sorted(maps.Keys(p.facts)), errors.Join(p.errs...)
}

// prober collects facts. It continues after errors, so that one break does not hide others.
type prober struct {
	ctx    context.Context
	binary string
	dir    string // working directory of all commands
	kafka  string // HOST:PORT of the broker
	facts  map[string]bool
	errs   []error
	// timedOut suppresses all errors but the first after ctx is done.
	timedOut bool
}

func (p *prober) add(format string, args ...any) { p.facts[fmt.Sprintf(format, args...)] = true }

// failed notes err and reports whether it is not nil.
func (p *prober) failed(what string, err error) bool {
	if err != nil && !p.timedOut {
		p.errs = append(p.errs, fmt.Errorf("%s: %w", what, err))
		p.timedOut = p.ctx.Err() != nil
	}
	return err != nil
}

// command prepares a run of the binary. It inherits no environment variables.
func (p *prober) command(env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(p.ctx, p.binary, args...)
	cmd.Dir, cmd.Env = p.dir, append([]string{"TZ=UTC"}, env...)
	return cmd
}

// run runs a command to its end and returns its standard output and exit code.
func (p *prober) run(cmd *exec.Cmd) (stdout string, code int) {
	out, err := cmd.Output()
	if _, exited := errors.AsType[*exec.ExitError](err); !exited || p.ctx.Err() != nil {
		p.failed(cmd.String(), err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// record runs cmd and adds its exit code and any JSON output as facts about name.
func (p *prober) record(name string, cmd *exec.Cmd) (stdout string) {
	stdout, code := p.run(cmd)
	p.add("run %s: exit %d", name, code)
	if slices.Contains(cmd.Args, "--json") {
		for _, object := range jsonLines(stdout) {
			p.addJSON(name, "", object)
		}
	}
	return stdout
}

// jsonLines decodes one JSON object per line and skips other lines.
func jsonLines(text string) []map[string]any {
	var objects []map[string]any
	for line := range strings.Lines(text) {
		var object map[string]any
		d := json.NewDecoder(strings.NewReader(line))
		d.UseNumber()
		if d.Decode(&object) == nil {
			objects = append(objects, object)
		}
	}
	return objects
}

// variableFields are the JSON fields whose values are prose or depend on the run, the build or the
// disk format. Their facts give only the type. All other facts give the value.
var variableFields = []string{
	"advice", "arch", "batches[].first_sequence", "batches[].last_sequence", "batches[].offset", "byte",
	"bytes", "cluster", "damage[]", "detail", "directory", "error", "file", "go", "idle_ms", "member_id",
	"notes[]", "os", "producer_id", "revision", "segments", "topic_id", "ts", "unfinished[]", "version",
	"why_not",
}

// addJSON adds a fact for value and for everything in it. path is the value's place, as in jq.
func (p *prober) addJSON(name, path string, value any) {
	kind := fmt.Sprintf("%T", value)
	switch value := value.(type) {
	case map[string]any:
		if value["topic"] == "__consumer_offsets" {
			return // its length depends on timing
		}
		for key, field := range value {
			p.addJSON(name, path+"."+key, field)
		}
		return
	case []any:
		p.add("run %s: json %s is array", name, path)
		for _, element := range value {
			p.addJSON(name, path+"[]", element)
		}
		return
	case json.Number:
		kind = "number"
	case nil:
		kind = "null"
	}
	variable := slices.ContainsFunc(variableFields, func(field string) bool { return strings.HasSuffix(path, "."+field) })
	// The end offset of a corrupt log depends on how much of it check-data can read.
	if variable || strings.HasPrefix(name, "check-data (corrupt") && path == ".partitions[].end_offset" {
		p.add("run %s: json %s is %s", name, path, kind)
	} else {
		p.add("run %s: json %s = %s", name, path, toJSON(value))
	}
}

// toJSON encodes a decoded JSON value. Strings, numbers, booleans and their lists are valid TOML.
func toJSON(value any) string {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(value); err != nil {
		return err.Error()
	}
	return strings.TrimSpace(b.String())
}
