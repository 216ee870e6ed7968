package access

import (
	"fmt"
	"strings"
	"testing"
)

func TestACLFlagsBecomeBindings(t *testing.T) {
	one := func(text string) []string { return []string{text} }
	for _, x := range []struct {
		flags aclFlags
		want  string
	}{
		{aclFlags{produce: true, topicPrefixes: one("p")},
			"[allow User:a WRITE on topics with prefix p allow User:a CREATE on topics with prefix p " +
				"allow User:a DESCRIBE on topics with prefix p allow User:a DESCRIBE_CONFIGS on topics with prefix p]"},
		{aclFlags{consume: true, operations: one("read"), topics: one("t"), groups: one("*")},
			"[allow User:a READ on topic t allow User:a DESCRIBE on topic t allow User:a READ on all groups]"},
		{aclFlags{permission: "deny", produce: true, topics: one("t"), hosts: one("10.0.0.0/8")}, "[deny User:a WRITE on topic t from 10.0.0.0/8]"},
		{aclFlags{operations: one("AlterConfigs"), cluster: true}, "[allow User:a ALTER_CONFIGS on the cluster]"},
		{aclFlags{predecessors: one("CN=*.shop,O=b")}, "[allow User:a CREATE_TOKENS on user User:CN=*.shop,O=b]"},
		{aclFlags{predecessors: one("b*")}, "without a wildcard"},
		{aclFlags{predecessors: one("b"), principals: one("*")}, "without a wildcard"},
		{aclFlags{predecessors: one("b"), topics: one("t")}, "--operation is required"},
		{aclFlags{produce: true}, "a resource is required"},
		{aclFlags{topics: one("t")}, "--operation is required"},
		{aclFlags{produce: true, groups: one("g")}, "--produce requires --topic"},
		{aclFlags{produce: true, topics: one("t"), cluster: true}, "no operation applies to the cluster"},
		{aclFlags{produce: true, topics: one("pay*")}, "use --topic-prefix"},
		{aclFlags{produce: true, topicPrefixes: one("*")}, "--topic '*' for all"},
		{aclFlags{produce: true, topicPrefixes: one("")}, "--topic-prefix is empty"},
		{aclFlags{operations: one("write"), groups: one("g")}, "WRITE does not apply to group g"},
		{aclFlags{operations: one("any"), cluster: true}, "--operation: invalid value"},
		{aclFlags{hosts: one("db.example")}, "must be an IP address"},
		{aclFlags{principals: one("user:b")}, "must be User:NAME"},
		{aclFlags{principals: one("")}, "must be User:NAME"},
	} {
		if x.flags.principals = append(x.flags.principals, "a"); x.flags.permission == "" {
			x.flags.permission = "allow"
		}
		s, err := x.flags.parse()
		if err == nil {
			err = s.checkNew()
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
	parse := func(principal, operation, topic, prefix string) aclSelection {
		s, err := aclFlags{
			permission: "allow", principals: []string{principal}, operations: []string{operation}, topics: strings.Fields(topic), topicPrefixes: strings.Fields(prefix),
		}.parse()
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	selection := parse("a", "read", "pay", "")
	for _, x := range []struct {
		acl             aclSelection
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
