//go:build integration

package e2e

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/docgen"
)

// jsonOutput is what a command prints with --json.
type jsonOutput struct {
	command string
	goType  string // for docgen.Source.Lookup
	never   string // the fields of that type which this command does not print
}

var jsonOutputs = []jsonOutput{
	{"accept-loss", "cli/offlinecmd.acceptedLoss", ""},
	{"accept-loss --wal", "cli/offlinecmd.acceptedWALLoss", ""},
	{"acl allow", "kafka/adminapi.ACL", ""},
	{"acl delete", "kafka/adminapi.ACL", ""},
	{"acl denials", "adminclient.Denial", ""},
	{"acl deny", "kafka/adminapi.ACL", ""},
	{"acl list", "kafka/adminapi.ACL", ""},
	{"acl mode", "cli/access.aclModeResult", ""},
	{"backup", "cli/backupcmd.backedUp", ""},
	{"backup prune", "cli/backupcmd.pruned", ""},
	{"bench", "tools/bench.Result", ""},
	{"check-data", "cli/offlinecmd.checkReport", ""},
	{"cluster check", "checklist.Result", ""},
	{"cluster finalize", "cli/clustercmd.finalized", ""},
	{"cluster fork", "cli/offlinecmd.forkedDirectory", ""},
	{"cluster cancel-moves", "cli/clustercmd.plannedMove", ""},
	{"cluster rebalance", "cli/clustercmd.plannedMove", ""},
	{"cluster recover", "cli/offlinecmd.recovered", ""},
	{"cluster recover --data", "cli/offlinecmd.recoveredMetadata", ""},
	{"cluster status", "kafka/adminapi.Status", "rebuilding_replicas corrupt_replicas bytes_total"},
	{"consume", "kafka/recordjson.Line", ""},
	{"demo", "tools/demo.Event", ""},
	{"group alter", "cli/group.alteredGroup", ""},
	{"group config", "adminclient.GroupConfig", ""},
	{"group create", "recordclient/queue.Created", ""},
	{"group delete", "cli/cmdutil.Deletion", "user"},
	{"group describe", "adminclient.Group", ""},
	{"group list", "adminclient.ListedGroup", ""},
	{"group pause", "adminclient.Pause", ""},
	{"group reset", "adminclient.ResetPartition", ""},
	{"group resume", "adminclient.Pause", ""},
	{"group retry", "recordclient/queue.Letter", ""},
	{"group skip", "recordclient/queue.Letter", ""},
	{"mirror cancel", "mirror.Cancellation", ""},
	{"mirror check", "mirror/preflight.Finding", ""},
	{"mirror promote", "mirror.Report", ""},
	{"mirror run", "cli/mirrorcmd.summary", ""},
	{"mirror status", "cli/mirrorcmd.mirrorStatus", ""},
	{"node decommission", "cli/clustercmd.changedNode", ""},
	{"node drain", "cli/clustercmd.changedNode", ""},
	{"node list", "cli/clustercmd.listedNode", ""},
	{"outbox status", "cli/outboxcmd.topicStatus", ""},
	{"produce -v", "", ""},
	{"producers", "cli/topic.producer", ""},
	{"profile list", "cli/command.profileSummary", ""},
	{"quota delete", "adminclient.EntityQuotas", ""},
	{"quota list", "adminclient.EntityQuotas", ""},
	{"quota set", "adminclient.EntityQuotas", ""},
	{"restore", "backup.Restored", "dropped_topics corrupt_files"},
	{"serve --check-config", "broker/config.Value", ""},
	{"topic alter", "cli/topic.alteredTopic", ""},
	{"topic create", "cli/topic.createdTopic", ""},
	{"topic delete", "cli/cmdutil.Deletion", "user group partition"},
	{"topic describe", "adminclient.Topic", ""},
	{"topic list", "cli/topic.listedTopic", ""},
	{"topic trim", "cli/topic.trimmedPartition", ""},
	{"transaction abort", "cli/transaction.abortResult", ""},
	{"transaction describe", "adminclient.Transaction", ""},
	{"transaction list", "adminclient.ListedTransaction", ""},
	{"user create", "cli/access.createdUser", ""},
	{"user delete", "cli/cmdutil.Deletion", "group topic partition"},
	{"user list", "adminclient.User", ""},
	{"user password", "adminclient.User", ""},
	{"verify", "cli/toolscmd.verifyResult", ""},
	{"version", "cli/command.versionInfo", ""},
}

// producedFields are those of `produce -v`, which formats its lines without a Go type.
var producedFields = []docgen.Field{
	{Name: "topic", Type: "string"},
	{Name: "partition", Type: "number"},
	{Name: "offset", Type: "number or null", Meaning: "Null if the response has no offset, or with acks=0. A duplicate gets the original's offset or null, and with `conflict_unknown` perhaps an unused one."},
	{Name: "duplicate", Type: "boolean", Optional: true, Meaning: "True if the record is known to have been dropped because of its idempotency key."},
	{Name: "conflict", Type: "boolean", Optional: true, Meaning: "True for a duplicate whose record key or value differs from the original's. The command then exits with code 1."},
	{Name: "conflict_unknown", Type: "boolean", Optional: true, Meaning: "True if the broker has not said whether the record was dropped, or whether it is a conflict."},
}

// usualMeanings describes the fields that need no comment in Go.
var usualMeanings = map[string]string{
	"topic": "The topic name.", "partition": "The partition number.", "group": "The consumer group or share group.",
	"node": "The node ID.", "user": "The user name.", "idempotency_key": "The idempotency key.",
}

// fields returns all fields of the output, with nested ones named "parent.child" or "parent[].child".
func (o jsonOutput) fields(t *testing.T, source *docgen.Source) []docgen.Field {
	t.Helper()
	if o.goType == "" {
		return o.flatten("", producedFields)
	}
	declared, err := source.Lookup(o.goType)
	if err != nil {
		t.Fatal(err)
	}
	return o.flatten("", source.Fields(declared.Type()))
}

func (o jsonOutput) flatten(prefix string, fields []docgen.Field) (all []docgen.Field) {
	for _, f := range fields {
		if slices.Contains(strings.Fields(o.never), f.Name) {
			continue
		}
		f.Name, f.Meaning = prefix+f.Name, cmp.Or(f.Meaning, usualMeanings[f.Name])
		separator := "."
		if strings.HasPrefix(f.Type, "array") {
			separator = "[]."
		}
		all = append(append(all, f), o.flatten(f.Name+separator, f.Fields)...)
	}
	return all
}

// isInside reports whether the field name is nested in the field parent.
func isInside(name, parent string) bool {
	return strings.HasPrefix(name, parent+".") || strings.HasPrefix(name, parent+"[].")
}

func TestReferenceJSON(t *testing.T) {
	t.Parallel()
	source := docgen.NewSource(t)
	var page strings.Builder
	shown := map[string]string{} // where the page first lists a set of fields
	for _, o := range jsonOutputs {
		fmt.Fprintf(&page, "\n## `oncemq %s`\n\n", o.command)
		link := fmt.Sprintf("[%s](#oncemq-%s)", o.command, strings.ReplaceAll(o.command, " ", "-"))
		if first, ok := shown[o.goType+o.never]; ok {
			fmt.Fprintf(&page, "The fields are those of %s.\n", first)
			continue
		}
		shown[o.goType+o.never] = link
		page.WriteString(docgen.Header("Field", "Type", "Meaning"))
		var repeated string // an object whose fields are listed elsewhere
		for _, f := range o.fields(t, source) {
			if isInside(f.Name, repeated) {
				continue
			}
			switch nested := fmt.Sprint(f.Fields); {
			case shown[nested] != "":
				repeated, f.Meaning = f.Name, strings.TrimSpace(f.Meaning+" For the fields, see "+shown[nested]+".")
			case f.Fields != nil:
				shown[nested] = docgen.Code(f.Name) + " in " + link
			case f.Meaning == "":
				t.Errorf("%s: field %s needs a comment", o.goType, f.Name)
			}
			if f.Optional {
				f.Type += ", optional"
			}
			page.WriteString(docgen.Row(docgen.Code(f.Name), f.Type, f.Meaning))
		}
	}
	docgen.Check(t, "../../docs/reference/json.md", "json", page.String())
}
