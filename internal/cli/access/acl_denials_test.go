package access

import (
	"context"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// selectionOf passes a command through a shell, and parses the words as `oncemq acl` does.
func selectionOf(t *testing.T, command string) aclSelection {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "sh", "-c", `oncemq() { printf '%s\n' "$@"; }; `+command).Output()
	if err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	words := strings.Split(strings.TrimSuffix(string(out), "\n"), "\n")
	cmd, f := &cobra.Command{SilenceErrors: true, SilenceUsage: true}, aclFlags{}
	var selection aclSelection
	addACLFlags(cmd, &f, func(s aclSelection) error { selection = s; return context.Canceled }, // before it connects
		func(aclOptions, context.Context, cmdutil.Env, *cmdutil.Connection) error { return nil })
	if permissionFlag(cmd, &f); words[1] == "allow" {
		f.permission = "allow"
	}
	cmd.SetArgs(words[2:])
	if err := cmd.Execute(); err != context.Canceled {
		t.Fatalf("%s: %v", command, err)
	}
	return selection
}

func TestRemediesNameExactlyTheDeniedResource(t *testing.T) {
	const topic, group, id = kmsg.ACLResourceTypeTopic, kmsg.ACLResourceTypeGroup, kmsg.ACLResourceTypeTransactionalId
	for _, c := range []struct {
		kind   kmsg.ACLResourceType
		name   string
		action string
		want   int // commands
	}{
		{topic, "payments", "ListOffsets", 1}, {topic, "payments", "Metadata", 3}, {kmsg.ACLResourceTypeCluster, clusterName, "DescribeAcls", 1},
		{group, "a'; echo b; '$(echo c) `echo d` \"e\" ~ #", "FindCoordinator", 2}, {group, "--cluster", "FindCoordinator", 2}, {id, "a,b", "FindCoordinator", 2},
		{topic, "*", "Metadata", 0}, {group, "a*", "FindCoordinator", 0}, {topic, "a,payments", "Metadata", 0}, {group, "", "FindCoordinator", 0},
		{group, "a\necho b", "FindCoordinator", 0}, {group, "a\u202eb", "FindCoordinator", 0}, {group, `a\`, "FindCoordinator", 0},
	} {
		d := adminapi.Denial{NeedsAllow: true, Attempt: adminapi.Attempt{
			Principal: `User:CN=o'neil\, $USER`, Action: c.action, Operation: kmsg.ACLOperationDescribe, Type: c.kind, Name: c.name,
		}}
		remedies := adminclient.Remedies(d)
		if len(remedies) != c.want {
			t.Errorf("%v %q: remedies = %q, want %d", c.kind, c.name, remedies, c.want)
		}
		for _, r := range remedies {
			s, want := selectionOf(t, r.Command), adminapi.ACLResource{Type: c.kind, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: c.name}
			if err := s.checkNew(); err != nil || !slices.Equal(s.principals, []string{d.Principal}) || !slices.Equal(s.resources, []adminapi.ACLResource{want}) {
				t.Errorf("%s: creates %v, error %v", r.Command, s.bindings(), err)
			}
		}
		if d.Inexact = true; len(adminclient.Remedies(d)) > 0 {
			t.Errorf("%v %q: a name that is shown changed has a remedy", c.kind, c.name)
		}
	}
}

func TestRemediesHideNoEffect(t *testing.T) {
	remedies := func(a adminapi.Attempt) []adminclient.Remedy {
		return adminclient.Remedies(adminapi.Denial{Attempt: a, NeedsAllow: true})
	}
	// The shell fish would end the quotes elsewhere, and run a part of such a token's subject.
	for _, principal := range []string{`User:a\'; echo b; '`, `User:a\`, `User:a\\b`} {
		if got := remedies(adminapi.Attempt{Principal: principal, Operation: kmsg.ACLOperationRead, Type: kmsg.ACLResourceTypeGroup, Name: "g"}); len(got) > 0 {
			t.Errorf("%s: remedies = %q, want none", principal, got)
		}
	}
	alter := adminapi.Attempt{Principal: "User:app", Action: "ElectLeaders", Operation: kmsg.ACLOperationAlter, Type: kmsg.ACLResourceTypeCluster}
	if got := remedies(alter); len(got) != 1 || !strings.Contains(got[0].Purpose, "ACLs") {
		t.Errorf("ALTER on the cluster: remedies = %q, want one that mentions the right to change ACLs", got)
	}
	probe := adminapi.Attempt{Principal: "User:app", Action: "Metadata", Operation: kmsg.ACLOperationDescribe, Type: kmsg.ACLResourceTypeTopic, Name: "__consumer_offsets", Probe: true}
	if got := remedies(probe); len(got) != 1 {
		t.Errorf("probe: remedies = %q, want only DESCRIBE", got)
	}
	if got := (adminapi.ACLResource{Type: kmsg.ACLResourceTypeTopic, Name: "*"}).String(); got != "topic *" {
		t.Errorf("a client's request for the name * is shown as %q", got)
	}
}

func TestRemedyDeletesOnlyTheDenyingACL(t *testing.T) {
	denying := adminapi.ACL{
		Principal: "User:*", Permission: kmsg.ACLPermissionTypeDeny, Operation: kmsg.ACLOperationAll, Host: "*",
		ACLResource: adminapi.ACLResource{Type: kmsg.ACLResourceTypeTopic, Pattern: kmsg.ACLResourcePatternTypePrefixed, Name: "pay"},
	}
	s := selectionOf(t, adminclient.Remedies(adminapi.Denial{DenyACLs: []adminapi.ACL{denying}})[0].Command)
	if got := s.bindings(); len(s.hosts) != 1 || !slices.Equal(got, []adminapi.ACL{denying}) || !s.matches(denying, false) {
		t.Errorf("the command selects %v on hosts %q, want only %v", got, s.hosts, denying)
	}
}

func TestDenialsAreListedWithTheirCommands(t *testing.T) {
	d := adminclient.Denial{Denial: adminapi.Denial{NeedsAllow: true, Attempt: adminapi.Attempt{
		Principal: "User:app", Action: "Produce", Operation: kmsg.ACLOperationWrite, Type: kmsg.ACLResourceTypeTopic, Name: "t",
	}}}
	d.Remedies = adminclient.Remedies(d.Denial)
	lookup := d // the same right, with a further remedy
	lookup.Remedies = append(lookup.Remedies, adminclient.Remedy{Purpose: "Or", Command: "other"})
	hostile := d
	hostile.Name, hostile.Remedies = "\x1b[2J", []adminclient.Remedy{{Purpose: "Delete", Command: "oncemq acl delete"}}
	for want, list := range map[string][]adminclient.Denial{
		"no denials": nil, "    oncemq acl allow User:app --operation write --topic t\n": {d, lookup, hostile},
	} {
		var out strings.Builder
		err := denialsOptions{}.print(cmdutil.Env{Out: &out, Err: &out}, list)
		if got := out.String(); err != nil || strings.Count(got, want) != 1 || strings.Contains(got, "\x1b") {
			t.Errorf("output = %q, %v; want %q once, and no control character", got, err, want)
		}
	}
}
