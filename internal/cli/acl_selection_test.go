package cli

import (
	"fmt"
	"strings"
	"testing"
)

func TestACLFlagsBecomeBindings(t *testing.T) {
	one := func(text string) []string { return []string{text} }
	for _, x := range []struct {
		flags ACLFlags
		want  string
	}{
		{ACLFlags{Produce: true, TopicPrefixes: one("p")},
			"[allow User:a WRITE on topics with prefix p allow User:a CREATE on topics with prefix p " +
				"allow User:a DESCRIBE on topics with prefix p allow User:a DESCRIBE_CONFIGS on topics with prefix p]"},
		{ACLFlags{Consume: true, Operations: one("read"), Topics: one("t"), Groups: one("*")},
			"[allow User:a READ on topic t allow User:a DESCRIBE on topic t allow User:a READ on all groups]"},
		{ACLFlags{Permission: "deny", Produce: true, Topics: one("t"), Hosts: one("10.0.0.0/8")}, "[deny User:a WRITE on topic t from 10.0.0.0/8]"},
		{ACLFlags{Operations: one("AlterConfigs"), Cluster: true}, "[allow User:a ALTER_CONFIGS on the cluster]"},
		{ACLFlags{Produce: true}, "a resource is required"},
		{ACLFlags{Topics: one("t")}, "--operation is required"},
		{ACLFlags{Produce: true, Groups: one("g")}, "--produce requires --topic"},
		{ACLFlags{Produce: true, Topics: one("t"), Cluster: true}, "no operation applies to the cluster"},
		{ACLFlags{Produce: true, Topics: one("pay*")}, "use --topic-prefix"},
		{ACLFlags{Produce: true, TopicPrefixes: one("*")}, "--topic '*' for all"},
		{ACLFlags{Produce: true, TopicPrefixes: one("")}, "--topic-prefix is empty"},
		{ACLFlags{Operations: one("write"), Groups: one("g")}, "WRITE does not apply to group g"},
		{ACLFlags{Operations: one("any"), Cluster: true}, "--operation: invalid value"},
		{ACLFlags{Hosts: one("db.example")}, "must be an IP address"},
		{ACLFlags{Principals: one("user:b")}, "must be User:NAME"},
		{ACLFlags{Principals: one("")}, "must be User:NAME"},
	} {
		if x.flags.Principals = append(x.flags.Principals, "a"); x.flags.Permission == "" {
			x.flags.Permission = "allow"
		}
		s, err := x.flags.Parse()
		if err == nil {
			err = s.CheckNew()
		}
		got := fmt.Sprint(s.bindings())
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, x.want) {
			t.Errorf("%+v: got %s, want %s", x.flags, got, x.want)
		}
	}
}

// A listing shows the ACLs that apply to a selection, but a deletion takes only exact ones.
func TestOnlyListingsMatchWiderACLs(t *testing.T) {
	parse := func(principal, operation, topic, prefix string) ACLSelection {
		s, err := ACLFlags{
			Permission: "allow", Principals: []string{principal}, Operations: []string{operation}, Topics: strings.Fields(topic), TopicPrefixes: strings.Fields(prefix),
		}.Parse()
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	selection := parse("a", "read", "pay", "")
	for _, x := range []struct {
		acl             ACLSelection
		listed, deleted bool
	}{
		{selection, true, true},
		{parse("*", "read", "pay", ""), true, false},
		{parse("a", "all", "pay", ""), true, false},
		{parse("a", "read", "*", ""), true, false},
		{parse("a", "read", "", "pay"), true, false},
		{parse("a", "read", "", "payroll"), false, false},
		{parse("a", "write", "pay", ""), false, false},
		{parse("b", "read", "pay", ""), false, false},
	} {
		if a := x.acl.bindings()[0]; selection.matches(a, true) != x.listed || selection.matches(a, false) != x.deleted {
			t.Errorf("%v: want listed = %v and deleted = %v", a, x.listed, x.deleted)
		}
	}
}
