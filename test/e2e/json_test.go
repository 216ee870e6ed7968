//go:build integration

package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/docgen"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// unprintedFields holds the prefixes of the fields that appear only in situations which
// TestJSONOutputMatchesReference does not set up. * stands for all fields.
var unprintedFields = map[string]string{
	"accept-loss":       "lost.gaps lost.forgotten_keys lost.undecided_transactions lost.restored_markers lost.older_values groups[] participants notes dry_run",
	"accept-loss --wal": "partitions[].groups[] partitions[].forgotten_keys partitions[].undecided_transactions partitions[].older_values partitions[].missing_start tears_transactions unchecked_partitions dry_run",
	"acl mode":          "super_users",
	"backup":            "corrupt_files transactions_may_be_torn",
	"bench":             "brokers. processes[] generator.pid",
	"check-data": "wal.advice partitions[].why_not partitions[].compacted partitions[].key_runs " +
		"partitions[].damage[] partitions[].would_be_lost. partitions[].advice",
	"cluster cancel-moves":   "*",
	"cluster rebalance":      "*",
	"cluster recover":        "partitions[] groups[] tears_transactions open_transactions duplicates keys_unchecked may_forget_keys",
	"cluster recover --data": "*",
	"cluster status":         "partitions[]",
	"consume":                "decoded_",
	"group describe":         "members[] hidden_topics holds[].key_truncated open_dead_letters_unknown",
	"group list":             "open_dead_letters_unknown",
	"group retry":            "key idempotency_key holds_key",
	"group skip":             "problem idempotency_key",
	"group reset":            "error",
	"mirror check":           "subject",
	"mirror promote":         "below_start resumed warnings rewinds differences",
	"mirror run":             "fault differences",
	"mirror status":          "problem checkpoint_error fault warning differences omitted_differences partitions[].fault partitions[].warning",
	"produce -v":             "duplicate conflict",
	"profile list":           "mechanism user error",
	"restore":                "lowered_offsets[] raised_offsets skipped_records[] forgotten_keys undecided_transactions older_values inherited_configs undeleted_topics[].groups_without_offsets handed_over_topics backup.transactions_may_be_torn",
	"topic describe":         "partitions[].grows_to partitions[].dedup mirror.checkpoint_error mirror.fault mirror.warning mirror.differences mirror.omitted_differences handover earlier_defaults",
	"user create":            "profile_path",
	"verify":                 "evidence[] transactions. share_groups.",
}

// printMirrorCommands mirrors a topic of another broker to b. It stops the copier as systemd does.
func printMirrorCommands(t *testing.T, b *brokerproc.Broker, printed map[string]string) {
	source := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := createTopic(t, source, 1)
	selection := []string{"--from", source.Addr(), "--json"}
	printed["mirror check"] = mustRunBinary(t, oncemq(t), "", append([]string{"mirror", "check"}, selection...)...)

	copier := startCLI(t, b, append([]string{"mirror", "run"}, selection...)...)
	for !strings.Contains(printed["mirror run"], `"checkpoint":"`) {
		line, err := copier.stdout.ReadString('\n')
		noError(t, err)
		printed["mirror run"] += line
	}
	noError(t, copier.cmd.Process.Signal(syscall.SIGTERM))
	copier.mustExit(0)

	printed["mirror status"] = runCLI(t, b, nil, "mirror", "status", "--json").stdout
	printed["topic describe"] = runCLI(t, b, nil, "topic", "describe", topic, "--json").stdout
	printed["mirror cancel"] = runCLI(t, b, nil, append([]string{"mirror", "cancel"}, selection...)...).stdout
	printed["mirror promote"] = runCLI(t, b, nil, "mirror", "promote", "--force", "--yes", "--json").stdout
	printed["topic describe"] += runCLI(t, b, nil, "topic", "describe", topic, "--json").stdout
}

// outboxStatusWithAllFields returns the status of a topic that has every kind of problem.
func outboxStatusWithAllFields(t *testing.T) string {
	s := newShop(t, freeAddr(t))
	s.exec(`INSERT INTO oncemq_outbox (topic, idempotency_key, outcome, detail) VALUES ('t', 'a', 'conflict', 'another value');
		INSERT INTO oncemq_outbox_topics (topic, cluster_id, topic_id, lease_owner, lease_until, fault, missing_since, confirmed_at)
		VALUES ('t', NULL, 'i', 'r', 'infinity', 'down', now(), now()), ('u', 'c', 'i', NULL, NULL, 'down', NULL, NULL)`)
	return s.expect(exitFailure, "oncemq outbox status --json 2>/dev/null")
}

// describeDelayedRecord returns the description of a share group whose worker has released a record.
func describeDelayedRecord(t *testing.T, b *brokerproc.Broker) string {
	mustRun(t, b, "", "topic", "create", "delays")
	mustRun(t, b, "slow\n", "produce", "delays")
	mustRun(t, b, "", "group", "create", "d", "--share", "--topic", "delays", "--config", "share.retry.backoff.ms=300000")

	member := newFranz(t, b, kgo.ShareGroup("d"), kgo.ConsumeTopics("delays"))
	var records []*kgo.Record
	for len(records) == 0 {
		fetches := member.PollFetches(t.Context())
		noError(t, fetches.Err())
		records = fetches.Records()
	}
	member.MarkAcks(kgo.AckRelease, records...)
	noError(t, member.FlushAcks(t.Context()))

	member.Close()
	return mustRun(t, b, "", "group", "describe", "d", "--json")
}

// describeHeldKey returns the description of a paused, ordered queue whose worker has rejected a record.
func describeHeldKey(t *testing.T, b *brokerproc.Broker) (description string) {
	mustRun(t, b, "", "topic", "create", "holds")
	mustRun(t, b, "ann:1\nann:2\n", "produce", "holds", "-K", ":")
	mustRun(t, b, "", "group", "create", "o", "--share", "--ordered", "--topic", "holds")

	member := newFranz(t, b, kgo.ShareGroup("o"), kgo.ConsumeTopics("holds"))
	fetches := member.PollFetches(t.Context())
	noError(t, fetches.Err())
	member.MarkAcks(kgo.AckReject, fetches.Records()...)
	eventually(t, func() (bool, string) {
		description = mustRun(t, b, "", "group", "describe", "o", "--json")
		return strings.Contains(description, `"waiting":1`), description
	})
	member.Close()

	mustRun(t, b, "", "group", "pause", "o")
	return mustRun(t, b, "", "group", "describe", "o", "--json")
}

// The commands print exactly the fields and types that docs/reference/json.md is generated from.
func TestJSONOutputMatchesReference(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	printed := make(map[string]string)
	run := func(args string) {
		e := runCLI(t, b, strings.NewReader(`{"payload":"a record","headers":["a","b"]}`), append(strings.Fields(args), "--json")...)
		command := regexp.MustCompile(`^((topic|group|transaction|quota|user|acl|profile|node|cluster) [\w-]+|produce -v|\w+)`).FindString(args)
		printed[command] += e.stdout
	}
	runCLI(t, b, nil, "transaction", "enable")
	run("topic create c")
	producer := kafkatest.NewFranz(t, kgo.SeedBrokers(b.Addr()), kgo.TransactionalID("open"), kgo.DefaultProduceTopic("c"))
	if err := errors.Join(producer.BeginTransaction(), producer.ProduceSync(t.Context(), kgo.StringRecord("open")).FirstErr()); err != nil {
		t.Fatal(err)
	}
	printMirrorCommands(t, b, printed)
	printed["outbox status"] = outboxStatusWithAllFields(t)
	printed["group describe"] = describeDelayedRecord(t, b) + describeHeldKey(t, b)
	printed["group skip"] = mustRun(t, b, "", "group", "skip", "o", "0:0", "--json")
	for _, args := range []string{
		"group reset h --topic c --to beginning --execute", "group describe h", "topic describe c", "producers c",
		"transaction list", "transaction describe open", "transaction abort open --yes",
		"topic create k --idempotency-keys", "topic describe k",
		"topic create a", "topic list", "produce -v a", "consume a -e", "producers a", "topic describe a",
		"consume a -e --group g", "group list", "group describe g", "group reset g --topic a --to beginning", "group delete g --topic a", "group delete g missing",
		"group alter s --config share.auto.offset.reset=earliest --delete-config share.isolation.level", "group config s",
		"consume a -c 1 --share-group s", "group describe s", "group create q --share --topic a", "group pause q", "group resume q", "group retry q 0:0",
		"topic trim a --before end", "topic trim a --before 9",
		"topic alter a -p 2 --config retention.ms=3600000 --delete-config min.insync.replicas", "topic delete a missing", "topic create b", "produce -v b",
		"quota set --user a --default-client-id producer_byte_rate=1", "quota list", "quota delete --user a --default-client-id",
		"user create u", "user password u", "user list", "user delete u missing",
		"acl mode audit", "acl allow u --produce -t a", "acl deny u --produce -t b", "acl list", "acl delete u --yes",
		"acl deny ANONYMOUS --operation all -t b", "topic describe b", "acl deny ANONYMOUS --operation read -t k", "topic describe k", "acl denials",
		"verify --duration 1ms -p 1 --idempotency-keys", "bench e2e --rate 1000 --records 2 -p 1",
		"topic alter b --replication-factor 1", "node list", "cluster status", "cluster check", "cluster finalize", "cluster rebalance",
		"cluster cancel-moves", "cluster recover", "node decommission 1 --cancel", "node drain 1 --cancel",
	} {
		run(args)
	}
	backup := t.TempDir()
	for _, args := range []string{"topic create d1", "topic create d2", "backup " + backup, "topic delete d1 d2", "backup " + backup} {
		run(args)
	}
	_, printed["restore"] = runToEnd(t, "restore", backup, "--data", t.TempDir(), "--undelete", "d1", "--json")
	_, printed["backup prune"] = runToEnd(t, "backup", "prune", backup, "d1", "--yes", "--json")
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

	source := docgen.NewSource(t)
	for _, o := range jsonOutputs {
		checkPrinted(t, o.command, printed[o.command], o.fields(t, source))
		delete(printed, o.command)
	}
	for command := range printed {
		t.Errorf("jsonOutputs lacks %s", command)
	}
}

// checkPrinted compares the output of a command with its documented fields.
func checkPrinted(t *testing.T, command, output string, documented []docgen.Field) {
	t.Helper()
	found := make(map[string][]any)
	for line := range strings.Lines(output) {
		var object map[string]any
		if err := json.Unmarshal([]byte(line), &object); err != nil {
			t.Fatalf("%s printed %s: %v", command, line, err)
		}
		fields("", object, found)
	}
	for _, f := range documented {
		excused := slices.ContainsFunc(strings.Fields(unprintedFields[command]), func(name string) bool {
			return name == "*" || strings.HasPrefix(f.Name, name)
		})
		if found[f.Name] == nil && !excused {
			t.Errorf("%s does not print field %s", command, f.Name)
		}
		for _, value := range found[f.Name] {
			if !regexp.MustCompile(documentedTypes[fmt.Sprintf("%T", value)] + "|^bytes|^any").MatchString(f.Type) {
				t.Errorf("%s: field %s = %#v, want type %s", command, f.Name, value, f.Type)
			}
		}
		// The keys of a map are the names of settings, or else its meaning must quote them.
		maps.DeleteFunc(found, func(name string, _ []any) bool {
			key, nested := strings.CutPrefix(name, f.Name+".")
			return name == f.Name || nested && strings.HasPrefix(f.Type, "map") &&
				(strings.Contains(f.Meaning, "settings") || strings.Contains(f.Meaning, `"`+key+`"`))
		})
	}
	for name := range found {
		t.Errorf("%s prints field %s, which the reference does not list", command, name)
	}
}

// documentedTypes has a pattern of docgen.Field.Type for each type that package json decodes to.
var documentedTypes = map[string]string{
	"<nil>": "or null$", "bool": "^boolean", "float64": "^number", "string": "^string|^time",
	"[]interface {}": "^array", "map[string]interface {}": "^object|^map",
}

// loseLastRecord corrupts the only record of b/0, runs accept-loss and returns its stdout.
func loseLastRecord(t *testing.T, data string) string {
	t.Helper()
	logs, err := filepath.Glob(data + "/groups/*/*.log")
	if err != nil || len(logs) == 0 {
		t.Fatalf("logs: %v, %v", logs, err)
	}

	// Topic b is the newest one that has this record.
	for _, log := range slices.Backward(logs) {
		content := ostest.Read(t, log)
		if bytes.Contains(content, []byte("a record")) {
			noError(t, os.WriteFile(log, bytes.ReplaceAll(content, []byte("a record"), []byte("corrupt!")), 0o600))
			break
		}
	}

	return mustRunBinary(t, oncemq(t), "", "accept-loss", data, "b/0", "--confirm", "lose b/0 from 0", "--json")
}

// fields collects the values in v by field. Nested fields are "parent.child" or "parent[].child".
func fields(within string, v any, found map[string][]any) {
	switch v := v.(type) {
	case map[string]any:
		for name, field := range v {
			found[within+name] = append(found[within+name], field)
			fields(within+name+".", field, found)
		}
	case []any:
		for _, item := range v {
			fields(strings.TrimSuffix(within, ".")+"[].", item, found)
		}
	}
}
