package e2e

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// docs/json.md lists exactly the fields that the commands print.
func TestJSONDocument(t *testing.T) {
	t.Parallel()
	document, err := os.ReadFile("../../docs/json.md")
	if err != nil {
		t.Fatal(err)
	}
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	printed := make(map[string]string)
	run := func(args string) {
		e := runCLI(t, b, strings.NewReader(`{"payload":"a record","headers":["a","b"]}`), append(strings.Fields(args), "--json")...)
		command := regexp.MustCompile(`^((topic|group|quota|user|acl|profile|node|cluster) \w+|produce -v|\w+)`).FindString(args)
		printed[command] += e.stdout
	}
	for _, args := range []string{
		"topic create a", "topic list", "produce -v a", "consume a -e", "producers a", "topic describe a",
		"consume a -e --group g", "group list", "group describe g", "group reset g --topic a --to beginning", "group delete g --topic a", "group delete g missing",
		"topic trim a --before end", "topic trim a --before 9",
		"topic alter a -p 2 --config retention.ms=3600000 --delete-config min.insync.replicas", "topic delete a missing", "topic create b", "produce -v b",
		"quota set --user a --default-client-id producer_byte_rate=1", "quota list", "quota delete --user a --default-client-id",
		"user create u", "user password u", "user list", "user delete u missing",
		"acl mode audit", "acl allow u --produce -t a", "acl deny u --produce -t b", "acl list", "acl delete u --yes",
		"verify --duration 1ms -p 1", "bench e2e --rate 1000 --records 2 -p 1",
		"topic alter b --replication-factor 1", "node list", "cluster status", "cluster finalize", "cluster rebalance", "cluster recover", "node decommission 1 --cancel", "node drain 1 --cancel",
	} {
		run(args)
	}
	backup := t.TempDir()
	run("backup " + backup)
	_, printed["restore"] = runToEnd(t, "restore", backup, "--data", t.TempDir(), "--json")
	terminate(t, b)
	_, printed["check-data"] = runToEnd(t, "check-data", b.Config().Data, "--json")
	runToEnd(t, "profile", "create", "json", "-b", b.Addr())
	_, printed["profile list"] = runToEnd(t, "profile", "list", "--json")
	_, printed["version"] = runToEnd(t, "version", "--json")
	_, printed["serve --check-config"] = runToEnd(t, "serve", "--check-config", "--json")
	_, printed["demo"] = runToEnd(t, "demo", "--json")
	_, printed["cluster fork"] = runToEnd(t, "cluster", "fork", "--data", b.Config().Data, "--name", "json", "--yes", "--json")
	printed["accept-loss"] = loseLastRecord(t, b.Config().Data)
	printed["accept-loss --wal"] = loseWAL(t)

	for _, section := range strings.Split(string(document), "\n## `oncemq ")[1:] {
		command, rows, _ := strings.Cut(section, "`")
		var documented, sometimes []string
		for row := range strings.Lines(rows) {
			columns := strings.Split(row, "|")
			if len(columns) < 3 {
				continue
			}
			for _, name := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(columns[1], -1) {
				documented = append(documented, name[1])
				if strings.HasPrefix(columns[2], " only ") {
					sometimes = append(sometimes, name[1])
				}
			}
		}
		found := make(map[string]bool)
		for line := range strings.Lines(printed[command]) {
			var object map[string]any
			if err := json.Unmarshal([]byte(line), &object); err != nil {
				t.Fatalf("%s printed %s: %v", command, line, err)
			}
			if _, nested := object["backup"]; nested {
				object["backup"] = nil // its fields are those of the command
			}
			if command == "bench" { // a test of package bench checks their fields
				object["produce"], object["consume"], object["send_delay"], object["generator"] = nil, nil, nil, nil
			}
			fields("", object, found)
		}
		delete(printed, command)
		for name := range found {
			inside := func(other string) bool { return strings.HasPrefix(other, name+"[].") }
			if !slices.Contains(documented, name) && !slices.ContainsFunc(documented, inside) && !strings.HasPrefix(name, "configs.") && !strings.HasPrefix(name, "set.") {
				t.Errorf("%s prints field %s, which docs/json.md does not list", command, name)
			}
		}
		for _, name := range documented {
			if !found[name] && !slices.Contains(sometimes, name) {
				t.Errorf("docs/json.md lists field %s, which %s does not print", name, command)
			}
		}
	}
	for command := range printed {
		t.Errorf("docs/json.md has no section for %s", command)
	}
}

// loseLastRecord corrupts the only record of b/0, runs accept-loss and returns its stdout.
func loseLastRecord(t *testing.T, data string) string {
	t.Helper()
	logs, err := filepath.Glob(data + "/groups/*/*.log")
	if err != nil || len(logs) == 0 {
		t.Fatalf("logs: %v, %v", logs, err)
	}
	newest := logs[len(logs)-1]
	content, err := os.ReadFile(newest)
	if err == nil {
		err = os.WriteFile(newest, bytes.ReplaceAll(content, []byte("a record"), []byte("corrupt!")), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(t.Context(), oncemq(t), "accept-loss", data, "b/0", "--confirm", "lose b/0 from 0", "--json").Output()
	if err != nil {
		t.Fatalf("accept-loss: %v", err)
	}
	return string(out)
}

// fields collects all field names in v. Nested fields are named "parent.child" or "parent[].child".
func fields(within string, v any, found map[string]bool) {
	switch v := v.(type) {
	case map[string]any:
		for name, field := range v {
			found[within+name] = true
			fields(within+name+".", field, found)
		}
	case []any:
		for _, item := range v {
			fields(strings.TrimSuffix(within, ".")+"[].", item, found)
		}
	}
}
